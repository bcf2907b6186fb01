//! The keys of etcd's v2 API: a tree of files and directories, apart from the keys of v3.
//!
//! Every successful write gets the next [index](Tree::index) and is an [`Event`]. The last events are kept, so that a
//! client can wait from an index in the past.
//!
//! Time is part of the replicated state: [`Tree::advance`] moves the clock to what the leader has stamped on an entry,
//! and removes what has expired. The clock never goes back, and it stands still while there is no leader. A write
//! carries its TTL in seconds, and its end is a reading of this clock. So all members expire the same nodes at the same
//! entry, and no wall clock decides.
//!
//! Paths are cleaned as Go's `path.Clean` does. Names and values are bytes, because clients may send any.
//!
//! * [`event`] — writes and refusals; [`history`] — the last events;
//! * [`listing`] — responses to reads; [`json`] — how etcd writes all of them;
//! * [`write`] — runs the command that the log carries; [`records`] — how the tree is stored;
//! * [`footprint`] — the memory of the nodes; [`readers`] — the memory that listings keep alive;
//! * [`tally`] — what the nodes below a prefix take;
//! * [`import`] — builds a tree from etcd's; [`replicate`] — takes over the records of another cluster.

mod children;
mod encode;
pub mod event;
pub mod footprint;
pub mod history;
pub mod import;
pub mod json;
pub mod listing;
mod node;
pub mod path;
mod readers;
pub mod records;
pub mod replicate;
pub mod tally;
#[cfg(test)]
mod tests;
pub mod write;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use self::event::{Action, Cause, Change, Error, ErrorCode, Event, NodeView};
use self::history::History;
use self::listing::Listing;
use self::node::{Children, Content, Node};
use self::readers::Readers;
use self::records::EventRecord;

/// A value, shared with the responses and events that show it.
pub type Value = Arc<[u8]>;

/// A clean path, shared by the views of one event.
pub type Path = Arc<[u8]>;

/// The value and TTL that a write stores.
#[derive(Clone, Debug)]
pub struct Write {
    /// `None`: a directory.
    pub value: Option<Value>,
    /// Seconds. `None`: the node does not expire.
    pub ttl: Option<u64>,
    /// Keeps the value, changes only the TTL, and wakes no waiting client.
    pub refresh: bool,
}

/// The precondition on the current node for a write or a delete. `None`: anything.
#[derive(Clone, Debug, Default)]
pub struct Condition {
    pub value: Option<Value>,
    pub index: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tree {
    root: Children,
    /// The index of the last write.
    index: u64,
    /// Milliseconds of the replicated clock.
    clock: i64,
    /// The ends of all nodes with a TTL, and their paths.
    expiries: BTreeSet<(i64, Box<[u8]>)>,
    history: History,
    /// See [`footprint`].
    bytes: usize,
    tallies: tally::Tallies,
    readers: Readers,
    /// The writes since [`Tree::take_changes`].
    changes: Vec<Change>,
    /// The events since [`Tree::take_records`] that wrote a node. It is stored as they show it.
    written: Vec<Arc<Event>>,
    /// Paths of other nodes that were created, changed or removed since then.
    touched: Vec<Path>,
    /// The events since then that have to be stored.
    unsaved: VecDeque<EventRecord>,
    /// Empty. Events are encoded here for their checksums.
    encoded: Vec<u8>,
}

impl Tree {
    /// An empty tree. The first write gets the index after `index`.
    pub fn new(index: u64) -> Self {
        Self {
            index,
            ..Self::default()
        }
    }

    /// Limits the memory of the events. Open listings may keep twice as much of old nodes alive. Neither changes what
    /// a write does or stores.
    pub fn limit_history(&mut self, bytes: usize) {
        self.history.bytes_max = Some(bytes);
        self.readers.bytes_max = bytes.checked_mul(2);
    }

    pub fn index(&self) -> u64 {
        self.index
    }

    pub fn clock(&self) -> i64 {
        self.clock
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    /// Whether a node has a TTL, so that the clock must be moved on.
    pub fn has_expiries(&self) -> bool {
        !self.expiries.is_empty()
    }

    /// The writes since the last call, in order.
    pub fn take_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }

    /// The node at `path` with its children, or with all nodes below it. Names that begin with `_` are left out below
    /// it. `now` is what the clock shows by now, if that is more than the last stamp.
    pub fn get(&self, path: &[u8], recursive: bool, now: i64) -> Result<Listing, Error> {
        let now = now.max(self.clock);
        let path = path::clean(path);
        if *path != *b"/" {
            let node = self.find(&path)?.clone();
            return Ok(self.list(&path, node, recursive, now));
        }
        let root = Node {
            content: Content::Directory(self.root.clone()),
            created: 0,
            modified: 0,
            end: None,
        };
        Ok(self.list(b"", root, recursive, now))
    }

