//! Encodes stored nodes and events from the tree's own paths and values. prost would need a copy of each of them first.
//! The bytes are those that prost writes, because members compare checksums of them.

use super::event::{Action, Event, NodeView};

/// Takes the encoded bytes, or only counts them.
trait Out {
    fn put(&mut self, bytes: &[u8]);
}

impl Out for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

impl Out for usize {
    fn put(&mut self, bytes: &[u8]) {
        *self += bytes.len();
    }
}

/// The fields of a `V2Node`.
struct Fields<'n> {
    path: &'n [u8],
    value: Option<&'n [u8]>,
    is_dir: bool,
    end: Option<i64>,
    ttl_secs: i64,
    modified: u64,
    created: u64,
}

impl<'n> Fields<'n> {
    fn of_view(view: &'n NodeView) -> Self {
        Self {
            path: &view.path,
            value: view.value.as_deref(),
            is_dir: view.is_dir,
            end: view.remaining_ttl.map(|remaining_ttl| remaining_ttl.end),
            ttl_secs: view.remaining_ttl.map_or(0, |remaining_ttl| remaining_ttl.secs),
            modified: view.modified,
            created: view.created,
        }
    }

    fn encode(&self, out: &mut impl Out) {
        if !self.path.is_empty() {
            bytes(out, 1, self.path);
        }
        if let Some(value) = self.value {
            bytes(out, 2, value);
        }
        number(out, 3, u64::from(self.is_dir));
        if let Some(end) = self.end {
            key(out, 4, VARINT);
            varint(out, (end << 1 ^ end >> 63) as u64); // `sint64`
        }
        number(out, 5, self.ttl_secs as u64);
        number(out, 6, self.modified);
        number(out, 7, self.created);
    }
}

/// The record of a node. The name of the record has its path.
pub(super) fn node(view: &NodeView) -> Vec<u8> {
    let fields = Fields {
        path: b"",
        ttl_secs: 0,
        ..Fields::of_view(view)
    };
    let mut out = Vec::with_capacity(length(&fields));
    fields.encode(&mut out);
    out
}

/// Appends the record of an event, without its checksum.
pub(super) fn event(event: &Event, out: &mut Vec<u8>) {
    let action = Action::ALL.iter().position(|action| *action == event.action);
    number(out, 1, action.unwrap_or(0) as u64);
    number(out, 2, event.index);
    for (tag, view) in [(3, Some(&event.node)), (4, event.before.as_ref())] {
        if let Some(fields) = view.map(Fields::of_view) {
            key(out, tag, LENGTH_DELIMITED);
            varint(out, length(&fields) as u64);
            fields.encode(out);
        }
    }
    number(out, 5, u64::from(event.is_refresh));
}

const VARINT: u8 = 0;
const LENGTH_DELIMITED: u8 = 2;

fn length(fields: &Fields<'_>) -> usize {
    let mut len = 0;
    fields.encode(&mut len);
    len
}

fn key(out: &mut impl Out, tag: u8, kind: u8) {
    out.put(&[tag << 3 | kind]);
}

/// A field that is left out if it is 0.
fn number(out: &mut impl Out, tag: u8, value: u64) {
    if value != 0 {
        key(out, tag, VARINT);
        varint(out, value);
    }
}

fn bytes(out: &mut impl Out, tag: u8, value: &[u8]) {
    key(out, tag, LENGTH_DELIMITED);
    varint(out, value.len() as u64);
    out.put(value);
}

fn varint(out: &mut impl Out, mut value: u64) {
    while value >= 0x80 {
        out.put(&[value as u8 | 0x80]);
        value >>= 7;
    }
    out.put(&[value as u8]);
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use quorate_types::proto::quorate::{V2Event, V2Node};

    use super::super::event::RemainingTtl;
    use super::*;

    fn message(view: &NodeView) -> V2Node {
        V2Node {
            path: view.path.to_vec().into(),
            value: view.value.as_ref().map(|value| value.to_vec().into()),
            dir: view.is_dir,
            end: view.remaining_ttl.map(|remaining_ttl| remaining_ttl.end),
            ttl_secs: view.remaining_ttl.map_or(0, |remaining_ttl| remaining_ttl.secs),
            modified: view.modified,
            created: view.created,
        }
    }

    #[test]
    fn events_are_encoded_as_prost_does() {
        let view = |len: usize, remaining_ttl, modified| NodeView {
            path: b"/a/b"[..].into(),
            value: (len < 1000).then(|| vec![b'v'; len].into()),
            is_dir: len >= 1000,
            remaining_ttl,
            modified,
            created: u64::MAX,
        };
        let remaining_ttl = |end, secs| Some(RemainingTtl { end, secs });
        let nodes = [
            view(0, None, 0),
            view(127, remaining_ttl(0, 1), 127),
            view(128, remaining_ttl(-1, 0), 128),
            view(1000, remaining_ttl(i64::MAX, i64::MAX), u64::MAX),
        ];
        for (at, action) in Action::ALL.into_iter().enumerate() {
            for (node, before) in nodes
                .iter()
                .zip([None, Some(&nodes[3]), Some(&nodes[1]), Some(&nodes[0])])
            {
                let given = Event {
                    action,
                    index: node.modified,
                    node: node.clone(),
                    before: before.cloned(),
                    is_refresh: at % 2 == 0,
                };
                let expected = V2Event {
                    action: at as u32,
                    index: given.index,
                    node: Some(message(node)),
                    before: before.map(message),
                    refresh: given.is_refresh,
                    sum: 0,
                };
                let mut encoded = Vec::new();
                event(&given, &mut encoded);
                assert_eq!(encoded, expected.encode_to_vec());
            }
        }
    }
}
