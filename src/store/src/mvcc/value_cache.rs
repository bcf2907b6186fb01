//! A cache of recently written or read values with a fixed budget. A version never changes, so a cached value is always
//! right and needs no invalidation.
//!
//! The cache begins small, and grows with each value that had to be read from the file. So a member whose clients only
//! write, such as most followers, does not keep values that are never read.
//!
//! Eviction uses the clock algorithm: first in, first out, but a value that was read since its last turn gets another
//! one. A read only sets a flag, so readers share the lock. Superseded values may use only an eighth of the cache,
//! because `prev_kv` in responses and events needs them within moments after the change or not at all.
//!
//! The crate `quick_cache` keeps more of the hot values during scans (78 % instead of 69 % hits), but each of its reads
//! takes a fifth longer, and it would need a second cache for superseded values.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_room::Ceiling;

use crate::backend::RowId;

const SHARDS: usize = 16;
/// Memory of an entry beside its bytes: a map slot, a queue slot and a share of the allocation.
const OVERHEAD: usize = 112;
/// The cache begins with an eighth of its budget, but at most with this.
const INITIAL_BYTES_MAX: usize = 512 << 10;

/// Superseded values get their eighth of this much even before the cache has grown to it.
const SUPERSEDED_BUDGET_MAX: usize = 16 << 20;

pub struct ValueCache {
    shards: Vec<RwLock<Shard>>,
    shard_bytes_max: Ceiling,
}

#[derive(Default)]
struct Shard {
    entries: HashMap<RowId, Entry, BuildHasherDefault<IdHasher>>,
    queue: VecDeque<RowId>,
    bytes: usize,
    /// What the shard may hold now.
    limit: usize,
    /// In the order in which they were superseded.
    superseded: VecDeque<RowId>,
    superseded_bytes: usize,
}

struct Entry {
    value: Bytes,
    /// Bytes that the value keeps allocated. The value may share its allocation with its key.
    cost: usize,
    used: AtomicBool,
    superseded: bool,
}

/// A fast, weak hash. It is safe here, because the store assigns the ids in sequence and a client can't choose them to
/// collide.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u32(&mut self, number: u32) {
        self.write_u64(u64::from(number));
    }

    fn write_i64(&mut self, number: i64) {
        self.write_u64(number as u64);
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(26);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl ValueCache {
    pub fn new(bytes_max: usize) -> Self {
        let shard_bytes_max = Ceiling::new(bytes_max / SHARDS);
        let shard = || Shard {
            limit: (bytes_max / 8).min(INITIAL_BYTES_MAX) / SHARDS,
            ..Shard::default()
        };
        Self {
            shards: (0..SHARDS).map(|_| RwLock::new(shard())).collect(),
            shard_bytes_max,
        }
    }

    /// A smaller budget evicts values at once.
    pub fn resize(&self, bytes_max: usize) {
        self.shard_bytes_max.set(bytes_max / SHARDS);
        for shard in &self.shards {
            let mut shard = shard.write();
            shard.limit = shard.limit.min(bytes_max / SHARDS);
            while shard.bytes > shard.limit {
                shard.evict();
            }
            shard.entries.shrink_to_fit();
            shard.queue.shrink_to_fit();
        }
    }

    fn shard(&self, id: RowId) -> &RwLock<Shard> {
        &self.shards[(id.main as usize ^ id.sub as usize) % SHARDS]
    }

    pub fn get(&self, id: RowId) -> Option<Bytes> {
        let shard = self.shard(id).read();
        let entry = shard.entries.get(&id)?;
        entry.used.store(true, Ordering::Relaxed);
        Some(entry.value.clone())
    }

    /// `shared_bytes` is the size of the rest of the value's allocation.
    pub fn insert(&self, id: RowId, value: Bytes, shared_bytes: usize) {
        let cost = value.len() + shared_bytes + OVERHEAD;
        let mut shard = self.shard(id).write();
        // It would evict the whole shard.
        if cost > shard.limit.min(self.shard_bytes_max.get() / 4 * 3) {
            return;
        }
        shard.bytes += cost;
        let entry = Entry {
            value,
            cost,
            used: AtomicBool::new(false),
            superseded: false,
        };
        match shard.entries.insert(id, entry) {
            Some(before) => shard.forget(&before),
            None => shard.queue.push_back(id),
        }
        while shard.bytes > shard.limit {
            shard.evict();
        }
    }

    /// Records that a value of `len` bytes was read from the file. Returns whether it would fit without an eviction.
    pub fn missed(&self, id: RowId, len: usize) -> bool {
        let cost = len + OVERHEAD;
        let shard = self.shard(id).read();
        if shard.limit == self.shard_bytes_max.get() {
            return shard.bytes + cost <= shard.limit;
        }
        drop(shard);
        let mut shard = self.shard(id).write();
        shard.limit = (shard.limit + 2 * cost).min(self.shard_bytes_max.get());
        shard.bytes + cost <= shard.limit
    }

    /// Records that a value was read from the file, and keeps it if that evicts nothing.
    pub fn offer(&self, id: RowId, value: &Bytes) {
        if self.missed(id, value.len()) {
            self.insert(id, value.clone(), 0);
        }
    }

    /// Marks a version as overwritten or deleted.
    pub fn supersede(&self, id: RowId) {
        let mut guard = self.shard(id).write();
        let shard = &mut *guard;
        let Some(entry) = shard.entries.get_mut(&id).filter(|entry| !entry.superseded) else {
            return;
        };
        entry.superseded = true;
        shard.superseded_bytes += entry.cost;
        shard.superseded.push_back(id);
        let superseded_max = self.shard_bytes_max.get().min(SUPERSEDED_BUDGET_MAX / SHARDS) / 8;
        while shard.superseded_bytes > superseded_max.max(shard.limit / 8) {
            let Some(id) = shard.superseded.pop_front() else { break };
            shard.remove(id);
        }
        shard.prune_queues();
    }

    pub fn remove(&self, id: RowId) {
        let mut shard = self.shard(id).write();
        shard.remove(id);
        shard.prune_queues();
    }

    pub fn bytes(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().bytes).sum()
    }
}