    fn list(&self, path: &[u8], node: Node, recursive: bool, now: i64) -> Listing {
        let is_small = node.value().is_some_and(|value| value.len() <= listing::SLICE_BYTES);
        let listing = Listing::new(path, node, recursive, now);
        if !is_small {
            self.readers.track(&listing, self.index);
        }
        listing
    }

    /// The value of the file at a clean path.
    pub fn value(&self, path: &[u8]) -> Option<Value> {
        self.find(path).ok()?.value().cloned()
    }

    /// Creates the node at `path`, or replaces a file there.
    pub fn set(&mut self, path: &[u8], write: Write) -> Result<Arc<Event>, Error> {
        let path = self.writable(path)?;
        let (parent, name) = path::split(&path);
        let index = self.index + 1;
        let clock = self.clock;
        let end = write.ttl.map(|ttl| self.expiry_of(ttl));
        let copied = &mut self.readers.retired;
        let Some(children) = directory(&mut self.root, parent, copied) else {
            match self.find(&path) {
                Err(error) if error.code != ErrorCode::KeyNotFound || write.refresh => return Err(error),
                _ => return Ok(self.insert(Action::Set, &path, write)),
            }
        };
        let (node, before) = match children.get_mut(name, copied) {
            None if write.refresh => return Err(self.refuse(ErrorCode::KeyNotFound, &path)),
            None => {
                let node = Node::new(write.value, index, end);
                let view = NodeView::of(&path, &node, clock);
                self.tallies.add(&path, node.value_len());
                self.bytes += footprint::of_node(path.len(), &node);
                children.insert(name, node, copied);
                (view, None)
            }
            Some(node) if node.is_dir() => return Err(self.refuse(ErrorCode::NotAFile, &path)),
            Some(node) => {
                let before = NodeView::of(&path, node, clock);
                let kept = before.value.clone().filter(|_| write.refresh);
                let value = write.value.map(|value| kept.unwrap_or(value));
                *node = Node::new(value, index, end);
                (NodeView::of(&path, node, clock), Some(before))
            }
        };
        let end_before = before.as_ref().and_then(|node| node.remaining_ttl);
        self.expires_at(&path, end_before.map(|remaining_ttl| remaining_ttl.end), end);
        Ok(self.write(Action::Set, node, before, write.refresh))
    }

    /// Creates the node at `path`, which must not exist.
    pub fn create(&mut self, path: &[u8], write: Write) -> Result<Arc<Event>, Error> {
        let path = self.writable(path)?;
        match self.find(&path) {
            Ok(_) => Err(self.refuse(ErrorCode::KeyExists, &path)),
            Err(error) if error.code == ErrorCode::KeyNotFound => Ok(self.insert(Action::Create, &path, write)),
            Err(error) => Err(error),
        }
    }

    /// Creates a node below the directory `path`. Its name is its index, so names are in the order of creation.
    pub fn create_in_order(&mut self, path: &[u8], write: Write) -> Result<Arc<Event>, Error> {
        let name = format!("/{:020}", self.index + 1);
        self.create(&[path, name.as_bytes()].concat(), write)
    }

    /// Changes the value and the TTL of a file, or the TTL of a directory.
    pub fn update(&mut self, path: &[u8], write: Write) -> Result<Arc<Event>, Error> {
        let path = self.writable(path)?;
        let value = write.value.unwrap_or_default();
        if self.find(&path)?.is_dir() && !value.is_empty() {
            return Err(self.refuse(ErrorCode::NotAFile, &path));
        }
        self.replace(Action::Update, &path, value, write.ttl, write.refresh)
    }

    /// Changes a file if `condition` holds.
    pub fn compare_and_swap(&mut self, path: &[u8], condition: &Condition, write: Write) -> Result<Arc<Event>, Error> {
        let path = self.writable(path)?;
        self.check(&path, condition)?;
        let value = write.value.unwrap_or_default();
        self.replace(Action::CompareAndSwap, &path, value, write.ttl, write.refresh)
    }

    /// Deletes a file, or a directory if `dir` is set. One that is not empty also needs `recursive`.
    pub fn delete(&mut self, path: &[u8], dir: bool, recursive: bool) -> Result<Arc<Event>, Error> {
        let path = self.writable(path)?;
        if let Content::Directory(children) = &self.find(&path)?.content {
            if !dir && !recursive {
                return Err(self.refuse(ErrorCode::NotAFile, &path));
            }
            if !children.is_empty() && !recursive {
                return Err(self.refuse(ErrorCode::DirectoryNotEmpty, &path));
            }
        }
        Ok(self.remove(Action::Delete, &path))
    }

