//! Builds the responses of the v2 API.

use axum::body::Body;
use axum::response::Response;
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, StatusCode};
use quorate_store::tables::v2::json::text;

use crate::access::v2::Refused;

/// The headers of a response about keys.
const HEADERS: usize = 5;

pub fn json(status: u16, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().reserve(HEADERS);
    response.headers_mut().insert(CONTENT_TYPE, json);
    response
}

/// Appends a JSON array.
pub fn array<T>(body: &mut String, items: impl IntoIterator<Item = T>, show: impl Fn(&mut String, T)) {
    body.push('[');
    for (nth, item) in items.into_iter().enumerate() {
        body.push_str(if nth > 0 { "," } else { "" });
        show(body, item);
    }
    body.push(']');
}

/// An error of the APIs beside the keys.
pub fn error(status: u16, message: &str) -> Response {
    let mut body = String::from(r#"{"message":"#);
    text(&mut body, message.as_bytes());
    body.push('}');
    json(status, body)
}

pub const ETCD_INDEX: HeaderName = HeaderName::from_static("x-etcd-index");
pub const RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
pub const RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");

/// The response to a caller without the permission.
pub fn refused(refused: Refused) -> Response {
    match refused {
        Refused::Credentials => error(401, "Insufficient credentials"),
        Refused::Undecided(status) => {
            tracing::warn!(%status, "could not authorize a request of the v2 API");
            error(500, "Internal Server Error")
        }
    }
}

pub fn number(response: &mut Response, name: HeaderName, value: u64) {
    response.headers_mut().insert(name, HeaderValue::from(value));
}
