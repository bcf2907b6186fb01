//! What the nodes below a prefix take, and how a write would change that. A directory counts as a key without a value.

use quorate_types::proto::quorate::V2Write;
use quorate_types::proto::quorate::v2_write::Kind;

use super::event::ErrorCode;
use super::history::LARGE_EVENT_BYTES;
use super::node::{Children, Content, Node};
use super::write::condition_of;
use super::{Tree, footprint, path};
use crate::mvcc::tally::{Delta, Tally};
use crate::prefix_map::PrefixMap;

/// They follow from the nodes, so they make no difference between two trees.
#[derive(Clone, Debug, Default)]
pub(super) struct Tallies(PrefixMap<Tally>);

impl PartialEq for Tallies {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Tallies {
    pub fn add(&mut self, path: &[u8], value_len: usize) {
        self.0.update_matching(path, |tally| *tally += of_node(path, value_len));
    }

    pub fn remove(&mut self, path: &[u8], value_len: usize) {
        self.0.update_matching(path, |tally| *tally -= of_node(path, value_len));
    }
}

fn of_node(path: &[u8], value_len: usize) -> Tally {
    Tally {
        keys: 1,
        bytes: (path.len() + value_len) as u64,
        memory_bytes: footprint::cost(path.len(), value_len) as u64,
        ..Tally::default()
    }
}

/// The nodes at one moment. They can be visited without the tree's lock.
pub struct Nodes(Children);

impl Nodes {
    /// Passes the path of each node that begins with the prefix, and the length of its value. `None`: a directory.
    pub fn visit(&self, prefix: &[u8], mut each: impl FnMut(&[u8], Option<usize>)) {
        visit(&self.0, &mut Vec::new(), prefix, &mut each);
    }
}

fn visit(children: &Children, path: &mut Vec<u8>, prefix: &[u8], each: &mut impl FnMut(&[u8], Option<usize>)) {
    let parent_len = path.len();
    for (name, node) in children.iter() {
        path.push(b'/');
        path.extend_from_slice(name);
        if path.starts_with(prefix) {
            each(path, node.value().map(|value| value.len()));
        }
        if let Content::Directory(below) = &node.content
            && (path.starts_with(prefix) || prefix.starts_with(path))
        {
            visit(below, path, prefix, each);
        }
        path.truncate(parent_len);
    }
}

impl Tree {
    pub fn nodes(&self) -> Nodes {
        Nodes(self.root.clone())
    }

    /// Without the history. `None` before [`Tree::track`].
    pub fn tally(&self, prefix: &[u8]) -> Option<Tally> {
        self.tallies.0.get(prefix).copied()
    }

    /// Counts the nodes below a prefix, and keeps that count from now on.
    pub fn track(&mut self, prefix: &[u8]) -> Tally {
        self.tally(prefix).unwrap_or_else(|| {
            let mut tally = Tally::default();
            self.nodes()
                .visit(prefix, |path, value_len| tally += of_node(path, value_len.unwrap_or(0)));
            self.tallies.0.insert(prefix, tally);
            tally
        })
    }

    pub fn retain_tracked(&mut self, keep: impl Fn(&[u8]) -> bool) {
        self.tallies.0.retain(keep);
    }

    /// The path of the node that a write would create or change.
    pub fn target(&self, write: &V2Write) -> Vec<u8> {
        let mut target = write.path.to_vec();
        if write.kind() == Kind::CreateInOrder {
            target.extend_from_slice(format!("/{:020}", self.index + 1).as_bytes());
        }
        path::clean(&target).into_owned()
    }

    /// What a write would change below a prefix of its target. Nothing for a deletion, or for a write that would fail,
    /// so that its caller gets the more precise error.
    pub fn delta(&self, prefix: &[u8], write: &V2Write) -> Delta {
        let target = self.target(write);
        let mut delta = Delta::default();
        if target == b"/" {
            return delta;
        }
        let kind = write.kind();
        let creates = matches!(kind, Kind::Set | Kind::Create | Kind::CreateInOrder);
        let is_directory = write.dir && creates;
        let mut value_len = if is_directory { 0 } else { write.value.len() };
        let replaces = |old: &Node| match kind {
            Kind::Set | Kind::Update => !old.is_dir(),
            Kind::CompareAndSwap => self.check(&target, &condition_of(write)).is_ok(),
            _ => false,
        };
        match self.find(&target) {
            Ok(old) if replaces(old) => {
                delta.freed = of_node(&target, old.value_len());
                if write.refresh && !is_directory {
                    value_len = old.value_len();
                }
            }
            Err(missing)
                if missing.code == ErrorCode::KeyNotFound && creates && !(kind == Kind::Set && write.refresh) =>
            {
                let shortest = missing.cause.text().len().max(prefix.len());
                for directory in path::above(&target).filter(|above| above.len() >= shortest) {
                    delta.added += of_node(directory, 0);
                }
            }
            _ => return delta,
        }
        let node = of_node(&target, value_len);
        delta.added += node;
        // The event has the node as it was and as it is.
        let event_bytes = node.bytes + delta.freed.bytes;
        if event_bytes >= LARGE_EVENT_BYTES as u64 {
            delta.added.history_bytes = event_bytes;
        }
        delta
    }
}
