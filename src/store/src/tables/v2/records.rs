//! The stored form of the tree: one record for each node, one for each of the last events, and one for index and clock.
//!
//! ```text
//!  n · path                  V2Node
//!  e · index % 1000 (u16)    V2Event       big-endian; a new event replaces the one that is too old
//!  s                         V2State
//! ```

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_types::proto::quorate::{V2Event, V2Node, V2State};

use super::event::{Action, Event, NodeView, RemainingTtl};
use super::history::{EVENTS_MAX, SLOT_NAME_BYTES, StoredEvent};
use super::node::{Children, Content, Node};
use super::{Path, Tree, encode, footprint};
use crate::backend::{Encode, Record, SystemTable, SystemWrite, View};
use crate::error::Error;

pub(super) const NODE: u8 = b'n';
pub(super) const EVENT: u8 = b'e';
pub(super) const STATE: u8 = b's';

/// The key of `V2Event.sum`: field 6, fixed32.
const CHECKSUM_KEY: u8 = 6 << 3 | 5;
/// The field with its key.
const CHECKSUM_BYTES: usize = 5;

pub(crate) fn is_event(name: &[u8]) -> bool {
    name.first() == Some(&EVENT)
}

impl Tree {
    /// Appends the records that have changed since the last call.
    pub fn take_records(&mut self, system: &mut Vec<SystemWrite>) {
        for event in self.written.drain(..) {
            let name = name(NODE, &event.node.path);
            let record = Record::Later(Arc::new(NodeRecord(event)));
            system.push((SystemTable::V2, name, Some(record)));
        }
        // After those, because the last record of a name counts, and these show the tree as it is now.
        let mut touched = std::mem::take(&mut self.touched);
        touched.sort_unstable();
        touched.dedup();
        system.reserve(touched.len() + self.unsaved.len() + 1);
        for path in touched {
            let node = self.find(&path).ok();
            let record = node.map(|node| encode::node(&NodeView::of(&path, node, self.clock)).into());
            system.push((SystemTable::V2, name(NODE, &path), record));
        }
        for record in self.unsaved.drain(..) {
            let slot = slot(record.event.index);
            system.push((SystemTable::V2, slot, Some(Record::Later(Arc::new(record)))));
        }
        let state = V2State {
            index: self.index,
            clock: self.clock,
        };
        system.push((SystemTable::V2, name(STATE, b""), Some(state.encode_to_vec().into())));
    }

    /// Lets the next [`Tree::take_records`] return everything, for the first records of another store. The checksums of
    /// the events begin anew, because those before the oldest one are not known.
    pub fn touch_all(&mut self) {
        self.written.clear();
        self.touched.clear();
        touch(&self.root, b"", &mut self.touched);
        self.unsaved.clear();
        for event in std::mem::take(&mut self.history).into_events() {
            self.keep(event);
        }
    }

    /// Keeps an event for the clients that wait from an index in the past, and for [`Tree::take_records`].
    pub(super) fn keep(&mut self, event: Arc<Event>) {
        encode::event(&event, &mut self.encoded);
        let sum = crc32c::crc32c_append(self.history.last_checksum(), &self.encoded);
        let bytes = self.encoded.len() + CHECKSUM_BYTES;
        self.encoded.clear();
        let stored = StoredEvent { sum, bytes };
        self.history.push(event.clone(), stored);
        // The new event takes the slot of those.
        let is_replaced = |old: &mut EventRecord| old.event.index + EVENTS_MAX as u64 <= event.index;
        while self.unsaved.pop_front_if(is_replaced).is_some() {}
        self.unsaved.push_back(EventRecord { event, stored });
        let len_of = |unknown: &Event| {
            let mut record = Vec::new();
            encode::event(unknown, &mut record);
            record.len() + CHECKSUM_BYTES
        };
        while let Some((event, stored)) = self.history.forget_oldest_large(len_of) {
            self.unsaved.retain(|old| old.event.index != event.index);
            self.unsaved.push_back(EventRecord { event, stored });
        }
    }

    /// Reads the tree from the file. See [`Tree::limit_history`] for the limit.
    pub fn restore(view: &View, history_bytes_max: usize) -> Result<Self, Error> {
        let mut tree = Self::default();
        tree.limit_history(history_bytes_max);
        let mut corrupt = None;
        // The events sort first. They are read below, in the order of their indexes.
        view.scan_system_from(SystemTable::V2, &[EVENT + 1], |name, value| {
            if tree.restore_record(name, value).is_none() {
                corrupt = Some(format!("V2 {}", name.escape_ascii()));
            }
        })?;
        if let Some(name) = corrupt {
            return Err(Error::Corrupt { what: "record", name });
        }
        for index in tree.index.saturating_sub(EVENTS_MAX as u64) + 1..=tree.index {
            let record = view.system(SystemTable::V2, &slot(index))?;
            if record.and_then(|record| tree.restore_event(index, record)).is_none() {
                let name = format!("V2 event {index}");
                return Err(Error::Corrupt { what: "record", name });
            }
        }
        tree.touched = Vec::new();
        Ok(tree)
    }

