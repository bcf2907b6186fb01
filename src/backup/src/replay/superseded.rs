//! Finds rows that a compaction would remove, in bounded memory.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use quorate_types::proto::quorate::Row;

/// About 17 MiB. The rows of further keys stay until the new member compacts them.
const KEYS_MAX: usize = 450_000;

pub struct Superseded {
    compacted: i64,
    /// Two of 64 bits, because a collision would drop a key.
    hashers: [RandomState; 2],
    /// The last row of each key up to `compacted`.
    last: HashMap<[u64; 2], (i64, u32)>,
}

impl Superseded {
    pub fn new(compacted: i64) -> Self {
        Self {
            compacted,
            hashers: Default::default(),
            last: HashMap::new(),
        }
    }

    fn hash(&self, row: &Row) -> [u64; 2] {
        self.hashers.each_ref().map(|hasher| hasher.hash_one(&row.key[..]))
    }

    /// Takes the rows in ascending order.
    pub fn note(&mut self, row: &Row) {
        let hash = self.hash(row);
        if row.revision <= self.compacted && (self.last.len() < KEYS_MAX || self.last.contains_key(&hash)) {
            self.last.insert(hash, (row.revision, row.sub));
        }
    }

    pub fn contains(&self, row: &Row) -> bool {
        // A watch may begin at the compacted revision.
        let is_candidate = row.revision < self.compacted && !self.last.is_empty();
        is_candidate
            && self
                .last
                .get(&self.hash(row))
                .is_some_and(|last| *last != (row.revision, row.sub) || row.version == 0)
    }
}
