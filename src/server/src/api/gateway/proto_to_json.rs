//! Turns protobuf messages into JSON text, as they are produced. So a list of a gigabyte needs memory for a few pieces.
//!
//! A field that is absent on the wire is absent in the text, because the handlers leave out default values. Fields have
//! the order of the wire, which is that of their numbers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_types::schema::{Field, Kind, Message};
use std::io::Write as _;

/// Bytes that are no message of the expected type. Only a bug can cause it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the response can't be shown as JSON")]
pub struct Malformed;

/// Writes one message.
pub struct Writer {
    /// Bytes of the message read so far.
    at: usize,
    /// The messages around the current position.
    open: Vec<Level>,
    state: State,
    /// The part of a number that has been read, and its length in bits.
    number: (u64, u32),
}

struct Level {
    message: &'static Message,
    /// Where the message ends.
    end: usize,
    is_empty: bool,
    /// The repeated field whose elements are being written.
    list: Option<u32>,
}

#[derive(Clone, Copy)]
enum State {
    Start,
    /// Before a field, or at the end of a message.
    Key,
    Number(&'static Field),
    Length(&'static Field),
    Text {
        end: usize,
    },
    Bytes {
        end: usize,
        /// Bytes that are waiting for a third one, and how many.
        rest: ([u8; 3], usize),
    },
}

impl Writer {
    /// For a message of `len` bytes.
    pub fn new(message: &'static Message, len: usize) -> Self {
        let outermost = Level {
            message,
            end: len,
            is_empty: true,
            list: None,
        };
        Self {
            at: 0,
            open: vec![outermost],
            state: State::Start,
            number: (0, 0),
        }
    }

    /// Appends the text for the next bytes of the message. An empty message needs one call, too.
    pub fn write(&mut self, mut wire: &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
        loop {
            match self.state {
                State::Start => {
                    out.push(b'{');
                    self.state = State::Key;
                }
                State::Key => {
                    self.close(out);
                    match self.open.last() {
                        None if wire.is_empty() => return Ok(()),
                        Some(level) if self.at < level.end => {}
                        _ => return Err(Malformed),
                    }
                    let Some(key) = self.varint(&mut wire)? else {
                        return Ok(());
                    };
                    self.state = self.field(key, out)?;
                }
                State::Number(field) => {
                    let Some(number) = self.varint(&mut wire)? else {
                        return Ok(());
                    };
                    put_number(field.kind, number, out)?;
                    self.state = State::Key;
                }
                State::Length(field) => {
                    let Some(len) = self.varint(&mut wire)? else {
                        return Ok(());
                    };
                    self.state = self.begin(field, len, out)?;
                }
                State::Text { end } => {
                    let part = self.take(&mut wire, end);
                    put_escaped(part, out);
                    if self.at < end {
                        return Ok(());
                    }
                    out.push(b'"');
                    self.state = State::Key;
                }
                State::Bytes { end, mut rest } => {
                    let part = self.take(&mut wire, end);
                    put_base64(part, &mut rest, out);
                    if self.at < end {
                        self.state = State::Bytes { end, rest };
                        return Ok(());
                    }
                    let (bytes, waiting) = rest;
                    put_encoded(&bytes[..waiting], out);
                    out.push(b'"');
                    self.state = State::Key;
                }
            }
        }
    }

    /// Whether the whole message has been written.
    pub fn is_done(&self) -> bool {
        self.open.is_empty()
    }

    /// Takes the text up to `end`, or all that is left.
    fn take<'w>(&mut self, wire: &mut &'w [u8], end: usize) -> &'w [u8] {
        let (part, rest) = wire.split_at(wire.len().min(end - self.at));
        self.at += part.len();
        *wire = rest;
        part
    }

    /// Reads a number. `None`: more of it comes with the next bytes.
    fn varint(&mut self, wire: &mut &[u8]) -> Result<Option<u64>, Malformed> {
        while let Some((byte, rest)) = wire.split_first() {
            *wire = rest;
            self.at += 1;
            let (number, bits) = &mut self.number;
            if *bits > 63 {
                return Err(Malformed);
            }
            *number |= u64::from(byte & 0x7f) << *bits;
            *bits += 7;
            if byte & 0x80 == 0 {
                let number = std::mem::take(&mut self.number).0;
                return Ok(Some(number));
            }
        }
        Ok(None)
    }

    /// Ends the messages that have no more fields.
    fn close(&mut self, out: &mut Vec<u8>) {
        while let Some(level) = self.open.pop_if(|level| level.end == self.at) {
            if level.list.is_some() {
                out.push(b']');
            }
            out.push(b'}');
        }
    }