    /// Deletes a file if `condition` holds.
    pub fn compare_and_delete(&mut self, path: &[u8], condition: &Condition) -> Result<Arc<Event>, Error> {
        let path = Path::from(&*path::clean(path));
        if *path == *b"/" {
            return Err(self.refuse(ErrorCode::NotAFile, b""));
        }
        self.check(&path, condition)?;
        Ok(self.remove(Action::CompareAndDelete, &path))
    }

    /// Moves the clock to `clock`, unless it is ahead of it, and removes what has expired by then: first what ended
    /// first, and of nodes with one end the one whose path is smaller.
    pub fn advance(&mut self, clock: i64) {
        self.clock = self.clock.max(clock);
        while let Some((end, path)) = self.expiries.first()
            && *end <= self.clock
        {
            let path = Path::from(&**path);
            self.remove(Action::Expire, &path);
        }
    }

    fn refuse(&self, code: ErrorCode, cause: &[u8]) -> Error {
        Error {
            code,
            cause: Cause::Text(cause.to_vec()),
            index: self.index,
        }
    }

    /// The cleaned path of a node that may be changed. The root may not.
    fn writable(&self, path: &[u8]) -> Result<Path, Error> {
        match &*path::clean(path) {
            b"/" => Err(self.refuse(ErrorCode::RootIsReadOnly, b"/")),
            path => Ok(path.into()),
        }
    }

    /// The node at a path that is not the root.
    fn find(&self, path: &[u8]) -> Result<&Node, Error> {
        let mut children = &self.root;
        let mut end = 0;
        loop {
            let name = path::name_after(path, end);
            end += 1 + name.len();
            let Some(node) = children.get(name) else {
                return Err(self.refuse(ErrorCode::KeyNotFound, &path[..end]));
            };
            match &node.content {
                _ if end == path.len() => return Ok(node),
                Content::Directory(below) => children = below,
                Content::File(_) => return Err(self.refuse(ErrorCode::NotADirectory, &path[..end])),
            }
        }
    }

    /// The node at a path that exists, to change it.
    fn find_mut(&mut self, path: &[u8]) -> Option<&mut Node> {
        let (parent, name) = path::split(path);
        let copied = &mut self.readers.retired;
        directory(&mut self.root, parent, copied)?.get_mut(name, copied)
    }

    /// Fails unless a file is at `path` and `condition` holds.
    fn check(&self, path: &[u8], condition: &Condition) -> Result<(), Error> {
        let node = self.find(path)?;
        let Content::File(value) = &node.content else {
            return Err(self.refuse(ErrorCode::NotAFile, path));
        };
        let mut differences = Vec::new();
        if let Some(wanted) = condition.value.as_ref().filter(|wanted| *wanted != value) {
            differences.push((wanted.clone(), value.clone()));
        }
        if let Some(wanted) = condition.index.filter(|wanted| *wanted != node.modified) {
            let decimal = |index: u64| Value::from(index.to_string().as_bytes());
            differences.push((decimal(wanted), decimal(node.modified)));
        }
        if differences.is_empty() {
            return Ok(());
        }
        Err(Error {
            code: ErrorCode::CompareFailed,
            cause: Cause::Comparison(differences),
            index: self.index,
        })
    }

    /// Creates the node at `path`, where nothing is, and the missing directories above it.
    fn insert(&mut self, action: Action, path: &Path, write: Write) -> Arc<Event> {
        let index = self.index + 1;
        let end = write.ttl.map(|ttl| self.expiry_of(ttl));
        let node = Node::new(write.value, index, end);
        let view = NodeView::of(path, &node, self.clock);
        self.insert_at(path, node, index);
        self.expires_at(path, None, end);
        self.write(action, view, None, false)
    }

    /// Puts the node at `path`. Missing directories above get the index `created_index`.
    fn insert_at(&mut self, path: &[u8], node: Node, created_index: u64) {
        let (parent, name) = path::split(path);
        let mut children = &mut self.root;
        let copied = &mut self.readers.retired;
        let mut end = 0;
        for name in path::names(parent) {
            end += 1 + name.len();
            if children.get(name).is_none() {
                children.insert(name, Node::new(None, created_index, None), copied);
                self.bytes += footprint::cost(end, 0);
                self.tallies.add(&path[..end], 0);
                self.touched.push(path[..end].into());
            }
            let Some(Content::Directory(below)) = children.get_mut(name, copied).map(|node| &mut node.content) else {
                unreachable!("the caller has looked for files on the way");
            };
            children = below;
        }
        self.tallies.add(path, node.value_len());
        self.bytes += footprint::of_node(path.len(), &node);
        children.insert(name, node, copied);
    }

