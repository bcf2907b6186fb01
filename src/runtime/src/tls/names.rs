//! The alternative names of a certificate, and whether they include a host. The common name does not count as a host
//! name.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use x509_parser::extensions::GeneralName;

use super::refusal::Refusal;

/// The kinds of names that Go checks.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Names {
    pub(super) hosts: Vec<String>,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) emails: Vec<String>,
    pub(super) uris: Vec<String>,
}

impl Names {
    pub(super) fn of(names: &[GeneralName<'_>]) -> Result<Self, Refusal> {
        const EMAIL: u32 = 1;
        const HOST: u32 = 2;
        const URI: u32 = 6;
        let mut found = Self::default();
        let text = |text: &str| {
            if text.is_ascii() {
                Ok(text.to_owned())
            } else {
                Err(Refusal::Malformed("one of its names is malformed"))
            }
        };
        for name in names {
            match name {
                GeneralName::DNSName(name) => found.hosts.push(text(name)?),
                GeneralName::RFC822Name(name) => found.emails.push(text(name)?),
                GeneralName::URI(name) => found.uris.push(text(name)?),
                GeneralName::IPAddress(bytes) => found
                    .addresses
                    .push(address(bytes).ok_or(Refusal::Malformed("one of its IP addresses is malformed"))?),
                GeneralName::Invalid(tag, _) if [EMAIL, HOST, URI].contains(&tag.0) => {
                    return Err(Refusal::Malformed("one of its names is malformed"));
                }
                _ => {}
            }
        }
        Ok(found)
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Checks that the certificate is for this host: an IP address, with or without brackets, or a host name.
    pub(super) fn check(&self, host: &str) -> Result<(), Refusal> {
        let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let is_in = match bare.unwrap_or(host).parse() {
            Ok(address) => self.has_address(address),
            Err(_) => self.has_host(host),
        };
        if is_in {
            return Ok(());
        }
        let host = host.to_owned();
        if self.hosts.is_empty() && self.addresses.is_empty() {
            Err(Refusal::NoHost { host })
        } else {
            Err(Refusal::OtherHost {
                names: self.to_string(),
                host,
            })
        }
    }

    pub(super) fn has_address(&self, address: IpAddr) -> bool {
        let same = |own: &IpAddr| own.to_canonical() == address.to_canonical();
        self.addresses.iter().any(same)
    }

    /// A `*` stands for one whole label at the front. If either side is not a valid host name, both must be equal.
    fn has_host(&self, host: &str) -> bool {
        let is_host = is_host(host.strip_suffix('.').unwrap_or(host));
        self.hosts.iter().any(|own| {
            if !is_host || !is_host_or_wildcard(own) {
                return !own.is_empty() && own != "." && own.eq_ignore_ascii_case(host);
            }
            let host = host.strip_suffix('.').unwrap_or(host);
            match (own.strip_prefix("*."), host.split_once('.')) {
                (None, _) => own.eq_ignore_ascii_case(host),
                (Some(own), Some((_, rest))) => own.eq_ignore_ascii_case(rest),
                (Some(_), None) => false,
            }
        })
    }
}

/// The addresses and host names, as error texts list them.
impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// From this number on Go only prints the count.
        const LISTED_MAX: usize = 100;
        let count = self.hosts.len() + self.addresses.len();
        if count >= LISTED_MAX {
            return write!(f, "{count} names");
        }
        let addresses = self.addresses.iter().map(IpAddr::to_string);
        let all: Vec<_> = addresses.chain(self.hosts.iter().cloned()).collect();
        write!(f, "{}", all.join(", "))
    }
}

/// An IP address from its 4 or 16 bytes.
pub(super) fn address(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(bytes) {
        return Some(Ipv4Addr::from(v4).into());
    }
    let v6 = <[u8; 16]>::try_from(bytes).ok()?;
    Some(Ipv6Addr::from(v6).into())
}

fn is_host_or_wildcard(name: &str) -> bool {
    is_host(name.strip_prefix("*.").unwrap_or(name))
}

pub(super) fn is_host(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    name.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_match_as_in_go() {
        let names = |hosts: &[&str], addresses: &[&str]| Names {
            hosts: hosts.iter().map(|name| (*name).to_owned()).collect(),
            addresses: addresses.iter().map(|address| address.parse().unwrap()).collect(),
            ..Names::default()
        };
        for (own, host, is_in) in [
            ("a.example", "A.Example", true),
            ("a.example", "a.example.", true),
            ("*.example", "a.example", true),
            ("*.example", "example", false),
            ("*.example", "a.b.example", false),
            ("a.*.example", "a.b.example", false),
            ("*", "a", false),
            ("*.example", "*.example", true),
            ("x_y.example", "x_y.example", true),
            ("10.0.0.1", "10.0.0.1", false),
        ] {
            assert_eq!(names(&[own], &[]).check(host).is_ok(), is_in, "{own} {host}");
        }
        for (own, host, is_in) in [
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "::ffff:10.0.0.1", true),
            ("::1", "[::1]", true),
            ("::1", "::2", false),
        ] {
            assert_eq!(names(&[], &[own]).check(host).is_ok(), is_in, "{own} {host}");
        }
        let error = names(&["a", "b"], &["::1"]).check("c").unwrap_err().to_string();
        assert_eq!(error, "x509: certificate is valid for ::1, a, b, not c");
    }
}
