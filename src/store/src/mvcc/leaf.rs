//! One page of the index: neighbouring keys and their records, packed.
//!
//! All keys are in one buffer, so a key costs its bytes and five more. Buffers grow in small exact steps, because with
//! a hundred thousand leaves, doubling would waste more memory than the records use.

use super::version::{Record, Version};
use crate::backend::RowId;

/// Limits of a leaf. They also limit how much an insert has to move.
pub(super) const RECORDS_MAX: usize = 64;
const KEY_BYTES_MAX: usize = 16 << 10;
const RECORDS_STEP: usize = 8;
const KEY_BYTES_STEP: usize = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct Leaf {
    keys: Vec<u8>,
    /// The end offset of each key in `keys`.
    ends: Vec<u32>,
    /// One byte of each key's hash. To find a key takes one cache line of these; a binary search would touch six.
    tags: Vec<u8>,
    records: Vec<Record>,
    /// The keys that exist at the newest revision.
    live: usize,
    /// The revision of the last change of any key here.
    changed_at: i64,
}

impl Leaf {
    pub fn len(&self) -> usize {
        self.records.len()
    }

    pub fn key(&self, at: usize) -> &[u8] {
        &self.keys[self.start(at)..self.ends[at] as usize]
    }

    fn start(&self, at: usize) -> usize {
        at.checked_sub(1).map_or(0, |before| self.ends[before] as usize)
    }

    pub fn record(&self, at: usize) -> &Record {
        &self.records[at]
    }

    /// Adds a version to a key. Returns by how many bytes its record has grown.
    pub fn push(&mut self, at: usize, version: Version) -> usize {
        self.live -= usize::from(!self.records[at].newest().is_tombstone());
        self.note(version);
        self.records[at].push(version)
    }

    fn note(&mut self, newest: Version) {
        self.live += usize::from(!newest.is_tombstone());
        self.changed_at = self.changed_at.max(newest.main);
    }

    fn count_live(&mut self) {
        let live = self.records.iter().filter(|record| !record.newest().is_tombstone());
        self.live = live.count();
    }

    /// How many keys existed when the row `last` was written, if the leaf has not changed since.
    pub fn live_upto(&self, last: RowId) -> Option<usize> {
        (RowId::last_of(self.changed_at) <= last).then_some(self.live)
    }

    /// The position of exactly this key.
    pub fn find(&self, key: &[u8]) -> Option<usize> {
        let wanted = tag(key);
        let candidates = self.tags.iter().enumerate().filter(|(_, tag)| **tag == wanted);
        candidates.map(|(at, _)| at).find(|at| self.key(*at) == key)
    }

    pub fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = (low + high) / 2;
            match self.key(middle).cmp(key) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Ok(middle),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// The position of the first key that is not below `key`.
    pub fn lower_bound(&self, key: &[u8]) -> usize {
        self.search(key).unwrap_or_else(|at| at)
    }

    pub fn insert(&mut self, at: usize, key: &[u8], record: Record) {
        if self.records.len() == self.records.capacity() {
            self.records.reserve_exact(RECORDS_STEP);
            self.ends.reserve_exact(RECORDS_STEP);
            self.tags.reserve_exact(RECORDS_STEP);
        }
        if self.keys.capacity() - self.keys.len() < key.len() {
            self.keys.reserve_exact(key.len().max(KEY_BYTES_STEP));
        }
        let start = self.start(at);
        let tail = self.keys.len();
        self.keys.extend_from_slice(key);
        if start < tail {
            self.keys[start..].rotate_right(key.len());
        }
        self.tags.insert(at, tag(key));
        self.ends.insert(at, start as u32);
        for end in &mut self.ends[at..] {
            *end += key.len() as u32;
        }
        self.note(record.newest());
        self.records.insert(at, record);
    }