    /// Writes the name of the field with this key, and what separates it from the one before.
    fn field(&mut self, key: u64, out: &mut Vec<u8>) -> Result<State, Malformed> {
        let level = self.open.last_mut().ok_or(Malformed)?;
        let number = u32::try_from(key >> 3).map_err(|_| Malformed)?;
        let field = level.message.field(number).ok_or(Malformed)?;
        if !level.is_empty {
            if level.list.is_some() && level.list != Some(number) {
                out.push(b']');
            }
            out.push(b',');
        }
        if level.is_empty || level.list != Some(number) {
            out.push(b'"');
            out.extend_from_slice(field.name.as_bytes());
            out.extend_from_slice(b"\":");
            if field.is_repeated {
                out.push(b'[');
            }
        }
        level.is_empty = false;
        level.list = field.is_repeated.then_some(number);
        match (key & 7, field.kind) {
            (0, Kind::String | Kind::Bytes | Kind::Message(_)) => Err(Malformed),
            (0, _) => Ok(State::Number(field)),
            (2, Kind::String | Kind::Bytes | Kind::Message(_)) => Ok(State::Length(field)),
            _ => Err(Malformed),
        }
    }

    /// Begins a value of `len` bytes.
    fn begin(&mut self, field: &Field, len: u64, out: &mut Vec<u8>) -> Result<State, Malformed> {
        let end = usize::try_from(len)
            .ok()
            .and_then(|len| self.at.checked_add(len))
            .ok_or(Malformed)?;
        if self.open.last().is_none_or(|level| level.end < end) {
            return Err(Malformed);
        }
        Ok(match field.kind {
            Kind::Message(message) => {
                out.push(b'{');
                self.open.push(Level {
                    message,
                    end,
                    is_empty: true,
                    list: None,
                });
                State::Key
            }
            Kind::Bytes => {
                out.push(b'"');
                let rest = ([0; 3], 0);
                State::Bytes { end, rest }
            }
            _ => {
                out.push(b'"');
                State::Text { end }
            }
        })
    }
}

/// Numbers of 64 bits are strings, because JavaScript's have only 53.
fn put_number(kind: Kind, number: u64, out: &mut Vec<u8>) -> Result<(), Malformed> {
    let written = match kind {
        Kind::Bool => write!(out, "{}", number != 0),
        Kind::Int32 => write!(out, "{}", number as i32),
        Kind::Uint32 => write!(out, "{}", number as u32),
        Kind::Int64 => write!(out, "\"{}\"", number as i64),
        Kind::Uint64 => write!(out, "\"{number}\""),
        Kind::Enum(of) => match of.name(number as i32) {
            Some(name) => write!(out, "\"{name}\""),
            None => write!(out, "{}", number as i32),
        },
        Kind::String | Kind::Bytes | Kind::Message(_) => return Err(Malformed),
    };
    written.map_err(|_| Malformed)
}