    /// Changes the node at `path`, which exists. A directory keeps its index and has no value.
    fn replace(
        &mut self,
        action: Action,
        path: &Path,
        value: Value,
        ttl: Option<u64>,
        refresh: bool,
    ) -> Result<Arc<Event>, Error> {
        let before = NodeView::of(path, self.find(path)?, self.clock);
        let index = self.index + 1;
        let clock = self.clock;
        let end = ttl.map(|ttl| self.expiry_of(ttl));
        let Some(node) = self.find_mut(path) else {
            return Err(self.refuse(ErrorCode::KeyNotFound, path));
        };
        if let Content::File(now) = &mut node.content {
            node.modified = index;
            if !refresh {
                *now = value;
            }
        }
        let end_before = std::mem::replace(&mut node.end, end);
        let mut view = NodeView::of(path, node, clock);
        self.expires_at(path, end_before, end);
        if !view.is_dir {
            return Ok(self.write(action, view, Some(before), refresh));
        }
        view.modified = index;
        self.touched.push(path.clone());
        Ok(self.record(action, view, Some(before), refresh))
    }

    /// Removes the node at `path`, which exists, with everything below it.
    fn remove(&mut self, action: Action, path: &Path) -> Arc<Event> {
        let (parent, name) = path::split(path);
        let copied = &mut self.readers.retired;
        let children = directory(&mut self.root, parent, copied);
        let node = children.and_then(|children| children.remove(name, copied));
        let node = node.expect("the caller has found the node");
        let before = NodeView::of(path, &node, self.clock);
        let mut removed = Vec::with_capacity(1);
        self.forget(path, &node, &mut removed);
        let after = NodeView {
            value: None,
            remaining_ttl: None,
            modified: self.index + 1,
            ..before.clone()
        };
        let event = self.record(action, after, Some(before), false);
        if let Some(change) = self.changes.last_mut() {
            change.removed = removed;
        }
        event
    }

    /// Drops the expiries of a removed node and of those below it, and records their paths.
    fn forget(&mut self, path: &Path, node: &Node, removed: &mut Vec<Path>) {
        if let Content::Directory(children) = &node.content {
            for (name, child) in children.iter() {
                self.forget(&[&**path, b"/", name].concat().into(), child, removed);
            }
        }
        self.release(node.modified, footprint::of_node(path.len(), node));
        self.tallies.remove(path, node.value_len());
        self.expires_at(path, node.end, None);
        self.touched.push(path.clone());
        removed.push(path.clone());
    }

    /// Accounts for a node that is replaced or removed.
    fn release(&mut self, modified: u64, bytes: usize) {
        self.bytes -= bytes;
        self.readers.retire(modified, bytes);
    }

    fn expires_at(&mut self, path: &[u8], before: Option<i64>, now: Option<i64>) {
        if let Some(end) = before {
            self.expiries.remove(&(end, path.into()));
        }
        if let Some(end) = now {
            self.expiries.insert((end, path.into()));
        }
    }

    fn expiry_of(&self, ttl: u64) -> i64 {
        let millis = i64::try_from(ttl).unwrap_or(i64::MAX).saturating_mul(1000);
        self.clock.saturating_add(millis)
    }

    /// Ends a write after which the node is stored as `node` shows it.
    fn write(&mut self, action: Action, node: NodeView, before: Option<NodeView>, is_refresh: bool) -> Arc<Event> {
        if let Some(before) = &before {
            let value_len = |view: &NodeView| view.value.as_deref().map_or(0, <[u8]>::len);
            let cost = |view: &NodeView| footprint::cost(view.path.len(), value_len(view));
            self.tallies.add(&node.path, value_len(&node));
            self.tallies.remove(&before.path, value_len(before));
            self.bytes += cost(&node);
            self.release(before.modified, cost(before));
        }
        let event = self.record(action, node, before, is_refresh);
        self.written.push(event.clone());
        event
    }

    /// Ends a write: takes the next index and keeps the event.
    fn record(&mut self, action: Action, node: NodeView, before: Option<NodeView>, is_refresh: bool) -> Arc<Event> {
        self.index += 1;
        self.readers.cancel_slow();
        let event = Arc::new(Event {
            action,
            index: self.index,
            node,
            before,
            is_refresh,
        });
        self.keep(event.clone());
        self.changes.push(Change {
            event: event.clone(),
            removed: Vec::new(),
        });
        event
    }
}

/// The directory at a path, to change it. See [`Children`] for `copied`.
fn directory<'t>(root: &'t mut Children, path: &[u8], copied: &mut usize) -> Option<&'t mut Children> {
    path::names(path).try_fold(root, |children, name| {
        match &mut children.get_mut(name, copied)?.content {
            Content::Directory(below) => Some(below),
            Content::File(_) => None,
        }
    })
}
