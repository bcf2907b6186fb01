//! The memory of the state. The writer publishes it after each entry, so that each request can read it without a lock.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use crate::mvcc::index::Index;
use crate::mvcc::tally::Tombstones;
use crate::tables::Tables;
use crate::tables::v2::Tree;

/// Estimates in bytes. They may differ between members, so they never decide what an entry does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// All revisions of the v3 keys, without their values.
    pub index: usize,
    pub leases: usize,
    /// Users and roles of both APIs.
    pub auth: usize,
    pub v2_keys: usize,
    /// Has a limit of its own, and is not part of the total.
    pub v2_history: usize,
}

impl Footprint {
    /// The memory that only the refusal of writes can limit.
    pub fn total(&self) -> usize {
        self.index + self.leases + self.auth + self.v2_keys
    }
}

#[derive(Debug, Default)]
pub(crate) struct Gauges {
    index: AtomicUsize,
    leases: AtomicUsize,
    auth: AtomicUsize,
    v2_keys: AtomicUsize,
    v2_history: AtomicUsize,
    /// The size of the v2 history in the file.
    v2_history_stored: AtomicUsize,
    /// See [`Index::tombstones`].
    tombstones: AtomicU64,
    tombstone_key_bytes: AtomicU64,
}

impl Gauges {
    pub fn of(index: &Index, tables: &Tables, v2: &Tree) -> Self {
        let gauges = Self::default();
        gauges.set_index(index);
        gauges.set_tables(tables);
        gauges.set_v2(v2);
        gauges
    }

    pub fn get(&self) -> Footprint {
        Footprint {
            index: self.index.load(Relaxed),
            leases: self.leases.load(Relaxed),
            auth: self.auth.load(Relaxed),
            v2_keys: self.v2_keys.load(Relaxed),
            v2_history: self.v2_history.load(Relaxed),
        }
    }

    pub fn v2_history_stored(&self) -> usize {
        self.v2_history_stored.load(Relaxed)
    }

    pub fn tombstones(&self) -> Tombstones {
        Tombstones {
            count: self.tombstones.load(Relaxed),
            key_bytes: self.tombstone_key_bytes.load(Relaxed),
        }
    }

    pub fn set_index(&self, index: &Index) {
        self.index.store(index.heap_bytes(), Relaxed);
        self.tombstones.store(index.tombstones().count, Relaxed);
        self.tombstone_key_bytes.store(index.tombstones().key_bytes, Relaxed);
    }

    pub fn set_tables(&self, tables: &Tables) {
        self.leases.store(tables.leases.bytes(), Relaxed);
        self.auth.store(tables.auth_bytes, Relaxed);
    }

    pub fn set_v2(&self, tree: &Tree) {
        self.v2_keys.store(tree.bytes(), Relaxed);
        self.v2_history.store(tree.history().bytes(), Relaxed);
        self.v2_history_stored.store(tree.history().stored_bytes(), Relaxed);
    }
}