/// Appends a part of a text. It may end within a character, because only ASCII characters need escapes.
fn put_escaped(mut text: &[u8], out: &mut Vec<u8>) {
    while let Some(at) = text.iter().position(|byte| matches!(byte, 0..0x20 | b'"' | b'\\')) {
        out.extend_from_slice(&text[..at]);
        match text[at] {
            0x08 => out.extend_from_slice(b"\\b"),
            0x0c => out.extend_from_slice(b"\\f"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            control @ 0..0x20 => out.extend_from_slice(format!("\\u{control:04x}").as_bytes()),
            other => out.extend_from_slice(&[b'\\', other]),
        }
        text = &text[at + 1..];
    }
    out.extend_from_slice(text);
}

/// Appends a part of some bytes in base64. Three bytes become four letters, so up to two wait for the next part.
fn put_base64(mut bytes: &[u8], (waiting, count): &mut ([u8; 3], usize), out: &mut Vec<u8>) {
    if *count > 0 {
        let (missing, rest) = bytes.split_at(bytes.len().min(3 - *count));
        waiting[*count..*count + missing.len()].copy_from_slice(missing);
        *count += missing.len();
        bytes = rest;
        if *count < 3 {
            return;
        }
        put_encoded(waiting, out);
    }
    let (whole, rest) = bytes.split_at(bytes.len() / 3 * 3);
    put_encoded(whole, out);
    waiting[..rest.len()].copy_from_slice(rest);
    *count = rest.len();
}

fn put_encoded(bytes: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    // The room is exactly what the encoding needs.
    let _ = STANDARD.encode_slice(bytes, &mut out[start..]);
}

/// Appends a JSON string.
pub fn put_text(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    put_escaped(text.as_bytes(), out);
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_types::proto::etcdserverpb as pb;
    use quorate_types::proto::mvccpb::{Event, KeyValue};
    use quorate_types::schema;

    fn json(path: &str, message: &impl prost::Message) -> String {
        let of = schema::method(path).unwrap().output;
        let wire = message.encode_to_vec();
        let write = |part: usize| {
            let mut writer = Writer::new(of, wire.len());
            let mut out = Vec::new();
            if wire.is_empty() {
                writer.write(&[], &mut out).unwrap();
            }
            for bytes in wire.chunks(part) {
                assert!(!writer.is_done());
                writer.write(bytes, &mut out).unwrap();
            }
            assert!(writer.is_done());
            String::from_utf8(out).unwrap()
        };
        let whole = write(usize::MAX);
        for part in 1..=wire.len().min(20) {
            assert_eq!(write(part), whole, "in parts of {part}");
        }
        whole
    }

    fn pair(key: &'static str, value: &'static str) -> KeyValue {
        KeyValue {
            key: key.into(),
            value: value.into(),
            create_revision: 2,
            version: 1,
            ..Default::default()
        }
    }

    fn header(revision: i64) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader {
            cluster_id: u64::MAX,
            revision,
            ..Default::default()
        })
    }

    #[test]
    fn lists_of_messages_are_arrays() {
        let mut range = pb::RangeResponse {
            header: header(7),
            kvs: vec![pair("a", ""), pair("ab", "abc"), pair("abcd", "\u{0}")],
            more: true,
            count: 9,
        };
        assert_eq!(
            json("/etcdserverpb.KV/Range", &range),
            r#"{"header":{"cluster_id":"18446744073709551615","revision":"7"},"kvs":["#.to_owned()
                + r#"{"key":"YQ==","create_revision":"2","version":"1"},"#
                + r#"{"key":"YWI=","create_revision":"2","version":"1","value":"YWJj"},"#
                + r#"{"key":"YWJjZA==","create_revision":"2","version":"1","value":"AA=="}],"more":true,"count":"9"}"#
        );
        range.more = false;
        range.count = 0;
        assert!(json("/etcdserverpb.KV/Range", &range).ends_with("}]}"));
        assert_eq!(json("/etcdserverpb.KV/Range", &pb::RangeResponse::default()), "{}");
    }

    #[test]
    fn a_message_that_is_set_but_empty_is_shown() {
        let txn = pb::TxnResponse {
            header: Some(pb::ResponseHeader::default()),
            succeeded: true,
            responses: vec![
                pb::ResponseOp {
                    response: Some(pb::response_op::Response::ResponsePut(pb::PutResponse::default())),
                },
                pb::ResponseOp::default(),
            ],
        };
        assert_eq!(
            json("/etcdserverpb.KV/Txn", &txn),
            r#"{"header":{},"succeeded":true,"responses":[{"response_put":{}},{}]}"#
        );
    }

    #[test]
    fn enums_have_names_and_other_types_their_own_forms() {
        let event = |kind| Event {
            r#type: kind,
            kv: Some(pair("k", "")),
            prev_kv: None,
        };
        let watch = pb::WatchResponse {
            watch_id: -1,
            canceled: true,
            cancel_reason: "a \"b\"\\\n\u{8}\u{c}\u{1}é".to_owned(),
            events: vec![event(0), event(1), event(7)],
            ..Default::default()
        };
        let kv = r#""kv":{"key":"aw==","create_revision":"2","version":"1"}"#;
        assert_eq!(
            json("/etcdserverpb.Watch/Watch", &watch),
            r#"{"watch_id":"-1","canceled":true,"cancel_reason":"a \"b\"\\\n\b\f\u0001é","events":["#.to_owned()
                + &format!(r#"{{{kv}}},{{"type":"DELETE",{kv}}},{{"type":7,{kv}}}]}}"#)
        );
        let hash = pb::HashResponse {
            header: None,
            hash: u32::MAX,
        };
        assert_eq!(json("/etcdserverpb.Maintenance/Hash", &hash), r#"{"hash":4294967295}"#);
        let members = pb::MemberListResponse {
            members: vec![pb::Member {
                id: 5,
                peer_ur_ls: vec!["http://a:1".to_owned(), String::new()],
                is_learner: true,
                ..Default::default()
            }],
            ..Default::default()
        };
        assert_eq!(
            json("/etcdserverpb.Cluster/MemberList", &members),
            r#"{"members":[{"ID":"5","peerURLs":["http://a:1",""],"isLearner":true}]}"#
        );
    }

    #[test]
    fn other_bytes_are_refused() {
        let of = schema::method("/etcdserverpb.KV/Range").unwrap().output;
        for wire in [
            &[0x7a, 0, 0][..],
            &[0x12, 9, 0],
            &[0x0a, 0, 0x0b],
            &[0x10, 1, 0],
            &[0x18; 4],
            &[0xff; 12],
        ] {
            let written = Writer::new(of, 3).write(wire, &mut Vec::new());
            assert_eq!(written, Err(Malformed), "{wire:?}");
        }
    }
}
