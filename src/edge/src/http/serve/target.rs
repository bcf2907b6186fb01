//! Escapes the characters in a request's target that Go's server accepts and the HTTP library refuses, as in
//! `?prevValue={"n":1}`.
//!
//! Only request lines may change. So this follows the ends of heads, and the library reports the length of each body.
//! Where that is not enough to find the next request, all further bytes of the connection pass unchanged: after a
//! chunked body, an upgrade, or pipelined requests.

#[cfg(any(test, feature = "testing"))]
pub mod properties;

use std::io::Write;

use memchr::memchr;

/// The part of the request that the next received byte belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Position {
    #[default]
    Method,
    Path,
    Query,
    /// In the rest of the request line, or in a header.
    Line,
    LineStart,
    /// This many bytes after a head, before the library has parsed it.
    AfterHead(u64),
    /// In a body of which this many bytes are missing.
    Body(u64),
    Unknown,
}

impl Position {
    /// Follows received bytes. Returns their replacement if they must change.
    pub fn advance(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut changed = Vec::new();
        let mut copied = 0;
        let mut at = 0;
        while let rest @ [byte, ..] = &bytes[at..] {
            let (next, len) = match (*self, byte) {
                (Self::Method, b' ') => (Self::Path, 1),
                (Self::Path, b'?') => (Self::Query, 1),
                (Self::Path | Self::Query, b' ' | b'\n') => (Self::Line, 0),
                (Self::Path | Self::Query, 0x80..) if let Some(len) = character_len(rest) => (*self, len),
                (Self::Path, b'`') | (Self::Query, b'"') | (Self::Path | Self::Query, b'<' | b'>' | b'#' | 0x80..) => {
                    changed.extend_from_slice(&bytes[copied..at]);
                    // A vector accepts every write.
                    let _ = write!(changed, "%{byte:02X}");
                    copied = at + 1;
                    (*self, 1)
                }
                (Self::Method | Self::Path | Self::Query, _) | (Self::LineStart, b'\r') => (*self, 1),
                (Self::LineStart, b'\n') => (Self::AfterHead(0), 1),
                (Self::Line | Self::LineStart, _) => match memchr(b'\n', rest) {
                    Some(end) => (Self::LineStart, end + 1),
                    None => (Self::Line, rest.len()),
                },
                (Self::AfterHead(seen), _) => (Self::AfterHead(seen + rest.len() as u64), rest.len()),
                (Self::Body(missing), _) if missing <= rest.len() as u64 => (Self::Method, missing as usize),
                (Self::Body(missing), _) => (Self::Body(missing - rest.len() as u64), rest.len()),
                (Self::Unknown, _) => break,
            };
            *self = next;
            at += len;
        }
        (copied > 0).then(|| [&changed, &bytes[copied..]].concat())
    }

    /// The library has parsed a head. `len` is the length of its body, if that is known.
    pub fn begin_body(&mut self, len: Option<u64>) {
        *self = match (*self, len) {
            (Self::AfterHead(seen), Some(len)) if seen == len => Self::Method,
            (Self::AfterHead(seen), Some(len)) if seen < len => Self::Body(len - seen),
            _ => Self::Unknown,
        };
    }
}

/// The length of the UTF-8 character at the start, which the library accepts.
fn character_len(bytes: &[u8]) -> Option<usize> {
    let first = bytes[..bytes.len().min(4)].utf8_chunks().next()?;
    first.valid().chars().next().map(char::len_utf8)
}
