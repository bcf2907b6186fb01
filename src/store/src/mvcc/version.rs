//! The metadata of a version in the index, and the packed record of a key's versions.

use std::collections::VecDeque;

use crate::backend::{MetaRow, RowId};

/// The number of versions of one key from which a copy of them matters.
const LONG_HISTORY: usize = 100_000;

/// One version of a key, or the tombstone that ends a generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// Revision of the change, and its position within the transaction.
    pub main: i64,
    pub sub: u32,
    pub value_len: u32,
    /// Revision that created the generation; of no meaning for a tombstone.
    pub create: i64,
    /// Writes since the creation; 0 for a tombstone.
    pub version: i64,
    /// 0: none.
    pub lease: i64,
}

impl Version {
    pub fn tombstone(id: RowId) -> Self {
        Self {
            main: id.main,
            sub: id.sub,
            value_len: 0,
            create: 0,
            version: 0,
            lease: 0,
        }
    }

    /// The version that a stored row describes.
    pub fn of(row: &MetaRow<'_>) -> Self {
        if row.tombstone {
            return Self::tombstone(row.id);
        }
        Self {
            main: row.id.main,
            sub: row.id.sub,
            // Can't overflow, because a value arrives in a request of far less than 4 GiB.
            value_len: u32::try_from(row.value_len).unwrap_or(u32::MAX),
            create: row.create,
            version: row.version,
            lease: row.lease,
        }
    }

    pub fn row(&self) -> RowId {
        RowId {
            main: self.main,
            sub: self.sub,
        }
    }

    pub fn is_tombstone(&self) -> bool {
        self.version == 0
    }

    /// The bytes of key and value.
    pub fn pair_bytes(&self, key_len: usize) -> u64 {
        key_len as u64 + u64::from(self.value_len)
    }

    /// None if this is a tombstone.
    pub fn live(self) -> Option<Self> {
        (!self.is_tombstone()).then_some(self)
    }
}

/// The number and the bytes of live keys, and of the older versions and tombstones that a compaction would remove.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    pub keys: u64,
    pub bytes: u64,
    pub history_versions: u64,
    pub history_bytes: u64,
}

impl std::ops::AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.history_versions += other.history_versions;
        self.history_bytes += other.history_bytes;
    }
}

/// All versions of one key. The newest is stored inline. Most keys have no older version and no lease, so they need no
/// [`More`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub main: i64,
    create: i64,
    pub version: i64,
    pub more: Option<Box<More>>,
    sub: u32,
    value_len: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct More {
    /// The lease of the newest version.
    pub lease: i64,
    /// In ascending order. A deque, because compaction removes from the front, one slice at a time.
    pub older: VecDeque<Version>,
}

impl Record {
    pub fn new(newest: Version) -> Self {
        let Version {
            main,
            sub,
            value_len,
            create,
            version,
            lease,
        } = newest;
        let more = (lease != 0).then(|| {
            Box::new(More {
                lease,
                older: VecDeque::new(),
            })
        });
        Self {
            main,
            create,
            version,
            more,
            sub,
            value_len,
        }
    }

    pub fn newest(&self) -> Version {
        Version {
            main: self.main,
            sub: self.sub,
            value_len: self.value_len,
            create: self.create,
            version: self.version,
            lease: self.more.as_ref().map_or(0, |more| more.lease),
        }
    }

    /// The version or tombstone that was the newest when the row `last` was written.
    #[inline]
    pub fn upto(&self, last: RowId) -> Option<Version> {
        if self.main < last.main || self.main == last.main && self.sub <= last.sub {
            return Some(self.newest());
        }
        let older = &self.more.as_ref()?.older;
        let upto = older.partition_point(|version| version.row() <= last);
        upto.checked_sub(1).map(|last| older[last])
    }