    /// If the leaf is over its limits, splits off its upper part as a new leaf. `at` is the position of the last
    /// insert. If that is the end, only the new key moves, so that keys inserted in ascending order leave full leaves
    /// behind.
    pub fn split(&mut self, at: usize) -> Option<Leaf> {
        let over = self.len() > RECORDS_MAX || (self.keys.len() > KEY_BYTES_MAX && self.len() > 1);
        if !over {
            return None;
        }
        let from = if at + 1 == self.len() { at } else { self.len() / 2 };
        let start = self.start(from);
        let mut right = Leaf {
            keys: self.keys[start..].to_vec(),
            ends: self.ends[from..].iter().map(|end| end - start as u32).collect(),
            tags: self.tags[from..].to_vec(),
            records: self.records.drain(from..).collect(),
            live: 0,
            changed_at: self.changed_at,
        };
        right.count_live();
        self.live -= right.live;
        self.keys.truncate(start);
        self.ends.truncate(from);
        self.tags.truncate(from);
        self.shrink();
        Some(right)
    }

    /// Keeps only the keys for whose record `keep` returns true. It must not change their newest versions.
    pub fn retain(&mut self, mut keep: impl FnMut(&[u8], &mut Record) -> bool) {
        let mut start = 0;
        let mut keeps = Vec::with_capacity(self.len());
        for (record, end) in self.records.iter_mut().zip(&self.ends) {
            keeps.push(keep(&self.keys[start..*end as usize], record));
            start = *end as usize;
        }
        if keeps.iter().all(|keep| *keep) {
            return;
        }
        let mut kept = Leaf::default();
        for (at, record) in std::mem::take(&mut self.records).into_iter().enumerate() {
            if keeps[at] {
                kept.insert(kept.len(), self.key(at), record);
            }
        }
        *self = kept;
        self.shrink();
    }

    /// Appends the leaf that follows, if both together are at most half full.
    pub fn absorb(&mut self, next: &mut Leaf) -> bool {
        let small =
            self.len() + next.len() <= RECORDS_MAX / 2 && self.keys.len() + next.keys.len() <= KEY_BYTES_MAX / 2;
        if small {
            let base = self.keys.len() as u32;
            self.keys.extend_from_slice(&next.keys);
            self.ends.extend(next.ends.iter().map(|end| end + base));
            self.tags.append(&mut next.tags);
            self.records.append(&mut next.records);
            self.live += std::mem::take(&mut next.live);
            self.changed_at = self.changed_at.max(next.changed_at);
            self.shrink();
        }
        small
    }

    fn shrink(&mut self) {
        self.keys.shrink_to(self.keys.len().next_multiple_of(KEY_BYTES_STEP));
        self.ends.shrink_to(self.ends.len().next_multiple_of(RECORDS_STEP));
        self.tags.shrink_to(self.tags.len().next_multiple_of(RECORDS_STEP));
        self.records
            .shrink_to(self.records.len().next_multiple_of(RECORDS_STEP));
    }

    /// Bytes on the heap.
    pub fn heap_bytes(&self) -> usize {
        let records: usize = self.records.iter().map(Record::heap_bytes).sum();
        self.own_bytes() + records
    }

    /// Bytes on the heap, without the older versions of the keys.
    pub fn own_bytes(&self) -> usize {
        self.keys.capacity()
            + self.ends.capacity() * size_of::<u32>()
            + self.tags.capacity()
            + self.records.capacity() * size_of::<Record>()
    }
}

/// A weak hash is enough, because `find` compares all keys with an equal tag, 64 at most.
fn tag(key: &[u8]) -> u8 {
    let mix = |hash: u64, word: u64| (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    let (words, rest) = key.as_chunks::<8>();
    let mut hash = words
        .iter()
        .fold(key.len() as u64, |hash, word| mix(hash, u64::from_le_bytes(*word)));
    for byte in rest {
        hash = mix(hash, u64::from(*byte));
    }
    (hash >> 32) as u8
}
