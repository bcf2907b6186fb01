//! Builds responses with the headers and texts of Go's HTTP library, because probes and clients compare them.

use axum::body::Body;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use http::header::{ALLOW, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, StatusCode};

pub(super) async fn not_found() -> Response {
    plain_error(StatusCode::NOT_FOUND, "404 page not found")
}

pub fn method_not_allowed() -> Response {
    only_methods("GET")
}

/// Refuses a request whose method is not in this list.
pub fn only_methods(allowed: &'static str) -> Response {
    let mut response = plain_error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
    response
}

/// An error as Go's library writes it: the text, a newline, and a header that forbids the browser to guess the type.
pub fn plain_error(status: StatusCode, text: &str) -> Response {
    nosniff(plain(status, format!("{text}\n")))
}

pub fn plain(status: StatusCode, text: String) -> Response {
    typed(status, "text/plain; charset=utf-8", text)
}

pub fn nosniff(mut response: Response) -> Response {
    response
        .headers_mut()
        .insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

pub fn typed(status: StatusCode, content_type: &'static str, body: String) -> Response {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Marks an error whose client should go to another member. Over HTTP/1.1, the connection then breaks after the text,
/// because clients such as Patroni 3 change the member only after an error of the connection.
#[derive(Clone, Copy, Debug)]
pub struct BreakOff;

/// Does what [`BreakOff`] asks for.
pub(crate) fn break_off(response: Response) -> Response {
    let failure = stream::once(async {
        // Lets the library send the text first.
        tokio::task::yield_now().await;
        Err(axum::Error::new("the client should go to another member"))
    });
    response.map(|body| Body::from_stream(body.into_data_stream().chain(failure)))
}
