//! Records what members apply. All members must apply the same events at each revision, and clients' responses are
//! checked against this record.

use crate::trace::Trace;
use crate::v2_keys::KeyLog;
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_kit::check::{self, Change, Keys, Kv, Previous, Truth, Violation};
use quorate_store::event::{Event, EventBatch, EventKind};
use quorate_store::tables::v2;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// Prefix of the keys whose operations are checked one by one.
pub const KEYS: &str = "k/";

pub struct Recorder {
    applied: Mutex<BTreeMap<i64, Applied>>,
    pub keys: KeyLog,
    trace: Arc<Trace>,
}

pub struct Applied {
    batch: Arc<EventBatch>,
    by: u64,
    first: Instant,
}

impl Applied {
    pub fn events(&self) -> &[Event] {
        &self.batch.events
    }
}

/// The key's value after the event, if it still exists.
pub fn left_by(event: &Event, revision: i64) -> Option<Kv> {
    match &event.kind {
        EventKind::Put {
            create_revision,
            version,
            lease: _,
            value,
        } => Some(Kv {
            value: value.clone(),
            create_revision: create_revision.0,
            mod_revision: revision,
            version: *version,
        }),
        EventKind::Delete => None,
    }
}

impl Recorder {
    pub fn new(trace: Arc<Trace>) -> Self {
        Self {
            applied: Mutex::default(),
            keys: KeyLog::default(),
            trace,
        }
    }

    pub fn applied(&self, member: u64, batches: &[Arc<EventBatch>]) {
        let mut applied = self.applied.lock();
        for batch in batches {
            let known = applied.entry(batch.revision.0).or_insert_with(|| Applied {
                batch: batch.clone(),
                by: member,
                first: Instant::now(),
            });
            if known.batch != *batch {
                self.trace.fail_in_one_history(format_args!(
                    "members {} and {member} apply different things as revision {}: {:?}, {:?}",
                    known.by, batch.revision.0, known.batch.events, batch.events
                ));
            }
        }
    }

    pub fn applied_v2(&self, member: u64, changes: &[v2::event::Change]) {
        self.keys.applied(member, changes, &self.trace);
    }

    /// When a member first applied a deletion of the key.
    pub fn deleted(&self, key: &[u8]) -> Option<Instant> {
        let applied = self.applied.lock();
        let deletes = |applied: &&Applied| {
            let mut events = applied.batch.events.iter();
            events.any(|event| event.key == key && event.kind == EventKind::Delete)
        };
        applied.values().find(deletes).map(|applied| applied.first)
    }

    /// Passes all applied events to `look`, by revision.
    pub fn with_all<T>(&self, look: impl FnOnce(&BTreeMap<i64, Applied>) -> T) -> T {
        look(&self.applied.lock())
    }

    pub fn newest(&self) -> i64 {
        self.applied.lock().keys().next_back().copied().unwrap_or(1)
    }

    /// The events of all checked keys. A revision that no member has applied is a lost change.
    pub fn truth(&self) -> Result<Truth, Violation> {
        let applied = self.applied.lock();
        let keys = Keys::prefix(KEYS);
        let mut events = Vec::new();
        let mut held: BTreeMap<Bytes, Kv> = BTreeMap::new();
        for (expected, (revision, applied)) in (2..).zip(applied.iter()) {
            if expected != *revision {
                return Err(Violation(format!(
                    "revision {expected} was never applied, {revision} was"
                )));
            }
            for event in applied.batch.events.iter().filter(|event| keys.contain(&event.key)) {
                let change = left_by(event, *revision).map_or(Change::Delete, Change::Put);
                let before = held.get(&event.key).cloned();
                match &change {
                    Change::Put(kv) => held.insert(event.key.clone(), kv.clone()),
                    Change::Delete => held.remove(&event.key),
                };
                events.push(check::Event {
                    revision: *revision,
                    key: event.key.clone(),
                    change,
                    previous: Previous::Was(before),
                });
            }
        }
        Truth::new(keys, events)
    }
}
