//! The caller of a request, as identified by the connection and the call's metadata.

use std::any::Any;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::header::AUTHORIZATION;

use super::CallContext;
use super::header_names::{GATEWAY_MARK, HAS_LEADER, TOKEN, find};

/// The API by which a request came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientApi {
    Grpc,
    /// A gateway that translates JSON into gRPC, and calls on its client's behalf.
    JsonGateway,
    /// The web console. A browser connects to the member itself, so its certificate names a user.
    Console,
}

/// The caller of a request. Its methods look each attribute up when they are called, so passing it on costs nothing.
#[derive(Clone, Copy)]
pub struct Caller<'a>(&'a CallContext);

/// The secret by which a user is recognised. It has no `Debug`, so that it can't get into a log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Token<'a>(&'a str);

impl<'a> Token<'a> {
    /// The secret itself. Only the check of the token needs it.
    pub fn expose(self) -> &'a str {
        self.0
    }
}

impl<'a> Caller<'a> {
    pub(super) fn new(call: &'a CallContext) -> Self {
        Self(call)
    }

    /// `None` for callers on a unix socket.
    pub fn address(self) -> Option<SocketAddr> {
        self.0.peer.addr
    }

    /// All headers of the call. They contain secrets.
    pub fn metadata(self) -> &'a http::HeaderMap {
        self.0.metadata()
    }

    pub fn api(self) -> ClientApi {
        match find(self.0.metadata(), &GATEWAY_MARK).is_some() {
            true => ClientApi::JsonGateway,
            false if self.0.is_console => ClientApi::Console,
            false => ClientApi::Grpc,
        }
    }

    /// The name in the caller's own certificate. A gateway's certificate says nothing about the gateway's client.
    pub fn certificate_name(self) -> Option<&'a str> {
        match self.api() {
            ClientApi::Grpc | ClientApi::Console => self.0.peer.certificate_name(),
            ClientApi::JsonGateway => None,
        }
    }

    pub fn certificate_key_digest(self) -> Option<&'a str> {
        self.0.peer.tls.as_ref()?.key_digest.as_deref()
    }

    /// Records the user that authentication has found, for [`Caller::name`].
    pub fn set_user(self, user: &Bytes) {
        self.0.user.get_or_init(|| user.clone());
    }

    /// Keeps what authentication has made of the caller's credential, for as long as the call lasts.
    pub fn keep_session(self, session: Arc<dyn Any + Send + Sync>) {
        self.0.session.get_or_init(|| session);
    }

    pub fn session<T: Any>(self) -> Option<&'a T> {
        self.0.session.get()?.downcast_ref()
    }

    /// The name for statistics, rate limits and the audit log: the user, else the name in the connection's
    /// certificate, else empty. It grants no permission.
    pub fn name(self) -> &'a [u8] {
        match self.0.user.get() {
            Some(user) => user,
            None => self.0.peer.certificate_name().unwrap_or_default().as_bytes(),
        }
    }

    /// Whether the caller has presented a verified certificate of its own, with or without a name.
    pub fn has_certificate(self) -> bool {
        self.api() != ClientApi::JsonGateway && self.0.peer.tls.as_ref().is_some_and(|tls| tls.has_certificate)
    }

    /// The version that etcd's Go client announces, as in `3.4`.
    pub fn client_api_version(self) -> Option<&'a str> {
        self.0.client_api_version().ok().flatten()
    }

    /// The auth token: the header `token`, or else `authorization`, without an optional leading `Bearer `. A token that
    /// is not UTF-8 is returned as U+FFFD, which is never valid, because `None` would mean that the caller sent no
    /// token.
    pub fn token(self) -> Option<Token<'a>> {
        let metadata = self.0.metadata();
        let raw = find(metadata, &TOKEN).or_else(|| metadata.get(AUTHORIZATION))?;
        let token = std::str::from_utf8(raw.as_bytes()).unwrap_or("\u{fffd}");
        Some(Token(token.strip_prefix("Bearer ").unwrap_or(token)))
    }

    /// Whether the caller prefers an error to waiting while this member knows no leader.
    pub fn requires_leader(self) -> bool {
        find(self.0.metadata(), &HAS_LEADER).is_some_and(|value| value == "true")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer_info::{PeerInfo, TlsPeer};
    use http::{HeaderMap, HeaderValue};

    fn call(pairs: &[(&'static str, &[u8])]) -> CallContext {
        let mut metadata = HeaderMap::new();
        for (name, value) in pairs {
            metadata.append(*name, HeaderValue::from_bytes(value).unwrap());
        }
        let peer = PeerInfo {
            addr: Some(([10, 0, 0, 1], 4000).into()),
            tls: Some(TlsPeer {
                has_certificate: true,
                name: Some("root".into()),
                key_digest: None,
            }),
        };
        CallContext::new(Arc::new(peer), metadata, None)
    }

    #[test]
    fn token_leads_and_bearer_is_dropped() {
        let token =
            |pairs: &[(&'static str, &[u8])]| call(pairs).caller().token().map(|token| token.expose().to_owned());
        assert_eq!(token(&[]), None);
        assert_eq!(token(&[("authorization", b"Bearer abc.1")]).unwrap(), "abc.1");
        assert_eq!(
            token(&[("authorization", b"other"), ("token", b"abc.1")]).unwrap(),
            "abc.1"
        );
        assert_eq!(token(&[("token", b"\xff")]).unwrap(), "\u{fffd}");
    }

    /// etcd's gateway dialled with the server's certificate, so its callers got the permissions of that certificate's
    /// name (CVE-2018-16886).
    #[test]
    fn a_gateway_call_has_no_certificate_name() {
        let direct = call(&[]);
        assert_eq!(direct.caller().address(), Some(([10, 0, 0, 1], 4000).into()));
        assert_eq!(direct.caller().api(), ClientApi::Grpc);
        assert_eq!(direct.caller().certificate_name(), Some("root"));
        let ours = CallContext::of_json(direct.peer.clone(), HeaderMap::new(), None);
        for through in [call(&[("grpcgateway-accept", b"")]), ours] {
            assert_eq!(through.caller().api(), ClientApi::JsonGateway);
            assert_eq!(through.caller().certificate_name(), None);
        }
    }
}
