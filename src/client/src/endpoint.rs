//! Endpoints as users write them.

use quorate_types::Url;

/// An endpoint that is not a valid URL. The text is that of Go's parser.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidEndpoint(String);

/// Reads `https://host:port`, `unix:///path` or `host:port`. The last form uses TLS if `tls` is set, as etcd's client
/// does. A path after the port is ignored, because many people type a slash there. A user and a password are
/// ignored, as in etcdctl.
pub fn parse(text: &str, tls: bool) -> Result<Url, InvalidEndpoint> {
    let text = text.trim();
    if text.starts_with("unix:") || text.starts_with("unixs:") {
        return Url::parse(text).map_err(InvalidEndpoint);
    }
    let (scheme, rest) = match text.split_once("://") {
        Some(parts) => parts,
        None if tls => ("https", text),
        None => ("http", text),
    };
    let address = rest.split('/').next().unwrap_or_default();
    let address = address.rsplit('@').next().unwrap_or_default();
    Url::parse(&format!("{scheme}://{address}")).map_err(InvalidEndpoint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_read_as_users_write_them() {
        for (text, tls, url) in [
            ("127.0.0.1:2379", false, "http://127.0.0.1:2379"),
            ("kv.example:2379", true, "https://kv.example:2379"),
            ("http://127.0.0.1:2379", true, "http://127.0.0.1:2379"),
            ("http://u:p@kv.example:2379", false, "http://kv.example:2379"),
            (" https://[::1]:2379/ ", false, "https://[::1]:2379"),
            ("unix:///run/quorate.sock", true, "unix:///run/quorate.sock"),
        ] {
            assert_eq!(parse(text, tls).unwrap().raw, url, "{text}");
        }
        for text in ["", "127.0.0.1", "ftp://127.0.0.1:2379", "http://127.0.0.1:99999"] {
            assert!(parse(text, false).is_err(), "{text}");
        }
    }
}