impl Shard {
    fn evict(&mut self) {
        let Some(id) = self.queue.pop_front() else {
            self.bytes = 0;
            return;
        };
        let Some(entry) = self.entries.get_mut(&id) else { return };
        if std::mem::take(entry.used.get_mut()) {
            self.queue.push_back(id);
        } else {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: RowId) {
        if let Some(entry) = self.entries.remove(&id) {
            self.forget(&entry);
        }
    }

    /// Subtracts the cost of an entry that was removed from the map.
    fn forget(&mut self, entry: &Entry) {
        self.bytes -= entry.cost;
        if entry.superseded {
            self.superseded_bytes -= entry.cost;
        }
    }

    /// Removed entries leave their ids in the queues. This drops those ids once they are the majority.
    fn prune_queues(&mut self) {
        let Self {
            entries,
            queue,
            superseded,
            ..
        } = self;
        for ids in [queue, superseded] {
            if ids.len() > 2 * entries.len() + 64 {
                ids.retain(|id| entries.contains_key(id));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(main: i64) -> RowId {
        RowId { main, sub: 0 }
    }

    fn grown(bytes_max: usize) -> ValueCache {
        let values = ValueCache::new(bytes_max);
        for main in 0..SHARDS as i64 {
            values.missed(id(main), bytes_max);
        }
        values
    }

    #[test]
    fn only_misses_make_it_grow() {
        let values = ValueCache::new(1 << 20);
        let write = |main| values.insert(id(main), Bytes::from(vec![0; 100]), 0);
        (0..10_000).for_each(write);
        assert!(values.bytes() <= (1 << 20) / 8, "{}", values.bytes());
        (0..10_000).filter(|main| values.missed(id(*main), 100)).for_each(write);
        assert!((1_000_000..=1 << 20).contains(&values.bytes()), "{}", values.bytes());
        assert!(!values.missed(id(0), 1_000));
    }

    #[test]
    fn it_shrinks_and_grows_with_its_budget() {
        let values = grown(1 << 20);
        let read = || {
            for main in 0..20_000 {
                values.missed(id(main), 100);
                values.insert(id(main), Bytes::from(vec![0; 100]), 0);
            }
        };
        read();
        values.resize(1 << 16);
        assert!(values.bytes() <= 1 << 16);
        read();
        assert!(values.bytes() <= 1 << 16);
        values.resize(2 << 20);
        read();
        assert!(values.bytes() > 1 << 20);
    }

    #[test]
    fn the_budget_holds_and_what_is_read_stays() {
        let values = grown(16 * 4096);
        values.insert(id(1), Bytes::from_static(b"hot"), 0);
        for main in 2..10_000 {
            values.insert(id(main), Bytes::from(vec![0; 100]), 0);
            assert_eq!(values.get(id(1)).as_deref(), Some(&b"hot"[..]), "after {main}");
        }
        assert!(values.bytes() <= 16 * 4096);
        assert!(values.get(id(9_999)).is_some());
        assert!(values.get(id(2)).is_none());
    }

    /// The old values of a key that is written all the time don't fill the cache, and the one just replaced is still
    /// there.
    #[test]
    fn superseded_ones_stay_for_a_while() {
        let values = grown(16 * 4096);
        values.insert(id(0), Bytes::from_static(b"cold"), 0);
        for main in 1..10_000 {
            values.insert(id(main), Bytes::from(vec![0; 100]), 0);
            values.supersede(id(main - 1));
            if main > 1 {
                assert!(values.get(id(main - 1)).is_some(), "replaced at {main}");
                assert!(values.get(id(main)).is_some());
            }
        }
        assert!(values.bytes() <= 16 * 4096 / 8 + 2 * 212, "{}", values.bytes());
        assert!(values.shards.iter().all(|shard| shard.read().queue.len() <= 80));
        (0..10_000).for_each(|main| values.remove(id(main)));
        assert_eq!(values.bytes(), 0);
        assert!(values.shards.iter().all(|shard| shard.read().superseded_bytes == 0));
        assert!(values.shards.iter().all(|shard| shard.read().superseded.len() <= 64));
    }

    #[test]
    fn removed_ones_leave_no_trace() {
        let values = ValueCache::new(1 << 20);
        for main in 0..10_000 {
            values.insert(id(main), Bytes::from_static(b"value"), 0);
            values.remove(id(main));
        }
        assert_eq!(values.bytes(), 0);
        assert!(values.shards.iter().all(|shard| shard.read().queue.len() <= 64));
    }
}
