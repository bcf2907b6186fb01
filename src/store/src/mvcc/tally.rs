//! What the keys below a prefix take, and how a write would change that. Quotas are checked against these figures.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_types::KeyRange;
use quorate_types::proto::etcdserverpb::{DeleteRangeRequest, PutRequest};

use super::index::{Index, Resume};
use super::version::Version;

/// Roughly what a version takes beside its key and value, both in the file and in the index.
pub const VERSION_BYTES: u64 = 64;

/// A key's second version takes this much, and later ones less on average.
const TOMBSTONE_MEMORY_BYTES: u64 = 80;

/// Roughly the memory that attaches a key to a lease, beside the key.
const ATTACHMENT_BYTES: u64 = 256;

/// `keys` and `bytes` are the same at all members. The others depend on how far a member has come with a compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub keys: u64,
    /// Of the live keys and values.
    pub bytes: u64,
    pub tombstones: Tombstones,
    /// The space that older versions and deletions take in the file.
    pub history_bytes: u64,
    pub memory_bytes: u64,
    /// The part of `memory_bytes` that older versions and deletions take.
    pub history_memory_bytes: u64,
}

/// The tombstones that the deletion of some live v3 keys would add.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tombstones {
    pub count: u64,
    pub key_bytes: u64,
}

impl Tombstones {
    pub(crate) fn of_key(key_len: usize) -> Self {
        Self {
            count: 1,
            key_bytes: key_len as u64,
        }
    }

    /// A page of the file may be half empty.
    pub fn file_bytes(self) -> u64 {
        self.count * VERSION_BYTES + 2 * self.key_bytes
    }

    pub fn memory_bytes(self) -> u64 {
        self.count * TOMBSTONE_MEMORY_BYTES
    }
}

impl std::ops::AddAssign for Tombstones {
    fn add_assign(&mut self, other: Self) {
        self.count += other.count;
        self.key_bytes += other.key_bytes;
    }
}

impl std::ops::SubAssign for Tombstones {
    fn sub_assign(&mut self, other: Self) {
        self.count -= other.count;
        self.key_bytes -= other.key_bytes;
    }
}

impl Tally {
    pub fn of_pair(key_len: usize, value_len: usize, lease: i64) -> Self {
        let tombstones = Tombstones::of_key(key_len);
        let key_len = key_len as u64;
        let attachment = if lease == 0 { 0 } else { ATTACHMENT_BYTES + key_len };
        Self {
            keys: 1,
            bytes: key_len + value_len as u64,
            tombstones,
            history_bytes: 0,
            memory_bytes: VERSION_BYTES + key_len + attachment,
            history_memory_bytes: 0,
        }
    }

    pub(super) fn of_history(key_len: usize, versions: u64, value_bytes: u64) -> Self {
        let key_len = key_len as u64;
        // A deleted key stays in the index, with at least two versions.
        let memory_bytes = versions * (VERSION_BYTES + key_len / 2);
        Self {
            keys: 0,
            bytes: 0,
            tombstones: Tombstones::default(),
            history_bytes: versions * (VERSION_BYTES + key_len) + value_bytes,
            memory_bytes,
            history_memory_bytes: memory_bytes,
        }
    }

    /// Counts a key's next version. `old` is the live version that it replaces.
    pub(super) fn add_version(&mut self, key_len: usize, old: Option<Version>, new: Option<Version>) {
        if let Some(old) = old {
            *self -= Self::of_version(key_len, old);
            *self += Self::of_history(key_len, 1, old.value_len.into());
        }
        *self += new.map_or(Self::of_history(key_len, 1, 0), |new| Self::of_version(key_len, new));
    }

    fn of_version(key_len: usize, version: Version) -> Self {
        Self::of_pair(key_len, version.value_len as usize, version.lease)
    }
}

impl std::ops::AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.tombstones += other.tombstones;
        self.bytes += other.bytes;
        self.history_bytes += other.history_bytes;
        self.memory_bytes += other.memory_bytes;
        self.history_memory_bytes += other.history_memory_bytes;
    }
}

impl std::ops::SubAssign for Tally {
    fn sub_assign(&mut self, other: Self) {
        self.keys -= other.keys;
        self.tombstones -= other.tombstones;
        self.bytes -= other.bytes;
        self.history_bytes -= other.history_bytes;
        self.memory_bytes -= other.memory_bytes;
        self.history_memory_bytes -= other.history_memory_bytes;
    }
}

/// The live keys that a command adds, and those that it replaces or deletes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delta {
    pub added: Tally,
    /// The count may stop once it is more than twice `added`, because no decision depends on the rest.
    pub freed: Tally,
}

impl Delta {
    pub fn shrinks(&self) -> bool {
        self.freed.bytes > self.added.bytes
    }

    pub fn halves(&self) -> bool {
        self.freed.bytes >= 2 * self.added.bytes
    }
}

/// An operation on the branch that a transaction takes.
#[derive(Clone, Copy, Debug)]
pub enum Write<'a> {
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
}

impl Index {
    /// What the writes would change below a prefix, in this order.
    pub fn delta(&self, prefix: &Bytes, writes: &[Write<'_>]) -> Delta {
        let mut puts = BTreeMap::<&[u8], &PutRequest>::new();
        let mut deletes = Vec::new();
        for write in writes {
            match write {
                Write::Put(put) if put.key.starts_with(prefix) => _ = puts.insert(&put.key, put),
                Write::Put(_) => {}
                Write::Delete(delete) => {
                    let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
                    puts.retain(|key, _| !range.contains(key));
                    deletes.push(range);
                }
            }
        }
        let mut delta = Delta::default();
        for (key, put) in &puts {
            let old = self.newest(key);
            let kept = old.filter(|_| put.ignore_value);
            let value_len = kept.map_or(put.value.len(), |old| old.value_len as usize);
            delta.added += Tally::of_pair(key.len(), value_len, put.lease);
            delta.freed += old.map(|old| Tally::of_version(key.len(), old)).unwrap_or_default();
        }

        let is_enough =
            |delta: &Delta| delta.freed.bytes > 2 * delta.added.bytes && delta.freed.keys >= delta.added.keys;
        deletes.sort_by(|left, right| left.start.cmp(&right.start));
        // Ranges may overlap, so only keys after this one count.
        let mut counted = Vec::new();
        for mut range in deletes {
            if !range.is_single() && range.start < *prefix {
                range.start = prefix.clone();
            }
            if range.is_empty() || is_enough(&delta) {
                continue;
            }
            self.scan(&range, &Resume::Start, i64::MAX, usize::MAX, |key, old| {
                let is_below = key.starts_with(prefix);
                if is_below && *key > *counted && !puts.contains_key(key) {
                    delta.freed += Tally::of_version(key.len(), old);
                    key.clone_into(&mut counted);
                }
                is_below && !is_enough(&delta)
            });
        }
        delta
    }
}
