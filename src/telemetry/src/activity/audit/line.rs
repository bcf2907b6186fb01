//! Encodes the fields of a line of the audit log.

use std::io::Write as _;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// Longer keys and names are cut.
const TEXT_BYTES_MAX: usize = 1024;
/// Longer lists are cut.
const ITEMS_MAX: usize = 64;

pub struct Line<'a>(pub &'a mut Vec<u8>);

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

    /// Bytes that are not UTF-8 become U+FFFD. A list that is cut also gets `NAME_count`.
    pub fn list(&mut self, name: &str, items: impl IntoIterator<Item = impl AsRef<[u8]>>) {
        let mut items = items.into_iter();
        self.name(name, "");
        self.0.push(b'[');
        for (nth, item) in items.by_ref().take(ITEMS_MAX).enumerate() {
            let item = item.as_ref();
            if nth > 0 {
                self.0.push(b',');
            }
            self.0.push(b'"');
            self.escaped(&String::from_utf8_lossy(&item[..item.len().min(TEXT_BYTES_MAX)]));
            self.0.push(b'"');
        }
        self.0.push(b']');
        if let left @ 1.. = items.count() {
            self.name(name, "_count");
            let _ = write!(self.0, "{}", ITEMS_MAX + left);
        }
    }

    /// Leaves out a user and a password, which the URL of a refused request may have.
    pub fn peer_urls(&mut self, urls: &[String]) {
        self.list("peer_urls", urls.iter().filter_map(|url| url.rsplit('@').next()));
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
