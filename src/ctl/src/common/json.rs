//! JSON objects as Go writes those of etcd: in the order of the fields, without the ones that are zero or empty.

use std::fmt::Display;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_types::proto::etcdserverpb::ResponseHeader;
use quorate_types::proto::mvccpb::KeyValue;

#[derive(Debug, Default)]
pub struct Object(String);

impl Object {
    /// Adds a field that is JSON already.
    pub fn raw(mut self, name: &str, value: impl Display) -> Self {
        let comma = if self.0.is_empty() { "" } else { "," };
        self.0 += &format!("{comma}\"{name}\":{value}");
        self
    }

    pub fn number<T: Display + Default + PartialEq>(self, name: &str, value: T) -> Self {
        if value == T::default() {
            self
        } else {
            self.raw(name, value)
        }
    }

    pub fn text(self, name: &str, value: &str) -> Self {
        match value {
            "" => self,
            value => self.raw(name, text(value)),
        }
    }

    pub fn bytes(self, name: &str, value: &[u8]) -> Self {
        match value {
            b"" => self,
            value => self.raw(name, base64(value)),
        }
    }

    pub fn flag(self, name: &str, value: bool) -> Self {
        if value { self.raw(name, true) } else { self }
    }

    pub fn optional(self, name: &str, value: Option<String>) -> Self {
        match value {
            Some(value) => self.raw(name, value),
            None => self,
        }
    }

    pub fn list(self, name: &str, items: impl IntoIterator<Item = String>) -> Self {
        match array(items) {
            empty if empty == "[]" => self,
            list => self.raw(name, list),
        }
    }

    /// Adds the fields of the header to those of the object.
    pub fn flat_header(self, header: Option<ResponseHeader>) -> Self {
        let header = header.unwrap_or_default();
        self.number("cluster_id", header.cluster_id)
            .number("member_id", header.member_id)
            .number("revision", header.revision)
            .number("raft_term", header.raft_term)
    }

    pub fn header(self, header: Option<ResponseHeader>) -> Self {
        self.optional(
            "header",
            header.map(|header| Self::default().flat_header(Some(header)).end()),
        )
    }

    pub fn end(self) -> String {
        format!("{{{}}}", self.0)
    }
}

pub fn array(items: impl IntoIterator<Item = String>) -> String {
    let items: Vec<_> = items.into_iter().collect();
    format!("[{}]", items.join(","))
}

/// Go also escapes what has a meaning in HTML.
pub fn text(value: &str) -> String {
    let mut text = serde_json::Value::from(value).to_string();
    for (letter, escaped) in [
        ('<', "\\u003c"),
        ('>', "\\u003e"),
        ('&', "\\u0026"),
        ('\u{2028}', "\\u2028"),
        ('\u{2029}', "\\u2029"),
    ] {
        if text.contains(letter) {
            text = text.replace(letter, escaped);
        }
    }
    text
}

pub fn base64(value: &[u8]) -> String {
    format!("\"{}\"", STANDARD.encode(value))
}

pub fn pair(pair: &KeyValue) -> String {
    Object::default()
        .bytes("key", &pair.key)
        .number("create_revision", pair.create_revision)
        .number("mod_revision", pair.mod_revision)
        .number("version", pair.version)
        .bytes("value", &pair.value)
        .number("lease", pair.lease)
        .end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_zero_is_left_out() {
        let object = Object::default()
            .number("a", 0)
            .text("b", "")
            .flag("c", false)
            .list("d", []);
        assert_eq!(
            object.number("e", -1).text("f", "<\"\u{2028}é").end(),
            r#"{"e":-1,"f":"\u003c\"\u2028é"}"#
        );
        let kv = KeyValue {
            key: "a".into(),
            version: 2,
            ..Default::default()
        };
        assert_eq!(pair(&kv), r#"{"key":"YQ==","version":2}"#);
    }
}
