//! The names of the headers that each call is searched for. A lookup by `&str` would parse the name every time.

use http::{HeaderMap, HeaderName, HeaderValue};

pub(super) static CLIENT_API_VERSION: HeaderName = HeaderName::from_static("client-api-version");
/// Marks the calls of JSON gateways, also of those outside of this process.
pub(super) static GATEWAY_MARK: HeaderName = HeaderName::from_static("grpcgateway-accept");
pub(super) static GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
pub(super) static GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
pub(super) static HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");
pub(super) static TOKEN: HeaderName = HeaderName::from_static("token");

/// The first value of a header. A call has so few headers that comparing them all takes less time than hashing the name.
pub(super) fn find<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    headers
        .iter()
        .find_map(|(known, value)| (known == name).then_some(value))
}
