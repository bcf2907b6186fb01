//! What a store would take of the disk and the memory if it were restored from some rows.

use super::SystemTables;
use crate::backend::{MetaRow, Row, SizeForecast, tombstones_cost};
use crate::mvcc::index_builder::IndexBuilder;
use crate::mvcc::tally::Tombstones;
use crate::state::load::attached_bytes;
use crate::tables::leases::LEASE_BYTES;
use crate::tables::leases::attachments::attachment_bytes;
use crate::tables::v2::Tree;

/// The most that a version takes in the index beside its key: a record in a leaf with room to spare, and its history.
const VERSION_BYTES_MAX: usize = 200;
/// The name and the content of a lease's record.
const LEASE_RECORD_LENS: (usize, usize) = (8, 16);
/// Users and roles take about this many times their stored size in memory.
const AUTH_MEMORY_FACTOR: usize = 16;

/// In bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// What the backend quota counts.
    pub in_use: u64,
    /// See [`Store::room_for_tombstones`](super::Store::room_for_tombstones).
    pub tombstones: u64,
    /// See [`crate::Footprint::total`].
    pub state: u64,
    pub v2_keys: u64,
}

/// Takes all versions of all keys, in the order of their revisions.
pub struct Forecast {
    size: SizeForecast,
    index: IndexForecast,
    rows: u64,
    /// One for each put, which is an upper bound. Only the index knows which keys are live.
    tombstones_max: Tombstones,
}

enum IndexForecast {
    AtMost(usize),
    /// The index itself, while it takes less than the limit.
    Exact(Box<IndexBuilder>, usize),
    /// These first rows have filled the limit. The others are assumed to be alike.
    Exceeded {
        bytes: usize,
        rows: u64,
    },
}

impl Forecast {
    /// An upper bound, which costs next to nothing.
    pub fn at_most() -> Self {
        Self::with(IndexForecast::AtMost(0))
    }

    /// Compresses each value, and builds the index in at most `memory_bytes`.
    pub fn exact(memory_bytes: usize) -> Self {
        let index = IndexBuilder::incremental(memory_bytes);
        Self::with(IndexForecast::Exact(Box::new(index), memory_bytes))
    }

    fn with(index: IndexForecast) -> Self {
        Self {
            size: SizeForecast::default(),
            index,
            rows: 0,
            tombstones_max: Tombstones::default(),
        }
    }

    pub fn add(&mut self, row: &Row) {
        self.rows += 1;
        if !row.tombstone {
            self.tombstones_max += Tombstones::of_key(row.key.len());
        }
        match &mut self.index {
            IndexForecast::AtMost(bytes) => {
                let attached = if row.lease == 0 { 0 } else { attachment_bytes(&row.key) };
                *bytes += 2 * row.key.len() + VERSION_BYTES_MAX + attached;
                return self.size.add_row_at_most(row);
            }
            IndexForecast::Exact(index, bytes_max) => {
                index.add(&MetaRow {
                    id: row.id,
                    key: &row.key,
                    create: row.create,
                    version: row.version,
                    lease: row.lease,
                    value_len: row.value.len() as u64,
                    tombstone: row.tombstone,
                });
                let bytes = index.heap_bytes();
                if bytes > *bytes_max {
                    let rows = self.rows;
                    self.index = IndexForecast::Exceeded { bytes, rows };
                }
            }
            IndexForecast::Exceeded { .. } => {}
        }
        self.size.add_row(row);
    }

    /// Of `tables`, only the leases and the users count.
    pub fn finish(mut self, tables: &SystemTables, v2: Option<&Tree>) -> Needs {
        let mut tombstones = self.tombstones_max;
        let mut state = match self.index {
            IndexForecast::AtMost(bytes) => bytes,
            IndexForecast::Exact(index, _) => {
                let index = index.finish();
                tombstones = index.all_tombstones();
                index.heap_bytes() + attached_bytes(&index)
            }
            IndexForecast::Exceeded { bytes, rows } => (bytes as f64 * self.rows as f64 / rows as f64) as usize,
        };
        for _ in &tables.leases {
            self.size.add_record(LEASE_RECORD_LENS.0, LEASE_RECORD_LENS.1);
            state += LEASE_BYTES;
        }
        for (bucket, name, value) in &tables.auth {
            self.size.add_record(bucket.len() + 1 + name.len(), value.len());
            state += AUTH_MEMORY_FACTOR * (name.len() + value.len());
        }
        let v2_keys = v2.map_or(0, Tree::bytes) as u64;
        Needs {
            in_use: self.size.in_use_bytes() + v2_keys,
            tombstones: tombstones_cost(tombstones.count, tombstones.key_bytes),
            state: state as u64 + v2_keys,
            v2_keys,
        }
    }
}
