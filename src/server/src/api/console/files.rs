//! The console's files, which are part of the binary. `src/console/build` makes them.

use axum::body::Body;
use axum::response::Response;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH, LOCATION};
use http::{HeaderValue, Method, Request, StatusCode};
use quorate_edge::http::response::only_methods;

use super::{PREFIX, not_found};

macro_rules! files {
    ($($name:literal: $content_type:literal,)*) => {
        &[$(($name, $content_type, include_bytes!(concat!("../../../../console/dist/", $name))),)*]
    };
}

static FILES: &[(&str, &str, &[u8])] = files! {
    "index.html": "text/html; charset=utf-8",
    "console.js": "text/javascript; charset=utf-8",
    "console.css": "text/css; charset=utf-8",
    "icon.svg": "image/svg+xml",
    "kubernetes.json": "application/json",
    "licenses.txt": "text/plain; charset=utf-8",
};

pub(super) fn serve<B>(request: &Request<B>) -> Response {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return only_methods("GET, HEAD");
    }
    let mut response = Response::new(Body::empty());
    let name = match request.uri().path().strip_prefix(PREFIX) {
        Some("") => {
            // Relative, so that it also works below the path of a reverse proxy.
            *response.status_mut() = StatusCode::FOUND;
            response
                .headers_mut()
                .insert(LOCATION, HeaderValue::from_static("console/"));
            return response;
        }
        Some("/") => Some("index.html"),
        other => other.and_then(|path| path.strip_prefix('/')),
    };
    let Some((_, content_type, bytes)) = FILES.iter().find(|(known, ..)| Some(*known) == name) else {
        return not_found();
    };
    let Ok(tag) = HeaderValue::try_from(format!("\"{:x}\"", crc32c::crc32c(bytes))) else {
        return not_found();
    };
    if request.headers().get(IF_NONE_MATCH) == Some(&tag) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else {
        *response.body_mut() = Body::from(*bytes);
    }
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    // The browser asks each time, so it has the new files after an upgrade.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(ETAG, tag);
    response
}