    /// Roughly the [`Tree::bytes`] of the tree in a file, without loading it.
    pub(crate) fn stored_bytes(view: &View) -> Result<usize, Error> {
        let mut bytes = 0;
        view.scan_system_from(SystemTable::V2, &[NODE], |name, value| {
            bytes += footprint::cost(name.len(), value.len())
        })?;
        Ok(bytes)
    }

    fn restore_event(&mut self, index: u64, record: Bytes) -> Option<()> {
        let bytes = record.len();
        let event = V2Event::decode(record).ok().filter(|event| event.index == index)?;
        let stored = StoredEvent { sum: event.sum, bytes };
        self.history.push(Arc::new(restored_event(event)?), stored);
        Some(())
    }

    fn restore_record(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        let (kind, path) = name.split_first()?;
        match *kind {
            NODE => {
                let node = restored(V2Node::decode(value).ok()?)?;
                if let Some(end) = node.end {
                    self.expiries.insert((end, path.into()));
                }
                // Directories come before what is in them, because their paths are shorter.
                self.insert_at(path, node, 0);
            }
            STATE => {
                let V2State { index, clock } = V2State::decode(value).ok()?;
                self.index = index;
                self.clock = clock;
            }
            _ => return None,
        }
        Some(())
    }
}

fn touch(children: &Children, directory: &[u8], touched: &mut Vec<Path>) {
    for (name, node) in children.iter() {
        let path = [directory, b"/", name].concat();
        if let Content::Directory(children) = &node.content {
            touch(children, &path, touched);
        }
        touched.push(path.into());
    }
}

/// An event that has to be stored.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct EventRecord {
    event: Arc<Event>,
    stored: StoredEvent,
}

impl Encode for EventRecord {
    fn encode(&self) -> Vec<u8> {
        let mut record = Vec::with_capacity(self.stored.bytes);
        encode::event(&self.event, &mut record);
        // The fields of a message may come in any order and in several parts.
        record.push(CHECKSUM_KEY);
        record.extend_from_slice(&self.stored.sum.to_le_bytes());
        record
    }

    fn size(&self) -> usize {
        self.stored.bytes
    }
}

/// The node that an event has written.
#[derive(Debug)]
struct NodeRecord(Arc<Event>);

impl Encode for NodeRecord {
    fn encode(&self) -> Vec<u8> {
        encode::node(&self.0.node)
    }

    fn size(&self) -> usize {
        const INDEXES: usize = 16;
        INDEXES + self.0.node.value.as_ref().map_or(0, |value| value.len())
    }
}

fn name(kind: u8, rest: &[u8]) -> Bytes {
    [&[kind], rest].concat().into()
}

fn slot(index: u64) -> Bytes {
    /// The names of all slots, because every write needs one.
    static SLOTS: [[u8; SLOT_NAME_BYTES]; EVENTS_MAX] = {
        let mut slots = [[EVENT; 3]; EVENTS_MAX];
        let mut at = 0;
        while at < EVENTS_MAX {
            let [.., high, low] = at.to_be_bytes();
            slots[at] = [EVENT, high, low];
            at += 1;
        }
        slots
    };
    Bytes::from_static(&SLOTS[(index % EVENTS_MAX as u64) as usize])
}

pub(super) fn restored(node: V2Node) -> Option<Node> {
    let content = match (node.value, node.dir) {
        (Some(value), false) => Content::File(value[..].into()),
        (None, true) => Content::Directory(Children::default()),
        _ => return None,
    };
    Some(Node {
        content,
        created: node.created,
        modified: node.modified,
        end: node.end,
    })
}

fn restored_view(node: V2Node) -> NodeView {
    let secs = node.ttl_secs;
    NodeView {
        path: node.path[..].into(),
        value: node.value.map(|value| value[..].into()),
        is_dir: node.dir,
        remaining_ttl: node.end.map(|end| RemainingTtl { end, secs }),
        modified: node.modified,
        created: node.created,
    }
}

pub(super) fn restored_event(event: V2Event) -> Option<Event> {
    Some(Event {
        action: *Action::ALL.get(event.action as usize)?,
        index: event.index,
        node: restored_view(event.node?),
        before: event.before.map(restored_view),
        is_refresh: event.refresh,
    })
}
