//! Changes as watchers get them.

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::Revision;

use crate::apply::Operations;
use crate::tables::v2::event::Change;

/// One change of one key. The order of events within a revision is the order of their sub-revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub kind: EventKind,
    pub key: Bytes,
    /// `mod_revision` of the key's pair before the transaction, even if the transaction has written the key several
    /// times; `None` if the key was created. The pair itself is read on demand, because few watchers request it.
    pub prev: Option<Revision>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    Put {
        create_revision: Revision,
        version: i64,
        lease: i64,
        value: Bytes,
    },
    Delete,
}

/// All changes of one transaction. Each watcher gets them in one response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventBatch {
    /// `mod_revision` of every event in it.
    pub revision: Revision,
    pub events: Vec<Event>,
}

/// A lease that was revoked, or has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseEnd {
    pub id: i64,
    pub is_expiry: bool,
    /// The revision that has deleted its keys; `None` if it had none.
    pub revision: Option<Revision>,
}

/// Receives changes as soon as readers can see them. The applying thread calls it in revision order, so an
/// implementation must hand the changes on and return.
pub trait EventSink: Send {
    fn publish(&self, batches: Vec<Arc<EventBatch>>);
    /// Receives the counts of an entry's operations, including those that changed nothing.
    fn executed(&self, _operations: Operations) {}
    /// Receives the leases that an entry has ended, with all batches of that entry.
    fn leases_ended(&self, _leases: &[LeaseEnd], _batches: &[Arc<EventBatch>]) {}
    /// Receives changes of the keys of the v2 API.
    fn publish_v2(&self, _changes: Vec<Change>) {}
    /// Users may have lost permissions. Called before readers can see anything that was written since. From now on only
    /// watchers that may still read a key may get its events.
    fn auth_changed(&self) {}
    /// A snapshot has replaced the store, and readers see the new one. Events published before are void, and no event
    /// is published for the revisions that the snapshot skipped. Watchers must read history instead.
    fn replaced(&self);
    /// Keys of the v2 API have changed without published changes. Waiting clients must read history instead.
    fn replaced_v2(&self) {}
    /// A snapshot has replaced the file, but only a new process has the memory to load it.
    fn needs_restart(&self) {}
}

/// Drops the events, for a store without watchers.
impl EventSink for () {
    fn publish(&self, _batches: Vec<Arc<EventBatch>>) {}
    fn replaced(&self) {}
}
