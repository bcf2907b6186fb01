//! The audit log: a JSON line for each operation. `docs/audit.md` describes the fields.
//!
//! Invariant: a line has only what its writer names field by field, so values, passwords and tokens can't get into it.

use std::cell::RefCell;
use std::io::Write as _;
use std::net::SocketAddr;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_runtime::logging::LineLog;

use crate::config::AuditOptions;

/// Longer keys and names are cut.
const TEXT_BYTES_MAX: usize = 1024;

thread_local!(static SCRATCH: RefCell<Scratch> = RefCell::default());

#[derive(Default)]
struct Scratch {
    line: Vec<u8>,
    second: Formatted<i64>,
    address: Formatted<SocketAddr>,
}

/// The text of the latest value, because consecutive lines mostly repeat it.
struct Formatted<T>(Option<T>, String);

impl<T> Default for Formatted<T> {
    fn default() -> Self {
        Self(None, String::new())
    }
}

impl<T: Copy + PartialEq> Formatted<T> {
    fn get(&mut self, value: T, format: impl FnOnce() -> String) -> &[u8] {
        if self.0 != Some(value) {
            *self = Self(Some(value), format());
        }
        self.1.as_bytes()
    }
}

impl Scratch {
    fn begin(&mut self, now: jiff::Timestamp) {
        let start = || now.strftime(r#"{"ts":"%Y-%m-%dT%H:%M:%S."#).to_string();
        self.line.clear();
        self.line.extend_from_slice(self.second.get(now.as_second(), start));
        // The leading 1 keeps the zeros.
        let mut digits = itoa::Buffer::new();
        let micros = &digits.format(1_000_000 + now.subsec_microsecond())[1..];
        self.line.extend_from_slice(micros.as_bytes());
        self.line.extend_from_slice(b"Z\"");
    }
}

pub struct Audit {
    pub(super) log: LineLog,
    has_reads: bool,
}

/// The fields that all lines of one request share.
pub struct Entry<'a> {
    pub api: &'static str,
    pub user: &'a [u8],
    pub address: Option<SocketAddr>,
    pub result: &'a str,
    pub error: Option<&'static str>,
    pub revision: Option<i64>,
    pub is_denied: bool,
}

impl Audit {
    pub fn open(options: &AuditOptions) -> anyhow::Result<Self> {
        let log = LineLog::open(&options.output, Some(options.rotation.clone()));
        Ok(Self {
            log: log.context("open --audit-log-output")?,
            has_reads: options.has_reads,
        })
    }

    pub fn wants(&self, entry: &Entry<'_>, is_read: bool) -> bool {
        self.has_reads || !is_read || entry.is_denied
    }

    /// `operation`: the parts of its name. `details` adds the fields of that operation.
    pub fn write(&self, entry: &Entry<'_>, operation: [&str; 2], details: impl FnOnce(&mut Line<'_>)) {
        SCRATCH.with_borrow_mut(|scratch| {
            scratch.begin(jiff::Timestamp::now());
            let out = &mut scratch.line;
            let mut line = Line(out);
            line.text("api", entry.api.as_bytes());
            line.text("user", entry.user);
            if let Some(address) = entry.address {
                let field = scratch.address.get(address, || format!(r#","address":"{address}""#));
                line.0.extend_from_slice(field);
            }
            for part in [r#","op":""#, operation[0], ".", operation[1], "\""] {
                line.0.extend_from_slice(part.as_bytes());
            }
            details(&mut line);
            line.text("result", entry.result.as_bytes());
            line.optional("error", entry.error.unwrap_or_default().as_bytes());
            line.number("revision", entry.revision.unwrap_or_default());
            out.extend_from_slice(b"}\n");
            self.log.push(out);
        });
    }
}

pub struct Line<'a>(&'a mut Vec<u8>);

