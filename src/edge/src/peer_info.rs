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
    pub fn common_name(&self) -> Option<&str> {
        self.tls.as_ref()?.common_name.as_deref()
    }
}

/// The identity that the caller's own TLS connection proves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsPeer {
    /// Whether the client presented a certificate. A presented certificate has been verified.
    pub has_certificate: bool,
    /// Common name in the subject of that certificate, if there is one and it is not empty.
    pub common_name: Option<String>,
}
