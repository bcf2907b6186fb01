//! Listen URLs: `http://host:port`, `https://host:port`, `unix://file`, `unixs://file`. The parser is that of the
//! settings, so every URL that the settings accept can be bound.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

pub use quorate_types::Scheme;
use quorate_types::Url;

/// One listen URL.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ListenUrl {
    scheme: Scheme,
    bind_address: BindAddress,
}

/// The address of a socket.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum BindAddress {
    /// An empty host means all addresses of this machine.
    Tcp { host: String, port: u16 },
    /// Path of a unix socket. A relative path starts at the working directory.
    File(PathBuf),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UrlError(String);

impl ListenUrl {
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    pub fn bind_address(&self) -> &BindAddress {
        &self.bind_address
    }
}

impl From<&Url> for ListenUrl {
    fn from(url: &Url) -> Self {
        let bind_address = match url.socket_path() {
            Some(path) => BindAddress::File(path.to_owned()),
            None => BindAddress::Tcp {
                host: url.host.clone(),
                port: url.port,
            },
        };
        Self {
            scheme: url.scheme,
            bind_address,
        }
    }
}

impl FromStr for ListenUrl {
    type Err = UrlError;

    fn from_str(raw: &str) -> Result<Self, UrlError> {
        Url::parse(raw).map(|url| Self::from(&url)).map_err(UrlError)
    }
}

impl fmt::Display for BindAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BindAddress::Tcp { host, port } if host.contains(':') => write!(f, "[{host}]:{port}"),
            BindAddress::Tcp { host, port } => write!(f, "{host}:{port}"),
            BindAddress::File(path) => write!(f, "{}", path.display()),
        }
    }
}

impl fmt::Display for ListenUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme.name(), self.bind_address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_read_back_as_written() {
        for raw in [
            "http://localhost:2379",
            "https://10.0.0.1:2379",
            "http://[::1]:0",
            "http://:2379",
            "unix://127.0.0.1:20170",
            "unix://s.sock",
            "unixs:///run/quorate/s.sock",
        ] {
            assert_eq!(raw.parse::<ListenUrl>().unwrap().to_string(), raw);
        }
        let opaque: ListenUrl = "unix:rel.sock".parse().unwrap();
        assert_eq!(opaque.bind_address(), &BindAddress::File(PathBuf::from("rel.sock")));
    }

    #[test]
    fn bad_urls_are_named() {
        for raw in [
            "localhost:2379",
            "ftp://a:1",
            "http://a:1/x",
            "unix://",
            "http://a",
            "http://a:70000",
            "http://a:",
        ] {
            let error = raw.parse::<ListenUrl>().unwrap_err().to_string();
            assert!(error.contains(raw), "{raw}: {error}");
        }
        for raw in ["http://a:x", "http://::1:1", "http://u@a:1", "http://a:+1"] {
            assert!(raw.parse::<ListenUrl>().is_err(), "{raw}");
        }
    }
}