    /// Versions of revision `from` and later, in ascending order. A binary search skips the older ones, because a key
    /// may have a million versions.
    pub fn versions_from(&self, from: i64) -> impl Iterator<Item = Version> + '_ {
        let older = self.more.iter().flat_map(move |more| {
            let first = more.older.partition_point(|version| version.main < from);
            more.older.range(first..).copied()
        });
        older.chain(Some(self.newest()).filter(|newest| newest.main >= from))
    }

    /// Versions before revision `before`, in descending order.
    pub fn versions_before(&self, before: i64) -> impl Iterator<Item = Version> + '_ {
        let older = self.more.iter().flat_map(move |more| {
            let end = more.older.partition_point(|version| version.main < before);
            more.older.range(..end).rev().copied()
        });
        let newest = Some(self.newest()).filter(|newest| newest.main < before);
        newest.into_iter().chain(older)
    }

    pub fn size(&self, key_len: usize) -> Size {
        let newest = self.newest();
        let mut size = Size::default();
        let bytes = newest.pair_bytes(key_len);
        if newest.is_tombstone() {
            size.history_versions = 1;
            size.history_bytes = bytes;
        } else {
            size.keys = 1;
            size.bytes = bytes;
        }
        for version in self.more.iter().flat_map(|more| &more.older) {
            size.history_versions += 1;
            size.history_bytes += version.pair_bytes(key_len);
        }
        size
    }

    /// The last version that the transaction of revision `main` put, if any.
    pub fn written(&self, main: i64) -> Option<Version> {
        let own = self.versions_from(main).take_while(|version| version.main == main);
        own.filter_map(Version::live).last()
    }

    /// Adds a newer version. Returns by how much [`Record::heap_bytes`] has grown.
    pub fn push(&mut self, newest: Version) -> usize {
        debug_assert!(
            (self.main, self.sub) < (newest.main, newest.sub),
            "versions of a key ascend"
        );
        let last = self.newest();
        let before = self.heap_bytes();
        let more = self.more.get_or_insert_default();
        if more.older.len() == more.older.capacity() {
            // Doubling from four, as Vec would, costs 160 bytes for the first old version of each key.
            more.older.reserve_exact((more.older.len() / 2).max(1));
        }
        more.older.push_back(last);
        more.lease = newest.lease;
        let Version {
            main,
            sub,
            value_len,
            create,
            version,
            lease: _,
        } = newest;
        self.main = main;
        self.sub = sub;
        self.value_len = value_len;
        self.create = create;
        self.version = version;
        self.heap_bytes() - before
    }

    /// Bytes on the heap. A very long history counts twice, because it exists twice while it grows or shrinks.
    pub fn heap_bytes(&self) -> usize {
        self.more.as_ref().map_or(0, |more| {
            let copied = more.older.len().saturating_sub(LONG_HISTORY);
            size_of::<More>() + (more.older.capacity() + copied) * size_of::<Version>()
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::mvcc::compaction::Compacted;

    fn version(main: i64, live: bool) -> Version {
        let mut version = Version::tombstone(RowId { main, sub: 0 });
        (version.create, version.version) = if live { (main, 1) } else { (0, 0) };
        version
    }

    #[test]
    fn a_record_of_one_version_takes_forty_bytes() {
        assert_eq!(size_of::<Record>(), 40);
        assert_eq!(Record::new(version(2, true)).heap_bytes(), 0);
    }

    proptest! {
        /// Reads at or above the floor return the same before and after, and below it nothing is kept without need.
        /// Changes made at the floor itself stay, deletions included: etcd once lost such events (etcd#18089,
        /// etcd#19179).
        #[test]
        fn compaction_keeps_what_stands_at_the_floor(
            changes in prop::collection::vec((1..4i64, any::<bool>(), any::<bool>()), 1..12),
            floor in 1..40i64,
            room in 1..4usize,
        ) {
            let mut main = 1;
            let mut all = Vec::new();
            for (step, live, same) in changes {
                if !same || all.is_empty() {
                    main += step;
                }
                let mut one = version(main, live);
                one.sub = all.len() as u32;
                all.push(one);
            }
            let mut record = Record::new(all[0]);
            for one in &all[1..] { record.push(*one); }
            let before = record.clone();
            prop_assert_eq!(before.versions_from(0).collect::<Vec<_>>(), all.clone());
            for at in 0..main + 2 {
                let from: Vec<Version> = all.iter().filter(|v| v.main >= at).copied().collect();
                prop_assert_eq!(before.versions_from(at).collect::<Vec<_>>(), from);
                let written = all.iter().rev().find(|v| v.main == at && !v.is_tombstone());
                prop_assert_eq!(before.written(at), written.copied());
            }
            let stands = all.iter().rev().find(|v| v.main <= floor).filter(|v| !v.is_tombstone());
            let want: Vec<Version> = all.iter().filter(|v| v.main >= floor || Some(*v) == stands).copied().collect();
            let mut removed = Vec::new();
            let mut end = Compacted::Unfinished;
            while end == Compacted::Unfinished {
                let before_slice = removed.len();
                end = record.compact(floor, room, &mut removed, &mut 0);
                prop_assert!(removed.len() - before_slice <= room);
                if end == Compacted::Unfinished {
                    prop_assert_eq!(removed.len() - before_slice, room, "no slice for nothing");
                }
                for at in floor..main + 2 {
                    let live = |r: &Record| r.upto(RowId::last_of(at)).and_then(Version::live);
                    prop_assert_eq!(live(&record), live(&before));
                }
            }
            prop_assert_eq!(end == Compacted::Removed, want.is_empty());
            if end == Compacted::Done {
                prop_assert_eq!(record.versions_from(0).collect::<Vec<_>>(), want.clone());
            }
            prop_assert_eq!(removed.len() + want.len(), all.len());
            let all: Vec<RowId> = all.iter().map(Version::row).filter(|row| !want.iter().any(|v| v.row() == *row)).collect();
            prop_assert_eq!(removed, all);
        }
    }
}
