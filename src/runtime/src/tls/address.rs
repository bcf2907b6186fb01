//! Whether a certificate may be used from the address that its owner connects from. On the peer port, a certificate
//! that names addresses or hosts is accepted only from there, so a stolen one cannot be used elsewhere. These are
//! etcd's rules, in this order:
//!
//! 1. a certificate without addresses and host names is accepted from everywhere;
//! 2. it names the address;
//! 3. one of its host names, wildcards included, is among those that a reverse lookup of the address gives;
//! 4. one of its host names, wildcards not included, resolves to the address.

use std::fmt::Write as _;
use std::future::Future;
use std::io;
use std::net::IpAddr;

use rustls::pki_types::CertificateDer;

use super::certificate::Certificate;
use super::names::Names;
use crate::logging::plain_io_error;

/// etcd lists no more than this.
const LISTED_MAX: usize = 100;

/// Why a certificate is refused from an address. The texts are etcd's, because operators search for them.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("x509: the certificate cannot be read again")]
    Unreadable,
    #[error("x509: certificate is valid for {}, not {from}", listed(addresses))]
    Address { addresses: Vec<IpAddr>, from: IpAddr },
    #[error("tls: {:?} does not match any of DNSNames [{}]{}", from.to_string(), quoted(names), why.as_ref().map(|why| format!(" ({why})")).unwrap_or_default())]
    Names {
        names: Vec<String>,
        from: IpAddr,
        /// The error of the last failed lookup, or else the names that the address has.
        why: Option<String>,
    },
}

fn listed(addresses: &[IpAddr]) -> String {
    match addresses.len() {
        many if many >= LISTED_MAX => format!("{many} IP SANs, but none matched"),
        _ => addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", "),
    }
}

fn quoted(names: &[String]) -> String {
    let mut text = String::new();
    for (n, name) in names.iter().take(LISTED_MAX).enumerate() {
        let space = if n == 0 { "" } else { " " };
        // Writing to a string does not fail.
        let _ = write!(text, "{space}{name:?}");
    }
    text
}

/// The DNS lookups that the check needs; tests replace them.
pub(super) trait Resolver {
    /// The name that the C library returns. It may come from a source that only the C library knows.
    fn first_name_of(&self, address: IpAddr) -> impl Future<Output = io::Result<String>> + Send;
    /// All names in `/etc/hosts`, or else in DNS.
    fn names_of(&self, address: IpAddr) -> impl Future<Output = io::Result<Vec<String>>> + Send;
    fn addresses_of(&self, name: &str) -> impl Future<Output = io::Result<Vec<IpAddr>>> + Send;
}

/// The operating system's resolver.
pub(super) struct SystemResolver;

impl Resolver for SystemResolver {
    async fn first_name_of(&self, address: IpAddr) -> io::Result<String> {
        let lookup = move || dns_lookup::lookup_addr(&address).map_err(io::Error::from);
        tokio::task::spawn_blocking(lookup).await.map_err(io::Error::other)?
    }

    async fn names_of(&self, address: IpAddr) -> io::Result<Vec<String>> {
        quorate_os::dns::names_of(address).await
    }

    async fn addresses_of(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        let found = crate::hosts::resolve(name, 0).await?;
        Ok(found.iter().map(|address| address.ip()).collect())
    }
}

pub(super) async fn check(
    certificate: &CertificateDer<'_>,
    from: IpAddr,
    resolver: &impl Resolver,
) -> Result<(), AddressError> {
    // A dual-stack socket reports an IPv4 client as an IPv4-mapped IPv6 address.
    let from = from.to_canonical();
    let (certificate, _) = Certificate::parse(certificate).map_err(|_| AddressError::Unreadable)?;
    if certificate.names.has_address(from) {
        return Ok(());
    }
    let Names {
        hosts: names,
        addresses,
        ..
    } = certificate.names;
    if names.is_empty() {
        return if addresses.is_empty() {
            Ok(())
        } else {
            Err(AddressError::Address { addresses, from })
        };
    }
    let mut why = None;
    let is_named = |found: &String| names.iter().any(|own| is_name(own, found));
    let first_name = match resolver.first_name_of(from).await {
        Ok(found) if is_named(&found) => return Ok(()),
        Ok(found) => Some(found),
        Err(error) => {
            why = Some(plain_io_error(&error));
            None
        }
    };
    for name in names.iter().filter(|name| !name.starts_with("*.")) {
        match resolver.addresses_of(name).await {
            Ok(found) if found.iter().any(|address| address.to_canonical() == from) => return Ok(()),
            Ok(_) => {}
            Err(error) => why = Some(format!("lookup {name}: {}", plain_io_error(&error))),
        }
    }
    // Last, and only for an address that has a name, so that a silent name server delays no peer twice.
    if let Some(first_name) = first_name {
        let all = resolver.names_of(from).await.unwrap_or_else(|_| vec![first_name]);
        if all.iter().any(is_named) {
            return Ok(());
        }
        why.get_or_insert_with(|| format!("its names are [{}]", quoted(&all)));
    }
    Err(AddressError::Names { names, from, why })
}

