//! Takes over the stored records of another cluster's tree, with their indexes.
//!
//! The two clusters have unrelated clocks. So each node keeps the time that it had left, not its end.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_types::proto::quorate::{Table, V2Event, V2Node, V2State};

use super::event::{ErrorCode, Event};
use super::history::EVENTS_MAX;
use super::import::walk;
use super::node::Node;
use super::records::{EVENT, NODE, STATE, restored, restored_event};
use super::{Path, Tree, directory, path};

/// Removing a directory recurses once per level, so the depth needs a limit. Clients can create 128 levels.
const DEPTH_MAX: usize = 1000;

/// Decoded records.
#[derive(Debug, Default)]
pub struct Update {
    is_whole: bool,
    /// Directories sort before what is in them. `None`: removed.
    nodes: BTreeMap<Bytes, Option<Node>>,
    events: BTreeMap<u64, V2Event>,
    state: V2State,
}

impl Update {
    pub fn index(&self) -> u64 {
        self.state.index
    }

    /// `None` if a record is malformed.
    pub fn decode(table: &Table) -> Option<Self> {
        let mut update = Self {
            is_whole: table.is_whole,
            ..Self::default()
        };
        for record in &table.records {
            match (*record.name.first()?, record.value.clone()) {
                (NODE, value) => {
                    let path = record.name.slice(1..);
                    let depth = path::names(&path).count();
                    ((1..=DEPTH_MAX).contains(&depth) && *path::clean(&path) == *path).then_some(())?;
                    let node = match value {
                        Some(value) => Some(restored(V2Node::decode(value).ok()?)?),
                        None => None,
                    };
                    update.nodes.insert(path, node);
                }
                (EVENT, Some(value)) => {
                    let event = V2Event::decode(value).ok()?;
                    update.events.insert(event.index, event);
                }
                (STATE, Some(value)) => update.state = V2State::decode(value).ok()?,
                _ => return None,
            }
        }
        (update.state.index <= i64::MAX.unsigned_abs()).then_some(update)
    }
}

impl Tree {
    pub fn is_empty(&self) -> bool {
        self.root.is_empty()
    }

    /// Like [`Tree::advance`], but expires nothing, because a standby's source decides that.
    pub fn set_clock(&mut self, clock: i64) {
        self.clock = self.clock.max(clock);
    }

    pub fn replicate(&mut self, mut update: Update) {
        if update.is_whole {
            let mut present = Vec::new();
            walk(&self.root, &mut Vec::new(), &mut present);
            for (path, _) in present {
                update.nodes.entry(path.into()).or_insert(None);
            }
        }
        let shift = self.clock.saturating_sub(update.state.clock);
        for (path, node) in update.nodes {
            let node = node.map(|node| Node {
                end: node.end.map(|end| end.saturating_add(shift)),
                ..node
            });
            self.replace_node(&path[..].into(), node);
        }
        self.fill_history(update.state.index, |index| {
            let mut event = update.events.remove(&index)?;
            for node in event.node.iter_mut().chain(&mut event.before) {
                node.end = node.end.map(|end| end.saturating_add(shift));
            }
            restored_event(event)
        });
    }

    /// Raises the index to at least this one. Clients that wait from an earlier index have to read again.
    pub fn bump(&mut self, index: u64) {
        self.fill_history(index.min(i64::MAX.unsigned_abs()), |_| None);
    }

    fn fill_history(&mut self, last: u64, mut event_of: impl FnMut(u64) -> Option<Event>) {
        for index in self.index.max(last.saturating_sub(EVENTS_MAX as u64)) + 1..=last {
            self.keep(Arc::new(event_of(index).unwrap_or_else(|| Event::unknown(index))));
        }
        self.index = self.index.max(last);
        self.readers.cancel_slow();
    }

    fn replace_node(&mut self, path: &Path, new: Option<Node>) {
        match (self.find(path).map(Node::is_dir), &new) {
            // The directory keeps its children, because they have records of their own.
            (Ok(true), Some(new)) if new.is_dir() => {
                if let Some(node) = self.find_mut(path) {
                    node.created = new.created;
                    node.modified = new.modified;
                }
                return self.expire_at(path, new.end);
            }
            (Ok(_), _) => {
                let (parent, name) = path::split(path);
                let copied = &mut self.readers.retired;
                let children = directory(&mut self.root, parent, copied);
                if let Some(old) = children.and_then(|children| children.remove(name, copied)) {
                    self.forget(path, &old, &mut Vec::new());
                }
            }
            (Err(error), _) if error.code == ErrorCode::NotADirectory => return,
            (Err(_), _) => {}
        }
        if let Some(node) = new {
            let end = node.end;
            let created = node.created;
            self.insert_at(path, node, created);
            self.expires_at(path, None, end);
            self.touched.push(path.clone());
        }
    }
}
