//! The names of members, clients and hosts that `pki` accepts from users.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// The common names of all server and peer certificates. They must not be a client's, because etcd takes the common
/// name of a client's certificate as its user.
pub const SERVER: &str = "quorate-server";
pub const PEER: &str = "quorate-peer";

/// X.509's limit for a common name.
const NAME_CHARS_MAX: usize = 64;
const HOST_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// An invalid name, host, member or service.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("{0}")]
    Name(&'static str),
    #[error("{text:?} can't be in a certificate: {why}")]
    Host { text: String, why: &'static str },
    #[error("it names no host: write {0}=HOST[,HOST…] with all names and addresses that others use for this member")]
    NoHosts(Name),
    #[error("expected SERVICE.NAMESPACE, each of lowercase letters, digits and '-', for example etcd.default")]
    Service,
}

/// The name of a member or client. It is also the name of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name(String);

impl Name {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Name {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let why = match text {
            "" => "a name must not be empty",
            _ if text.contains(['/', '\\']) => {
                "a name must not contain a slash, because it is also the name of a folder"
            }
            _ if text.starts_with('.') => "a name must not begin with a dot, because it is also the name of a folder",
            _ if text.chars().any(char::is_control) => "a name must not contain control characters",
            _ if text.contains(['=', ',']) => "a name must not contain '=' or ','",
            _ if text.trim() != text => "a name must not begin or end with a space",
            _ if text.chars().count() > NAME_CHARS_MAX => "a name may have at most 64 characters",
            SERVER | PEER => "this name is reserved for the certificates of members",
            _ => return Ok(Self(text.to_owned())),
        };
        Err(NameError::Name(why))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A subject alternative name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    Dns(String),
    Ip(IpAddr),
}

impl FromStr for Host {
    type Err = NameError;

    /// Accepts an address, also in brackets as in URLs, a DNS name, or a DNS name with a wildcard as its first label.
    fn from_str(text: &str) -> Result<Self, NameError> {
        let unbracketed = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if let Ok(address) = unbracketed.unwrap_or(text).parse() {
            return Ok(Self::Ip(address));
        }
        let refused = |why| {
            Err(NameError::Host {
                text: text.to_owned(),
                why,
            })
        };
        if text.contains("://") || text.contains('/') {
            return refused("give only the host name or address, without scheme and path");
        }
        if text.contains(':') {
            return refused("give only the host name or address, without a port");
        }
        if !text.is_ascii() {
            return refused("write the name in its ASCII form, which begins with xn--");
        }
        // The dot at the end of a full name is not part of the name in a certificate.
        let name = text.strip_suffix('.').unwrap_or(text);
        let labels: Vec<&str> = name.split('.').collect();
        let is_label = |label: &str| {
            (1..=LABEL_BYTES_MAX).contains(&label.len())
                && label
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        let plain = match labels.as_slice() {
            ["*", rest @ ..] if !rest.is_empty() => rest,
            all => all,
        };
        if plain.iter().any(|label| label.contains('*')) {
            return refused("a wildcard must be the whole first label, as in *.example.com");
        }
        if name.len() > HOST_BYTES_MAX || !plain.iter().all(|label| is_label(label)) {
            return refused("it is neither a DNS name nor an IP address");
        }
        // No top-level domain is a number, so this is a mistyped IPv4 address.
        if plain
            .last()
            .is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()))
        {
            return refused("it is no valid IP address");
        }
        Ok(Self::Dns(name.to_owned()))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dns(name) => f.write_str(name),
            Self::Ip(address) => write!(f, "{address}"),
        }
    }
}

/// A member and the hosts that others use for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: Name,
    pub hosts: Vec<Host>,
}

impl FromStr for Member {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let (name, hosts) = text.split_once('=').unwrap_or((text, ""));
        let name: Name = name.parse()?;
        let hosts = quorate_types::list::items(hosts)
            .map(str::parse)
            .collect::<Result<Vec<Host>, _>>()?;
        if hosts.is_empty() {
            return Err(NameError::NoHosts(name));
        }
        Ok(Self { name, hosts })
    }
}

/// The headless service of a StatefulSet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    pub name: Name,
    pub namespace: String,
}

impl FromStr for Service {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        match text.split('.').collect::<Vec<_>>().as_slice() {
            [name, namespace] if is_kubernetes_name(name) && is_kubernetes_name(namespace) => Ok(Self {
                name: name.parse()?,
                namespace: (*namespace).to_owned(),
            }),
            _ => Err(NameError::Service),
        }
    }
}