/// Whether the certificate's name `own` matches `found`. As in etcd, a wildcard stands for any number of labels here.
fn is_name(own: &str, found: &str) -> bool {
    let found = found.strip_suffix('.').unwrap_or(found).to_ascii_lowercase();
    match own.strip_prefix('*') {
        Some(rest) if rest.starts_with('.') => found.ends_with(&rest.to_ascii_lowercase()),
        _ => found.eq_ignore_ascii_case(own),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair};

    /// `a.example` resolves to 10.0.0.1, and 10.0.0.1 to `X.pods.example.` and `x.nodes.test.`; all other lookups fail.
    struct Toy;

    impl Resolver for Toy {
        async fn first_name_of(&self, address: IpAddr) -> io::Result<String> {
            Ok(self.names_of(address).await?.remove(0))
        }

        async fn names_of(&self, address: IpAddr) -> io::Result<Vec<String>> {
            match address.to_string().as_str() {
                "10.0.0.1" => Ok(vec!["X.pods.example.".to_owned(), "x.nodes.test.".to_owned()]),
                _ => Err(io::Error::other("no such host")),
            }
        }

        async fn addresses_of(&self, name: &str) -> io::Result<Vec<IpAddr>> {
            match name {
                "a.example" => Ok(vec!["10.0.0.1".parse().unwrap()]),
                _ => Err(io::Error::other("no such host")),
            }
        }
    }

    async fn verify(names: &[&str], from: &str) -> Result<(), String> {
        let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(names).unwrap().self_signed(&key).unwrap();
        check(certificate.der(), from.parse().unwrap(), &Toy)
            .await
            .map_err(|error| error.to_string())
    }

    /// A certificate that names hosts or addresses is accepted only from there: etcd's rules for the peer port.
    #[tokio::test]
    async fn certificates_are_good_from_where_they_say() {
        for (names, from) in [
            (&[][..], "10.0.0.9"),
            (&["10.0.0.9"], "10.0.0.9"),
            (&["10.0.0.9"], "::ffff:10.0.0.9"),
            (&["::1", "10.0.0.9"], "::1"),
            (&["10.0.0.9", "a.example"], "10.0.0.1"),
            (&["nowhere.example", "a.example"], "10.0.0.1"),
            (&["x.pods.example"], "10.0.0.1"),
            (&["*.pods.example"], "10.0.0.1"),
            (&["*.EXAMPLE"], "10.0.0.1"),
            (&["*.nodes.test"], "10.0.0.1"),
        ] {
            assert_eq!(verify(names, from).await, Ok(()), "{names:?} from {from}");
        }
        for (names, from, why) in [
            (
                &["127.0.0.1"][..],
                "10.0.0.9",
                "x509: certificate is valid for 127.0.0.1, not 10.0.0.9",
            ),
            (
                &["127.0.0.1", "::1"],
                "10.0.0.9",
                "x509: certificate is valid for 127.0.0.1, ::1, not 10.0.0.9",
            ),
            (
                &["a.example", "b.example"],
                "10.0.0.9",
                r#"tls: "10.0.0.9" does not match any of DNSNames ["a.example" "b.example"] (lookup b.example: no such host)"#,
            ),
            (
                &["*.b.example"],
                "10.0.0.1",
                r#"tls: "10.0.0.1" does not match any of DNSNames ["*.b.example"] (its names are ["X.pods.example." "x.nodes.test."])"#,
            ),
            (
                &["10.0.0.2", "c.example"],
                "10.0.0.1",
                r#"tls: "10.0.0.1" does not match any of DNSNames ["c.example"] (lookup c.example: no such host)"#,
            ),
        ] {
            assert_eq!(verify(names, from).await, Err(why.to_owned()), "{names:?} from {from}");
        }
    }

    #[tokio::test]
    async fn the_system_knows_its_own_name() {
        let own: IpAddr = "127.0.0.1".parse().unwrap();
        assert!(SystemResolver.addresses_of("localhost").await.unwrap().contains(&own));
        // The name of 127.0.0.1 differs between systems, but every system has one.
        assert!(!SystemResolver.first_name_of(own).await.unwrap().is_empty());
    }
}
