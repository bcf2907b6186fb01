//! Go's rules for `NO_PROXY`. Those of hyper-util are curl's: they have no ports, no `*.domain` and no exception for
//! the local host.

use std::net::IpAddr;

use ipnet::IpNet;
use quorate_types::Url;

/// Whether `server` is reached without a proxy. `list` is the value of the variable.
pub(super) fn matches(list: &str, server: &Url) -> bool {
    let is_local = server.scheme.is_unix()
        || matches!(server.host.as_str(), "" | "localhost")
        || server.ip().is_some_and(|ip| ip.to_canonical().is_loopback());
    is_local
        || list
            .split(',')
            .any(|entry| entry_matches(&entry.trim().to_ascii_lowercase(), server))
}

fn entry_matches(entry: &str, server: &Url) -> bool {
    let address = server.ip().map(|ip| ip.to_canonical());
    if entry == "*" {
        return true;
    }
    if let Ok(network) = entry.parse::<IpNet>() {
        return address.is_some_and(|address| network.contains(&address));
    }
    let (pattern, port) = match entry.rsplit_once(':') {
        Some((host, port)) if entry.parse::<IpAddr>().is_err() => (host.trim_matches(['[', ']']), port),
        _ => (entry, ""),
    };
    if pattern.is_empty() || !(port.is_empty() || port.parse() == Ok(server.port)) {
        return false;
    }
    if let Some(address) = address {
        return pattern.parse() == Ok(address);
    }
    let host = server.host.to_ascii_lowercase();
    // Unlike in Go, because endpoints from SRV records have a final dot, which users leave out of the list.
    let [host, pattern] = [&host, pattern].map(|name| name.trim_end_matches('.'));
    match pattern.strip_prefix("*.").or(pattern.strip_prefix('.')) {
        Some(domain) => host.ends_with(&format!(".{domain}")),
        None => host == pattern || host.ends_with(&format!(".{pattern}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_mean_what_they_mean_to_go() {
        for (list, direct, proxied) in [
            (
                "",
                "localhost:1 127.0.0.2:1 [::1]:1",
                "kv.test:1 kv.test.:1 192.0.2.1:1",
            ),
            ("*", "kv.test:1 192.0.2.1:1", ""),
            ("x, KV.test", "kv.test:1 a.Kv.test:2", "akv.test:1"),
            (".kv.test", "a.kv.test:1 a.kv.test.:1", "kv.test:1"),
            ("*.kv.test:1", "a.kv.test:1", "kv.test:1 a.kv.test:2"),
            ("192.0.2.0/25", "192.0.2.9:1", "192.0.2.200:1 kv.test:1"),
            ("192.0.2.1:1,2.2", "192.0.2.1:1", "192.0.2.1:2 192.0.2.2:1"),
            (
                "2001:db8::1,[2001:db8::2]:1",
                "[2001:db8::1]:2 [2001:db8::2]:1",
                "[2001:db8::2]:2",
            ),
        ] {
            for (servers, expected) in [(direct, true), (proxied, false)] {
                for server in servers.split_whitespace() {
                    let server = Url::parse(&format!("http://{server}")).unwrap();
                    assert_eq!(matches(list, &server), expected, "{list:?}: {server}");
                }
            }
        }
    }
}
