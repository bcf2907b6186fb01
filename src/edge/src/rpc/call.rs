//! The context of a call: the caller, its metadata and its deadline.

use std::any::Any;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use quorate_types::{Code, Error, Status};
use tokio::time::Instant;

use super::header_names::{CLIENT_API_VERSION, GATEWAY_MARK, GRPC_TIMEOUT, find};
use super::{CallRecord, Caller};
use crate::peer_info::PeerInfo;

/// The context of one call. It has no `Debug`, because the metadata contains secrets.
#[derive(Clone)]
pub struct CallContext {
    pub peer: Arc<PeerInfo>,
    /// When the caller gives up. At that time the transport fails the call and drops the handler.
    pub deadline: Option<Instant>,
    pub record: Option<Arc<dyn CallRecord>>,
    metadata: HeaderMap,
    pub(super) is_console: bool,
    /// See [`Caller::set_user`].
    pub(super) user: OnceLock<Bytes>,
    /// See [`Caller::keep_session`].
    pub(super) session: OnceLock<Arc<dyn Any + Send + Sync>>,
}

impl CallContext {
    pub fn new(peer: Arc<PeerInfo>, metadata: HeaderMap, deadline: Option<Instant>) -> Self {
        Self {
            peer,
            deadline,
            record: None,
            metadata,
            is_console: false,
            user: OnceLock::new(),
            session: OnceLock::new(),
        }
    }

    /// The context of a call that came as JSON. `peer` is the client's own connection.
    pub fn of_json(peer: Arc<PeerInfo>, mut metadata: HeaderMap, deadline: Option<Instant>) -> Self {
        metadata.insert(&GATEWAY_MARK, HeaderValue::from_static(""));
        Self::new(peer, metadata, deadline)
    }

    /// Makes a JSON call one of the console. The caller has checked that no foreign page has sent it.
    pub fn into_console(mut self) -> Self {
        self.metadata.remove(&GATEWAY_MARK);
        self.is_console = true;
        self
    }

    pub fn caller(&self) -> Caller<'_> {
        Caller::new(self)
    }

    /// All headers of the request.
    pub fn metadata(&self) -> &HeaderMap {
        &self.metadata
    }

    /// The API version of the client's library. It must be UTF-8, because it becomes the value of a metric's label.
    pub fn client_api_version(&self) -> Result<Option<&str>, Status> {
        match find(&self.metadata, &CLIENT_API_VERSION) {
            None => Ok(None),
            Some(value) => match std::str::from_utf8(value.as_bytes()) {
                Ok(version) => Ok(Some(version)),
                Err(_) => Err(Error::InvalidClientApiVersion.into()),
            },
        }
    }
}

/// Reads `grpc-timeout`.
pub(crate) fn parse_timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = find(headers, &GRPC_TIMEOUT) else {
        return Ok(None);
    };
    let raw = String::from_utf8_lossy(value.as_bytes());
    let malformed = |why| {
        Status::new(
            Code::Internal,
            format!("malformed grpc-timeout: transport: {why}: {raw:?}"),
        )
    };
    timeout(raw.as_bytes()).map(Some).map_err(malformed)
}

/// A malformed `grpc-timeout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeoutError {
    #[error("timeout string is too short")]
    TooShort,
    #[error("timeout string is too long")]
    TooLong,
    #[error("timeout is not a number")]
    NotANumber,
    #[error("timeout unit is not recognized")]
    UnknownUnit,
}

/// Parses a timeout as gRPC writes it: up to eight digits and a unit.
pub fn timeout(text: &[u8]) -> Result<Duration, TimeoutError> {
    let Some((unit, digits)) = text.split_last().filter(|(_, digits)| !digits.is_empty()) else {
        return Err(TimeoutError::TooShort);
    };
    if digits.len() > 8 {
        return Err(TimeoutError::TooLong);
    }
    let amount = decimal(digits).ok_or(TimeoutError::NotANumber)?;
    Ok(match unit {
        b'H' => Duration::from_secs(amount * 3600),
        b'M' => Duration::from_secs(amount * 60),
        b'S' => Duration::from_secs(amount),
        b'm' => Duration::from_millis(amount),
        b'u' => Duration::from_micros(amount),
        b'n' => Duration::from_nanos(amount),
        _ => return Err(TimeoutError::UnknownUnit),
    })
}

fn decimal(digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(0u64, |sum, digit| {
        digit.is_ascii_digit().then(|| sum * 10 + u64::from(digit - b'0'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    fn call(pairs: &[(&'static str, &[u8])]) -> CallContext {
        let mut metadata = HeaderMap::new();
        for (name, value) in pairs {
            metadata.append(*name, HeaderValue::from_bytes(value).unwrap());
        }
        let peer = PeerInfo { addr: None, tls: None };
        CallContext::new(Arc::new(peer), metadata, None)
    }

    /// An invalid `client-api-version` header became a metric's label and crashed etcd's server (etcd#13560).
    #[test]
    fn invalid_utf8_header_cannot_reach_labels() {
        assert_eq!(call(&[]).client_api_version(), Ok(None));
        assert_eq!(
            call(&[("client-api-version", b"3.7")]).client_api_version(),
            Ok(Some("3.7"))
        );
        assert_eq!(
            call(&[("client-api-version", b"\xff\xfe")]).client_api_version(),
            Err(Error::InvalidClientApiVersion.into())
        );
    }

    #[test]
    fn timeouts_are_read_as_the_protocol_says() {
        let parse = |text: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-timeout", HeaderValue::from_static(text));
            parse_timeout(&headers)
        };
        assert_eq!(parse_timeout(&HeaderMap::new()), Ok(None));
        assert_eq!(parse("5S"), Ok(Some(Duration::from_secs(5))));
        assert_eq!(parse("99999999H"), Ok(Some(Duration::from_secs(99_999_999 * 3600))));
        assert_eq!(parse("100m"), Ok(Some(Duration::from_millis(100))));
        assert_eq!(parse("7u"), Ok(Some(Duration::from_micros(7))));
        assert_eq!(parse("1n"), Ok(Some(Duration::from_nanos(1))));
        for bad in ["", "S", "1x", "123456789S", "-1S", "1.5S"] {
            let status = parse(bad).unwrap_err();
            assert_eq!(status.code, Code::Internal);
            assert!(status.message.starts_with("malformed grpc-timeout: "), "{status}");
        }
    }
}
