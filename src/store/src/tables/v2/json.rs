//! Writes events, errors and listings as etcd does, byte for byte.

use std::fmt::Write as _;

use super::event::{Error, Event, NodeView, RemainingTtl};

/// Turns an end on the replicated clock into the text of a time, such as `2026-01-31T10:00:00.5Z`. Only the member that
/// responds knows the time of day.
pub type TimeOfDay<'a> = &'a dyn Fn(i64) -> String;

/// Appends the event, without a line end.
pub fn event(out: &mut String, event: &Event, time: TimeOfDay<'_>) {
    out.push_str(r#"{"action":""#);
    out.push_str(event.action.name());
    out.push_str(r#"","node":"#);
    node(out, &event.node, time);
    if let Some(before) = &event.before {
        out.push_str(r#","prevNode":"#);
        node(out, before, time);
    }
    out.push('}');
}

/// Appends an error with a number of etcd, without a line end.
pub fn error(out: &mut String, number: u16, message: &str, cause: &[u8], index: u64) {
    let _ = write!(out, r#"{{"errorCode":{number},"message":"{message}""#);
    if !cause.is_empty() {
        out.push_str(r#","cause":"#);
        text(out, cause);
    }
    let _ = write!(out, r#","index":{index}}}"#);
}

impl Error {
    /// Appends the error, without a line end.
    pub fn write(&self, out: &mut String) {
        error(
            out,
            self.code.number(),
            self.code.message(),
            &self.cause.text(),
            self.index,
        );
    }
}

fn node(out: &mut String, view: &NodeView, time: TimeOfDay<'_>) {
    open(
        out,
        &view.path,
        view.value.as_deref(),
        view.is_dir,
        view.remaining_ttl,
        time,
    );
    close(out, view.modified, view.created);
}

/// Begins a node, up to the position of its children. Fields that are empty or zero are left out, except for the value
/// of a file.
pub(super) fn open(
    out: &mut String,
    path: &[u8],
    value: Option<&[u8]>,
    is_dir: bool,
    remaining_ttl: Option<RemainingTtl>,
    time: TimeOfDay<'_>,
) {
    out.push('{');
    if !path.is_empty() {
        field(out, "key");
        text(out, path);
    }
    if let Some(value) = value {
        field(out, "value");
        text(out, value);
    }
    if is_dir {
        field(out, "dir");
        out.push_str("true");
    }
    expiry(out, remaining_ttl, time);
}

pub(super) fn expiry(out: &mut String, remaining_ttl: Option<RemainingTtl>, time: TimeOfDay<'_>) {
    if let Some(remaining_ttl) = remaining_ttl {
        field(out, "expiration");
        let _ = write!(out, r#""{}""#, time(remaining_ttl.end));
        if remaining_ttl.secs != 0 {
            field(out, "ttl");
            let _ = write!(out, "{}", remaining_ttl.secs);
        }
    }
}

/// Ends a node.
pub(super) fn close(out: &mut String, modified: u64, created: u64) {
    for (name, index) in [("modifiedIndex", modified), ("createdIndex", created)] {
        if index != 0 {
            field(out, name);
            out.push_str(itoa::Buffer::new().format(index));
        }
    }
    out.push('}');
}

pub(super) fn field(out: &mut String, name: &str) {
    comma(out);
    out.push('"');
    out.push_str(name);
    out.push_str("\":");
}

/// Separates a field or an element from the one before it, if there is one.
pub(super) fn comma(out: &mut String) {
    if !matches!(out.as_bytes().last(), Some(b'{' | b'[')) {
        out.push(',');
    }
}

/// Appends a string as Go's encoder writes it: with the characters escaped that mean something in HTML, and with U+FFFD
/// for each byte that is not UTF-8.
pub fn text(out: &mut String, bytes: &[u8]) {
    out.push('"');
    unquoted(out, bytes);
    out.push('"');
}

pub(super) fn unquoted(out: &mut String, bytes: &[u8]) {
    if is_plain(bytes)
        && let Ok(text) = std::str::from_utf8(bytes)
    {
        out.push_str(text);
        return;
    }
    for chunk in bytes.utf8_chunks() {
        let mut rest = chunk.valid();
        while let Some(at) = rest.find(is_escaped) {
            out.push_str(&rest[..at]);
            rest = escape(out, &rest[at..]);
        }
        out.push_str(rest);
        chunk.invalid().iter().for_each(|_| out.push_str("\\ufffd"));
    }
}

/// Whether all bytes are ASCII and are written as they are. Looks at whole blocks without a branch, and names each byte
/// instead of a pattern, because only so the compiler compares many bytes at once.
fn is_plain(bytes: &[u8]) -> bool {
    let is_other = |byte: u8| {
        !(b' '..=b'~').contains(&byte)
            | (byte == b'"')
            | (byte == b'\\')
            | (byte == b'<')
            | (byte == b'>')
            | (byte == b'&')
    };
    let is_plain = |block: &[u8; 32]| !block.iter().fold(false, |found, byte| found | is_other(*byte));
    let (blocks, rest) = bytes.as_chunks();
    let mut last = [b' '; 32];
    last[..rest.len()].copy_from_slice(rest);
    blocks.iter().all(is_plain) && is_plain(&last)
}

fn is_escaped(letter: char) -> bool {
    matches!(
        letter,
        '"' | '\\' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\0'..='\x1f'
    )
}

/// Appends the first letter escaped, and returns the others.
fn escape<'t>(out: &mut String, from: &'t str) -> &'t str {
    let mut letters = from.chars();
    match letters.next() {
        Some('"') => out.push_str("\\\""),
        Some('\\') => out.push_str("\\\\"),
        Some('\n') => out.push_str("\\n"),
        Some('\r') => out.push_str("\\r"),
        Some('\t') => out.push_str("\\t"),
        Some(letter) => drop(write!(out, "\\u{:04x}", letter as u32)),
        None => {}
    }
    letters.as_str()
}
