//! The other end of a connection.

use std::net::SocketAddr;

/// The other end of a connection. All requests of the connection share it.
#[derive(Clone, Debug)]
pub struct PeerInfo {
    /// `None` for a unix socket, whose peers have no address.
    pub addr: Option<SocketAddr>,
    /// `Some` when the connection is encrypted.
    pub tls: Option<TlsPeer>,
}

impl PeerInfo {
    pub fn certificate_name(&self) -> Option<&str> {
        self.tls.as_ref()?.name.as_deref()
    }
}

/// The identity that the caller's own TLS connection proves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsPeer {
    /// Whether the client presented a certificate. A presented certificate has been verified.
    pub has_certificate: bool,
    /// The name in that certificate: its SPIFFE ID if the listener has a trust domain, else its common name. Every API
    /// takes it from here, so that a certificate is the same user in all of them. It is never empty.
    pub name: Option<String>,
    /// Of the key in that certificate; see [`quorate_types::key_pin`].
    pub key_digest: Option<String>,
}
