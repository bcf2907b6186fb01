//! Treats paths as Go's `ServeMux` does. A path that is not in its shortest form (`//health`, `/x/../health`) is
//! redirected to that form, and an escaped letter is equal to the letter.

use std::borrow::Cow;
use std::fmt::Write;

use axum::body::Body;
use axum::response::Response;
use http::header::{CONTENT_TYPE, LOCATION};
use http::{HeaderValue, Method, StatusCode, Uri};

/// Go's redirect, if the path is not in its shortest form.
pub fn redirect(method: &Method, uri: &Uri) -> Option<Response> {
    let path = uri.path();
    if method == Method::CONNECT || !path.starts_with('/') || is_clean(path) {
        return None;
    }
    let path = valid(path);
    let clean = clean(&path);
    if clean == *path {
        return None;
    }
    // Go escapes the escaped path once more, so each `%` becomes `%25`.
    moved(method, StatusCode::TEMPORARY_REDIRECT, clean.as_bytes(), uri)
}

/// Go's redirect to another path, which is not escaped, with the query of `uri`.
pub fn moved(method: &Method, status: StatusCode, path: &[u8], uri: &Uri) -> Option<Response> {
    let mut location = escape(path);
    if let Some(query) = uri.query().filter(|query| !query.is_empty()) {
        location.push('?');
        for byte in query.bytes() {
            if byte.is_ascii() {
                location.push(char::from(byte));
            } else {
                let _ = write!(location, "%{byte:x}");
            }
        }
    }
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    if method == Method::GET || method == Method::HEAD {
        let html = HeaderValue::from_static("text/html; charset=utf-8");
        response.headers_mut().insert(CONTENT_TYPE, html);
    }
    if method == Method::GET {
        let reason = status.canonical_reason().unwrap_or_default();
        let text = format!("<a href=\"{}\">{reason}</a>.\n\n", in_html(&location));
        *response.body_mut() = Body::from(text);
    }
    response
        .headers_mut()
        .insert(LOCATION, HeaderValue::try_from(location).ok()?);
    Some(response)
}

/// The same URI with escaped letters and digits decoded, or `None` if it has none. Other escapes stay, because an
/// escaped slash does not separate parts of a path.
pub fn without_needless_escapes(uri: &Uri) -> Option<Uri> {
    let path = uri.path();
    if !path.contains('%') {
        return None;
    }
    let mut plain = unescape(path, is_unreserved);
    if plain.len() == path.len() {
        return None;
    }
    if let Some(query) = uri.query() {
        plain.push(b'?');
        plain.extend_from_slice(query.as_bytes());
    }
    Uri::try_from(plain).ok()
}

/// Whether [`clean`] would leave the path unchanged, which is the usual case.
fn is_clean(path: &str) -> bool {
    let mut parts = path.split('/').skip(1).peekable();
    while let Some(part) = parts.next() {
        if matches!(part, "." | "..") || part.is_empty() && parts.peek().is_some() {
            return false;
        }
    }
    true
}

/// Go's `path.Clean`, except that a trailing slash stays.
fn clean(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    let mut clean = format!("/{}", parts.join("/"));
    if path.ends_with('/') && !parts.is_empty() {
        clean.push('/');
    }
    clean
}

/// Returns the path unchanged if all its bytes are valid, else with all escapes made again.
fn valid(path: &str) -> Cow<'_, str> {
    let is_valid = |byte| is_plain(byte) || b"!'()*[]%".contains(&byte);
    if path.bytes().all(is_valid) {
        return Cow::Borrowed(path);
    }
    Cow::Owned(escape(&unescape(path, |_| true)))
}

/// Decodes the escapes of the bytes that `is_wanted` accepts, and keeps all else.
fn unescape(path: &str, is_wanted: impl Fn(u8) -> bool) -> Vec<u8> {
    let mut raw = Vec::with_capacity(path.len());
    let mut rest = path.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        let byte = escaped(rest).filter(|byte| is_wanted(*byte));
        raw.push(byte.unwrap_or(*first));
        rest = if byte.is_some() { &rest[3..] } else { after };
    }
    raw
}

fn escape(path: &[u8]) -> String {
    let mut out = String::with_capacity(path.len());
    for byte in path {
        if is_plain(*byte) {
            out.push(char::from(*byte));
        } else {
            let _ = write!(out, "%{byte:02X}");
        }
    }
    out
}

/// The byte that the escape at the start of `bytes` stands for.
fn escaped(bytes: &[u8]) -> Option<u8> {
    let [b'%', high, low, ..] = bytes else { return None };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    u8::try_from(digit(*high)? << 4 | digit(*low)?).ok()
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte)
}

/// Bytes that Go does not escape in a path.
fn is_plain(byte: u8) -> bool {
    is_unreserved(byte) || b"$&+,/:;=@".contains(&byte)
}

fn in_html(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&#34;"),
            '\'' => out.push_str("&#39;"),
            _ => out.push(letter),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(target: &str) -> Option<String> {
        let response = redirect(&Method::GET, &target.parse().unwrap())?;
        assert_eq!(response.status(), StatusCode::TEMPORARY_REDIRECT);
        Some(response.headers()[LOCATION].to_str().unwrap().to_owned())
    }

    /// The responses of etcd 3.7.1.
    #[test]
    fn a_path_is_cleaned_as_go_does() {
        for (target, to) in [
            ("//health", "/health"),
            ("/./health", "/health"),
            ("/health/.", "/health"),
            ("/x/../health", "/health"),
            ("/../health", "/health"),
            ("/a/..//health?exclude=NOSPACE", "/health?exclude=NOSPACE"),
            ("//health?", "/health"),
            ("//health;x", "/health;x"),
            ("http://foo//health", "/health"),
            ("/livez//ping", "/livez/ping"),
            ("/raft//", "/raft/"),
            ("//", "/"),
            ("/..", "/"),
            ("//hea%6cth", "/hea%256cth"),
            ("//%2F/health", "/%252F/health"),
            ("//é", "/%25C3%25A9"),
            ("//a%C3%A9%22'b?x=1", "/a%25C3%25A9%2522%27b?x=1"),
        ] {
            assert_eq!(location(target).as_deref(), Some(to), "{target}");
        }
        for target in [
            "/",
            "/health",
            "/health/",
            "/health?a=//",
            "/.well",
            "/a..b/",
            "/%2e/health",
            "*",
        ] {
            assert_eq!(location(target), None, "{target}");
        }
        assert!(redirect(&Method::CONNECT, &"//health".parse().unwrap()).is_none());
    }

    #[test]
    fn letters_may_be_escaped() {
        let plain = |target: &str| Some(without_needless_escapes(&target.parse().unwrap())?.to_string());
        assert_eq!(plain("/hea%6Cth?a=%6c").as_deref(), Some("/health?a=%6c"));
        for target in [
            "/health",
            "/health%2F",
            "/health%",
            "/health%6",
            "/health%zz",
            "/a?b=%6c",
        ] {
            assert_eq!(plain(target), None, "{target}");
        }
    }
}