impl Line<'_> {
    /// Bytes that are not UTF-8 become the field `NAME_base64`. A text that is cut also gets `NAME_bytes`.
    pub fn text(&mut self, name: &str, whole: &[u8]) {
        let text = std::str::from_utf8(whole);
        self.name(name, if text.is_ok() { "" } else { "_base64" });
        self.0.push(b'"');
        match text {
            Ok(text) => self.escaped(&text[..text.floor_char_boundary(TEXT_BYTES_MAX)]),
            Err(_) => self.escaped(&STANDARD.encode(&whole[..whole.len().min(TEXT_BYTES_MAX)])),
        }
        self.0.push(b'"');
        if whole.len() > TEXT_BYTES_MAX {
            self.name(name, "_bytes");
            // Writing to a Vec does not fail.
            let _ = write!(self.0, "{}", whole.len());
        }
    }

    /// Leaves out an empty text.
    pub fn optional(&mut self, name: &str, text: &[u8]) {
        if !text.is_empty() {
            self.text(name, text);
        }
    }

    pub fn range(&mut self, key: &[u8], range_end: &[u8]) {
        self.text("key", key);
        self.optional("range_end", range_end);
    }

    /// Leaves out 0.
    pub fn number(&mut self, name: &str, number: i64) {
        if number != 0 {
            self.name(name, "");
            self.0.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
        }
    }

    /// In hexadecimal, as etcdctl prints it. Leaves out 0.
    pub fn id(&mut self, name: &str, id: u64) {
        if id != 0 {
            self.name(name, "");
            let _ = write!(self.0, r#""{id:x}""#);
        }
    }

    pub fn flag(&mut self, name: &str) {
        self.name(name, "");
        self.0.extend_from_slice(b"true");
    }

    fn name(&mut self, name: &str, suffix: &str) {
        for part in [",\"", name, suffix, "\":"] {
            self.0.extend_from_slice(part.as_bytes());
        }
    }

    /// Also escapes what terminals act on, and what some readers take for a line break.
    fn escaped(&mut self, text: &str) {
        if text
            .bytes()
            .all(|byte| (b' '..=b'~').contains(&byte) && byte != b'"' && byte != b'\\')
        {
            return self.0.extend_from_slice(text.as_bytes());
        }
        for letter in text.chars() {
            let _ = match letter {
                '"' | '\\' => write!(self.0, "\\{letter}"),
                '\0'..' ' | '\u{7f}'..='\u{9f}' | '\u{2028}'..='\u{202e}' => write!(self.0, "\\u{:04x}", letter as u32),
                _ => write!(self.0, "{letter}"),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn field(key: &[u8]) -> Value {
        let mut out = br#"{"a":0"#.to_vec();
        Line(&mut out).text("key", key);
        let text = String::from_utf8(out).unwrap() + "}";
        assert!(
            !text.contains(|letter: char| letter.is_control() || letter == '\u{2028}'),
            "{text}"
        );
        serde_json::from_str(&text).unwrap()
    }

    #[test]
    fn each_line_has_its_own_time() {
        let mut scratch = Scratch::default();
        for time in [
            "2026-01-02T03:04:05.000007Z",
            "2026-01-02T03:04:05.999999Z",
            "2026-01-02T03:04:06.000000Z",
        ] {
            scratch.begin(time.parse().unwrap());
            assert_eq!(scratch.line, format!(r#"{{"ts":"{time}""#).as_bytes());
        }
    }

    #[test]
    fn any_key_stays_text_in_one_line() {
        let hostile = "\"}\n{\"user\":\"root\\\u{1b}[2J\u{85}\u{2028}é😀";
        assert_eq!(field(hostile.as_bytes())["key"], hostile);
        assert_eq!(field(b"\xff\0"), json!({ "a": 0, "key_base64": "/wA=" }));
        let long = field("€".repeat(1000).as_bytes());
        assert_eq!(
            (&long["key"], &long["key_bytes"]),
            (&json!("€".repeat(341)), &json!(3000))
        );
    }
}
