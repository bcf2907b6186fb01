//! Compares lists of URLs that may contain host names or IP addresses.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use quorate_types::Url;
use quorate_types::go::quoted_list;

/// How long a name that doesn't resolve is retried, because DNS may start later than this member.
pub const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);
const RESOLVE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the addresses of a host name.
pub type Resolve<'a> = &'a dyn Fn(&str) -> io::Result<Vec<IpAddr>>;

/// Resolves a name with the system's resolver. Blocks.
pub fn system_resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    Ok(quorate_os::hosts::resolve(host, 0)?
        .iter()
        .map(SocketAddr::ip)
        .collect())
}

/// The reason why two lists of URLs are not known to be equal. The texts are etcd's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Difference {
    #[error("len({ours}) != len({theirs})")]
    Length { ours: String, theirs: String },
    #[error("resolved urls: {ours:?} != {theirs:?}")]
    Address { ours: String, theirs: String },
    #[error("lookup {host}: {reason}")]
    Unresolved { host: String, reason: String },
}

/// Resolves host names. A name that doesn't resolve is retried until `deadline`. Blocks.
#[derive(Clone, Copy)]
pub struct Addresses<'a> {
    resolve: Resolve<'a>,
    deadline: Instant,
}

impl<'a> Addresses<'a> {
    pub fn new(resolve: Resolve<'a>, timeout: Duration) -> Self {
        Self {
            resolve,
            deadline: Instant::now() + timeout,
        }
    }

    /// Compares two sorted lists. If their texts are equal, nothing is resolved. `Err` describes the first difference.
    pub fn same(&self, ours: &[Url], theirs: &[Url]) -> Result<(), Difference> {
        if ours.len() != theirs.len() {
            return Err(Difference::Length {
                ours: quoted_list(ours.iter().map(|url| url.raw.as_str())),
                theirs: quoted_list(theirs.iter().map(|url| url.raw.as_str())),
            });
        }
        if ours == theirs {
            return Ok(());
        }
        let ours = self.resolved_all(ours)?;
        let theirs = self.resolved_all(theirs)?;
        match ours.into_iter().zip(theirs).find(|(our, their)| our != their) {
            Some((ours, theirs)) => Err(Difference::Address { ours, theirs }),
            None => Ok(()),
        }
    }

    fn resolved_all(&self, urls: &[Url]) -> Result<Vec<String>, Difference> {
        let resolved: Result<Vec<_>, _> = urls.iter().map(|url| self.resolved(url)).collect();
        let mut resolved = resolved?;
        resolved.sort();
        Ok(resolved)
    }

    /// The URL with its host name replaced by an IP address in its shortest form. `localhost` stays, as in etcd.
    fn resolved(&self, url: &Url) -> Result<String, Difference> {
        if url.scheme.is_unix() || url.host == "localhost" {
            return Ok(url.raw.clone());
        }
        let with = |address| format!("{}://{}", url.scheme.name(), SocketAddr::new(address, url.port));
        if let Some(address) = url.ip() {
            return Ok(with(address));
        }
        loop {
            let reason = match (self.resolve)(&url.host) {
                Ok(addresses) => match addresses.iter().find(|address| address.is_ipv4()).or(addresses.first()) {
                    Some(address) => return Ok(with(*address)),
                    None => "no such host".to_owned(),
                },
                Err(error) => error.to_string(),
            };
            let left = self.deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                let host = url.host.clone();
                return Err(Difference::Unresolved { host, reason });
            }
            std::thread::sleep(RESOLVE_RETRY_INTERVAL.min(left));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn urls(texts: &[&str]) -> Vec<Url> {
        texts.iter().map(|text| Url::parse(text).unwrap()).collect()
    }

    fn nowhere(_: &str) -> io::Result<Vec<IpAddr>> {
        Err(io::Error::other("no such host"))
    }

    #[test]
    fn names_are_looked_up_until_they_resolve() {
        let calls = Cell::new(0);
        let resolve = |host: &str| {
            calls.set(calls.get() + 1);
            if calls.get() < 2 {
                nowhere(host)
            } else {
                Ok(vec!["10.0.0.1".parse().unwrap()])
            }
        };
        let addresses = Addresses::new(&resolve, Duration::from_secs(60));
        addresses
            .same(&urls(&["http://m1:2380"]), &urls(&["http://10.0.0.1:2380"]))
            .unwrap();
        assert_eq!(calls.get(), 2);
    }

    #[test]
    fn equal_urls_are_not_resolved() {
        let addresses = Addresses::new(&nowhere, Duration::ZERO);
        let named = urls(&["http://m1:2380"]);
        addresses.same(&named, &named).unwrap();
        let reason = addresses.same(&named, &urls(&["http://m2:2380"])).unwrap_err();
        assert_eq!(reason.to_string(), "lookup m1: no such host");
    }

    #[test]
    fn an_address_has_many_spellings() {
        let addresses = Addresses::new(&nowhere, Duration::ZERO);
        let short = urls(&["http://[::1]:1"]);
        let long = urls(&["http://[0:0:0:0:0:0:0:1]:1"]);
        addresses.same(&short, &long).unwrap();
        let reason = addresses.same(&short, &urls(&["https://[::1]:1"])).unwrap_err();
        assert_eq!(
            reason.to_string(),
            r#"resolved urls: "http://[::1]:1" != "https://[::1]:1""#
        );
    }

    #[test]
    fn local_names_resolve() {
        assert!(system_resolve("localhost").unwrap().iter().all(IpAddr::is_loopback));
    }
}