/// Whether the text can be the name of a service or namespace.
pub fn is_kubernetes_name(text: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&text.len())
        && text
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && !text.starts_with('-')
        && !text.ends_with('-')
}

/// The names by which programs in the Kubernetes cluster reach `service`, shortest first.
fn service_names(service: &str, namespace: &str, domain: &str) -> [String; 4] {
    [
        service.to_owned(),
        format!("{service}.{namespace}"),
        format!("{service}.{namespace}.svc"),
        format!("{service}.{namespace}.svc.{domain}"),
    ]
}

impl Service {
    /// The names of all pods, with wildcards, and of the headless service itself. The latter resolves to the addresses
    /// of all pods, so a member can check by it where a connection comes from.
    pub fn pod_hosts(&self, domain: &str) -> Vec<Host> {
        let names = service_names(self.name.as_str(), &self.namespace, domain);
        let pods = names.iter().map(|name| format!("*.{name}"));
        pods.chain(names.iter().cloned()).map(Host::Dns).collect()
    }

    /// The names of another service in the same namespace.
    pub fn sibling_hosts(&self, service: &str, domain: &str) -> Vec<Host> {
        let names = service_names(service, &self.namespace, domain);
        names.into_iter().map(Host::Dns).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_read_as_users_write_them() {
        let shown = |text: &str| text.parse::<Host>().map(|host| host.to_string());
        for (text, host) in [
            ("10.0.0.1", "10.0.0.1"),
            ("::1", "::1"),
            ("[2001:DB8::1]", "2001:db8::1"),
            ("m0.example.", "m0.example"),
            ("localhost", "localhost"),
            ("*.pods.example", "*.pods.example"),
            ("my_host-1", "my_host-1"),
            ("xn--mnchen-3ya.example", "xn--mnchen-3ya.example"),
        ] {
            assert_eq!(shown(text).as_deref(), Ok(host), "{text}");
        }
        for (text, why) in [
            ("https://m0.example:2380", "without scheme"),
            ("10.0.0.0/24", "without scheme"),
            ("m0.example:2380", "without a port"),
            ("münchen.example", "xn--"),
            ("m*.example", "whole first label"),
            ("a.*.example", "whole first label"),
            ("*", "whole first label"),
            ("10.0.0.256", "no valid IP"),
            ("10.0.1", "no valid IP"),
            ("a b", "neither"),
            ("a..b", "neither"),
            ("-a.example", "neither"),
            ("a\u{1b}[2J", "neither"),
            (&"a".repeat(64), "neither"),
            (&"a.".repeat(140), "neither"),
        ] {
            let error = shown(text).unwrap_err().to_string();
            assert!(error.contains(why), "{text}: {error}");
            assert!(!error.contains('\u{1b}'), "{error:?}");
        }
    }

    #[test]
    fn members_have_a_name_and_hosts() {
        let member: Member = "m0=10.0.0.1, m0.example,".parse().unwrap();
        assert_eq!(member.name.as_str(), "m0");
        assert_eq!(member.hosts.len(), 2);
        for (text, why) in [
            ("m0", "no host"),
            ("m0=", "no host"),
            ("m0= ,", "no host"),
            ("=10.0.0.1", "empty"),
            ("a/b=10.0.0.1", "slash"),
            ("..=10.0.0.1", "dot"),
            ("a,b=10.0.0.1", "','"),
            ("a\n=10.0.0.1", "control"),
            (" a=10.0.0.1", "space"),
            ("quorate-peer=10.0.0.1", "reserved"),
            ("m0=10.0.0.1,m 0", "neither"),
        ] {
            let error = text.parse::<Member>().unwrap_err().to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
        assert!("ü".repeat(64).parse::<Name>().is_ok());
        assert!("u".repeat(65).parse::<Name>().is_err());
    }

    #[test]
    fn a_headless_service_stands_for_all_its_pods() {
        let service: Service = "etcd.prod".parse().unwrap();
        let hosts: Vec<_> = service.pod_hosts("cluster.local").iter().map(Host::to_string).collect();
        assert_eq!(
            hosts,
            [
                "*.etcd",
                "*.etcd.prod",
                "*.etcd.prod.svc",
                "*.etcd.prod.svc.cluster.local",
                "etcd",
                "etcd.prod",
                "etcd.prod.svc",
                "etcd.prod.svc.cluster.local",
            ]
        );
        for text in ["etcd", "etcd.", "Etcd.prod", "etcd.prod.svc", "a/b.c", "-a.b"] {
            assert!(text.parse::<Service>().is_err(), "{text}");
        }
    }
}
