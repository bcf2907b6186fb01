//! The addresses of a host name, from the C library and `/etc/hosts`.

use std::io;
use std::net::{IpAddr, SocketAddr};

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType, getaddrinfo};

const HOSTS: &str = "/etc/hosts";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The name has no address.
    #[error(transparent)]
    NotFound(io::Error),
    /// The lookup has failed, so the name may still have an address.
    #[error(transparent)]
    Failed(io::Error),
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let (Error::NotFound(error) | Error::Failed(error)) = error;
        error
    }
}

/// Resolves a host name or an IP address. A final dot turns the search path off. Blocks.
pub fn resolve(host: &str, port: u16) -> Result<Vec<SocketAddr>, Error> {
    if let Ok(address) = host.parse() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    // Go finds such a name in the file, and the C library does not.
    if let Some(bare) = host.strip_suffix('.') {
        let listed = addresses_in(&read(), bare);
        if !listed.is_empty() {
            return Ok(listed.into_iter().map(|ip| SocketAddr::new(ip, port)).collect());
        }
    }
    let hints = AddrInfoHints {
        socktype: SockType::Stream.into(),
        ..AddrInfoHints::default()
    };
    let found = getaddrinfo(Some(host), None, Some(hints)).map_err(|error| match error.kind() {
        LookupErrorKind::NoName | LookupErrorKind::NoData => Error::NotFound(error.into()),
        _ => Error::Failed(error.into()),
    })?;
    let mut addresses = Vec::from_iter(found.flatten().map(|info| info.sockaddr));
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

/// All names that `/etc/hosts` has for an address.
pub fn listed_names(address: IpAddr) -> Vec<String> {
    names_in(&read(), address)
}

fn read() -> String {
    String::from_utf8_lossy(&std::fs::read(HOSTS).unwrap_or_default()).into_owned()
}

fn entries(hosts: &str) -> impl Iterator<Item = (IpAddr, &str)> {
    hosts.lines().flat_map(|line| {
        let entry = line.split('#').next().unwrap_or_default();
        let mut words = entry.split_whitespace();
        let address = words.next().and_then(|word| word.parse::<IpAddr>().ok());
        words.filter_map(move |name| Some((address?.to_canonical(), name)))
    })
}

fn names_in(hosts: &str, address: IpAddr) -> Vec<String> {
    let matching = entries(hosts).filter(|(listed, _)| *listed == address);
    matching.map(|(_, name)| name.to_owned()).collect()
}

fn addresses_in(hosts: &str, host: &str) -> Vec<IpAddr> {
    let matching = entries(hosts).filter(|(_, name)| name.trim_end_matches('.').eq_ignore_ascii_case(host));
    matching.map(|(address, _)| address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "10.0.0.1 a\ta.example # b\r\n#10.0.0.1 c\n10.0.0.11 d A.example.\n\n ::ffff:10.0.0.1 e\n";

    #[test]
    fn every_line_and_alias_of_an_address_counts() {
        assert_eq!(names_in(FILE, [10, 0, 0, 1].into()), ["a", "a.example", "e"]);
    }

    #[test]
    fn every_line_of_a_name_counts() {
        let expected = [[10, 0, 0, 1], [10, 0, 0, 11]].map(IpAddr::from);
        assert_eq!(addresses_in(FILE, "a.example"), expected);
    }

    #[test]
    fn a_name_with_a_final_dot_is_found_in_the_file() {
        let found = resolve("localhost.", 1).unwrap();
        assert!(found[0].ip().is_loopback() && found[0].port() == 1, "{found:?}");
    }
}
