//! The context of a call: what the HTTP headers of its request say.

use std::sync::Arc;

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue};
use quorate_edge::PeerInfo;
use quorate_edge::rpc::CallContext;
use quorate_edge::rpc::call::timeout;
use quorate_types::{Code, Status};
use tokio::time::Instant;

use quorate_telemetry::activity::audit::FORWARDING_HEADERS;
use quorate_telemetry::latency::spans;

/// Headers with this prefix become metadata without it.
const METADATA: &str = "grpc-metadata-";
const TIMEOUT: &str = "grpc-timeout";

/// etcd passes on more headers, under names that its server does not read.
pub fn context(headers: &HeaderMap, peer: Arc<PeerInfo>) -> Result<CallContext, Status> {
    let deadline = match headers.get(TIMEOUT).map(HeaderValue::as_bytes) {
        None => None,
        Some(text) => {
            let shown = String::from_utf8_lossy(text);
            let invalid = |_| Status::new(Code::InvalidArgument, format!("invalid grpc-timeout: {shown}"));
            // A deadline beyond the clock's range means no deadline.
            Instant::now().checked_add(timeout(text).map_err(invalid)?)
        }
    };
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let is_passed_on = FORWARDING_HEADERS.contains(&name.as_str()) || spans::HEADERS.contains(&name.as_str());
        if name == AUTHORIZATION || is_passed_on {
            metadata.append(name, value.clone());
        } else if let Some(name) = name.as_str().strip_prefix(METADATA)
            && let Ok(name) = HeaderName::try_from(name)
        {
            metadata.append(name, value.clone());
        }
    }
    Ok(CallContext::of_json(peer, metadata, deadline))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_edge::TlsPeer;
    use std::time::Duration;

    fn call(headers: &[(&'static str, &'static str)]) -> Result<CallContext, Status> {
        let headers = headers.iter().map(|(name, value)| {
            let value = HeaderValue::from_static(value);
            (HeaderName::from_static(name), value)
        });
        let peer = PeerInfo {
            addr: None,
            tls: Some(TlsPeer {
                has_certificate: true,
                name: Some("root".to_owned()),
                key_digest: None,
            }),
        };
        context(&headers.collect(), Arc::new(peer))
    }

    #[test]
    fn headers_become_metadata() {
        let call = call(&[
            ("authorization", "Bearer abc"),
            ("grpc-metadata-hasleader", "true"),
            ("grpc-metadata-", "no name"),
            ("token", "of another layer"),
            ("grpc-timeout", "5S"),
        ]);
        let call = call.unwrap();
        assert_eq!(call.caller().token().unwrap().expose(), "abc");
        assert!(call.caller().requires_leader());
        assert!(call.deadline.unwrap() <= Instant::now() + Duration::from_secs(5));
    }

    /// etcd's gateway dialled with the server's certificate, so its callers got the permissions of that certificate's
    /// name (CVE-2018-16886).
    #[test]
    fn gateway_caller_never_becomes_server_cn() {
        assert_eq!(call(&[]).unwrap().caller().certificate_name(), None);
    }

    #[test]
    fn an_invalid_timeout_is_refused() {
        let refused = call(&[("grpc-timeout", "soon")]).err().unwrap();
        assert_eq!(
            (refused.code, &*refused.message),
            (Code::InvalidArgument, "invalid grpc-timeout: soon")
        );
    }
}
