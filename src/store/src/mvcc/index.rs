//! The versions of each key, without values: an ordered map in memory.
//!
//! ```text
//! lowest key ─► Leaf: up to 64 keys packed end to end, with a 40-byte record each
//!               record: newest version inline ─► older versions and lease, if there are any
//! ```
//!
//! Operations that may touch many keys work in slices: each call visits a bounded number of keys and returns where to
//! continue, so that the caller can release the lock between slices. A scan at one revision still sees a single state,
//! because new versions only get higher revisions, and compaction stays below every open read.

use std::collections::BTreeMap;
use std::ops::Bound;

use quorate_types::{KeyRange, RangeEnd};

use super::compaction::Compacted;
use super::leaf::{self, Leaf};
use super::tally::{Tally, Tombstones};
use super::version::{Record, Size, Version};
use crate::backend::RowId;
use crate::prefix_map::PrefixMap;

/// To take the count of so many leaves takes as long as to visit a key.
const LEAVES_PER_VISIT: usize = 4;

/// The start of the next slice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resume {
    Start,
    After(Box<[u8]>),
}

/// A new version of a key, without its value.
#[derive(Clone, Copy, Debug)]
pub struct NewVersion {
    pub id: RowId,
    pub value_len: u32,
    /// `None` keeps the lease that the key has.
    pub lease: Option<i64>,
}

#[derive(Clone, Debug)]
pub struct Index {
    /// Each leaf by a lower bound of its keys. The first leaf's bound is the empty key.
    leaves: BTreeMap<Box<[u8]>, Leaf>,
    keys: usize,
    /// What all keys take.
    total: Tally,
    /// See [`Index::heap_bytes`].
    bytes: usize,
    /// See [`Index::tally`].
    tracked: PrefixMap<Tally>,
    tombstones: Tombstones,
}

impl Default for Index {
    fn default() -> Self {
        Self {
            leaves: BTreeMap::from([(Box::default(), Leaf::default())]),
            keys: 0,
            total: Tally::default(),
            bytes: slot_bytes(b""),
            tracked: PrefixMap::default(),
            tombstones: Tombstones::default(),
        }
    }
}

impl Index {
    /// Keys that exist at the newest revision.
    pub fn live_keys(&self) -> usize {
        self.total.keys as usize
    }

    /// Those that the deletion of all keys would add.
    pub fn all_tombstones(&self) -> Tombstones {
        self.total.tombstones
    }

    pub fn total(&self) -> Tally {
        self.total
    }

    /// Keys that have any version, deleted keys included.
    pub fn keys(&self) -> usize {
        self.keys
    }

    fn record(&self, key: &[u8]) -> Option<&Record> {
        let (_, leaf) = self.leaf_of(key)?;
        leaf.find(key).map(|at| leaf.record(at))
    }

    fn leaf_of(&self, key: &[u8]) -> Option<(&[u8], &Leaf)> {
        let upto = (Bound::Unbounded, Bound::Included(key));
        self.leaves
            .range::<[u8], _>(upto)
            .next_back()
            .map(|(bound, leaf)| (&**bound, leaf))
    }

    fn leaf_of_mut(&mut self, key: &[u8]) -> &mut Leaf {
        let upto = (Bound::Unbounded, Bound::Included(key));
        let found = self.leaves.range_mut::<[u8], _>(upto).next_back();
        found
            .map(|(_, leaf)| leaf)
            .expect("the first leaf's bound is the empty key, and that leaf is never removed")
    }

    /// The pair that was visible at revision `at`, if the key existed then.
    pub fn get(&self, key: &[u8], at: i64) -> Option<Version> {
        self.get_upto(key, RowId::last_of(at))
    }

    /// Like [`Index::get`], for a moment that may lie within a transaction.
    pub fn get_upto(&self, key: &[u8], last: RowId) -> Option<Version> {
        self.record(key)?.upto(last)?.live()
    }

    /// The newest pair, if the key exists.
    pub fn newest(&self, key: &[u8]) -> Option<Version> {
        self.record(key)?.newest().live()
    }

    /// The stored versions of a key from revision `from` on, in ascending order.
    pub fn versions_from(&self, key: &[u8], from: i64) -> impl Iterator<Item = Version> + '_ {
        let record = self.record(key).into_iter();
        record.flat_map(move |record| record.versions_from(from))
    }

    /// The last pair that the transaction of revision `main` wrote to the key.
    pub fn written(&self, key: &[u8], main: i64) -> Option<Version> {
        self.record(key)?.written(main)
    }

    /// The newest live version of every key that has one.
    pub fn each_newest(&self, mut each: impl FnMut(&[u8], Version)) {
        for leaf in self.leaves.values() {
            for at in 0..leaf.len() {
                if let Some(newest) = leaf.record(at).newest().live() {
                    each(leaf.key(at), newest);
                }
            }
        }
    }

    /// The pair that existed before the transaction of `revision`. A watcher sees this as the previous pair, even if
    /// the transaction wrote the key more than once. None if the key did not exist, or if that version was compacted.
    pub fn before_revision(&self, key: &[u8], revision: i64) -> Option<Version> {
        self.get(key, revision.saturating_sub(1))
    }

    /// Writes a key. Returns the new version and the one that it replaced.
    pub fn put(&mut self, key: &[u8], new: NewVersion) -> (Version, Option<Version>) {
        let leaf = self.leaf_of_mut(key);
        let found = leaf.find(key);
        let old = found.and_then(|at| leaf.record(at).newest().live());
        let version = Version {
            main: new.id.main,
            sub: new.id.sub,
            value_len: new.value_len,
            create: old.map_or(new.id.main, |old| old.create),
            version: old.map_or(1, |old| old.version.saturating_add(1)),
            lease: new.lease.unwrap_or_else(|| old.map_or(0, |old| old.lease)),
        };
        match found.map(|at| leaf.push(at, version)) {
            Some(grown) => self.bytes += grown,
            None => self.insert(key, version),
        }
        count_change(
            &mut self.total,
            &mut self.tracked,
            &mut self.tombstones,
            key,
            old,
            Some(version),
        );
        (version, old)
    }

    /// Inserts a key that is not in the index yet.
    fn insert(&mut self, key: &[u8], version: Version) {
        let leaf = self.leaf_of_mut(key);
        let inserted = Inserted::new(leaf, leaf.lower_bound(key), key, version);
        self.account(inserted);
    }

    fn account(&mut self, Inserted { before, after, right }: Inserted) {
        self.bytes = self.bytes + after - before;
        if let Some(right) = right {
            self.bytes += slot_bytes(right.key(0)) + right.own_bytes();
            self.leaves.insert(right.key(0).into(), right);
        }
        self.keys += 1;
    }

    /// Adds a stored version when the index is rebuilt at a start. The versions of a key must come in ascending order.
    pub fn restore(&mut self, key: &[u8], version: Version) {
        // The keys mostly come in ascending order, and then need no search.
        if let Some(leaf) = self.leaves.values_mut().next_back()
            && leaf.len().checked_sub(1).is_some_and(|last| leaf.key(last) < key)
        {
            let inserted = Inserted::new(leaf, leaf.len(), key, version);
            self.account(inserted);
            return count_change(
                &mut self.total,
                &mut self.tracked,
                &mut self.tombstones,
                key,
                None,
                version.live(),
            );
        }
        let leaf = self.leaf_of_mut(key);
        let found = leaf.find(key);
        let old = found.and_then(|at| leaf.record(at).newest().live());
        match found.map(|at| leaf.push(at, version)) {
            Some(grown) => self.bytes += grown,
            None => self.insert(key, version),
        }
        count_change(
            &mut self.total,
            &mut self.tracked,
            &mut self.tombstones,
            key,
            old,
            version.live(),
        );
    }

    /// Deletes the keys of `range` that exist, and visits at most `visits` keys. Each deletion gets the next
    /// sub-revision from `id`. Returns where to continue, or None at the end of the range.
    pub fn delete(
        &mut self,
        range: &KeyRange,
        from: &Resume,
        id: &mut RowId,
        visits: usize,
        mut deleted: impl FnMut(&[u8], Version, RowId),
    ) -> Option<Resume> {
        let start = start_of(range, from);
        let first: Box<[u8]> = self.leaf_of(start)?.0.into();
        let mut left = visits;
        for (_, leaf) in self
            .leaves
            .range_mut::<[u8], _>((Bound::Included(&*first), Bound::Unbounded))
        {
            let (begin, end) = span(leaf, range, from, start);
            let stop = end.min(begin.saturating_add(left));
            for at in begin..stop {
                let Some(old) = leaf.record(at).newest().live() else {
                    continue;
                };
                self.bytes += leaf.push(at, Version::tombstone(*id));
                count_change(
                    &mut self.total,
                    &mut self.tracked,
                    &mut self.tombstones,
                    leaf.key(at),
                    Some(old),
                    None,
                );
                deleted(leaf.key(at), old, *id);
                id.sub += 1;
            }
            left -= stop.saturating_sub(begin);
            if end < leaf.len() && stop == end {
                return None;
            }
            if left == 0 && stop > 0 {
                return Some(Resume::After(leaf.key(stop - 1).into()));
            }
        }
        None
    }

    /// Passes the pairs of `range` that existed at revision `at_revision` to `each`, in byte order, until `each`
    /// returns false or `visits` keys were visited. Returns where to continue, or None at the end of the range.
    pub fn scan(
        &self,
        range: &KeyRange,
        from: &Resume,
        at_revision: i64,
        visits: usize,
        each: impl FnMut(&[u8], Version) -> bool,
    ) -> Option<Resume> {
        self.scan_upto(range, from, RowId::last_of(at_revision), visits, each)
    }

    /// Like [`Index::scan`], for a moment that may lie within a transaction.
    pub fn scan_upto(
        &self,
        range: &KeyRange,
        from: &Resume,
        last: RowId,
        visits: usize,
        mut each: impl FnMut(&[u8], Version) -> bool,
    ) -> Option<Resume> {
        self.visit(range, from, visits, |leaf, at| {
            let version = leaf.record(at).upto(last).and_then(Version::live);
            version.is_none_or(|version| each(leaf.key(at), version))
        })
    }

    /// Counts the pairs that [`Index::scan_upto`] would pass on. A leaf that lies within the range and has not changed since
    /// knows its count. So each page of a long list costs a look at each later leaf, and not at each later key.
    pub fn count_upto(&self, range: &KeyRange, from: &Resume, last: RowId, visits: usize) -> (usize, Option<Resume>) {
        let start = start_of(range, from);
        let Some((first, _)) = self.leaf_of(start) else {
            return (0, None);
        };
        // The leaves between the first and this one need no comparison of keys.
        let end = match &range.end {
            RangeEnd::Infinity => Bound::Unbounded,
            RangeEnd::Before(end) if start < &end[..] => Bound::Included(&end[..]),
            RangeEnd::Before(_) | RangeEnd::Single => Bound::Included(start),
        };
        let mut leaves = self.leaves.range::<[u8], _>((Bound::Included(first), end)).peekable();
        let mut count = 0;
        let mut left = visits.saturating_mul(LEAVES_PER_VISIT);
        let mut is_first = true;
        while let Some((_, leaf)) = leaves.next() {
            let is_last = leaves.peek().is_none();
            let is_inner = !std::mem::take(&mut is_first) && !is_last;
            let cost = match leaf.live_upto(last).filter(|_| is_inner) {
                Some(live) => {
                    count += live;
                    1
                }
                None => {
                    let (begin, end) = span(leaf, range, from, start);
                    let existed = |at: &usize| leaf.record(*at).upto(last).and_then(Version::live).is_some();
                    count += (begin..end).filter(existed).count();
                    leaf.len() * LEAVES_PER_VISIT
                }
            };
            left = left.saturating_sub(cost);
            if left == 0 && is_inner && leaf.len() > 0 {
                return (count, Some(Resume::After(leaf.key(leaf.len() - 1).into())));
            }
        }
        (count, None)
    }

    /// Like [`Index::scan`], but passes each key that has any version, with the size of its versions.
    pub fn scan_sizes(
        &self,
        range: &KeyRange,
        from: &Resume,
        visits: usize,
        mut each: impl FnMut(&[u8], Size),
    ) -> Option<Resume> {
        self.visit(range, from, visits, |leaf, at| {
            each(leaf.key(at), leaf.record(at).size(leaf.key(at).len()));
            true
        })
    }

    /// What the keys below a prefix take. `None` before [`Index::track`].
    pub fn tally(&self, prefix: &[u8]) -> Option<Tally> {
        self.tracked.get(prefix).copied()
    }

    /// Counts the keys below a prefix, and keeps that count from now on. Visits all of them at once.
    pub fn track(&mut self, prefix: &[u8]) -> Tally {
        self.tally(prefix).unwrap_or_else(|| {
            let mut tally = Tally::default();
            self.visit(&KeyRange::prefix(prefix), &Resume::Start, usize::MAX, |leaf, at| {
                let mut old = None;
                for version in leaf.record(at).versions_from(i64::MIN) {
                    tally.add_version(leaf.key(at).len(), old, version.live());
                    old = version.live();
                }
                true
            });
            self.tracked.insert(prefix, tally);
            self.sum_tombstones();
            tally
        })
    }

    pub fn retain_tracked(&mut self, keep: impl Fn(&[u8]) -> bool) {
        self.tracked.retain(keep);
        self.sum_tombstones();
    }

    /// Those that the deletion of all tracked keys would add.
    pub fn tombstones(&self) -> Tombstones {
        self.tombstones
    }

    fn sum_tombstones(&mut self) {
        self.tombstones = Tombstones::default();
        for tally in self.tracked.outermost() {
            self.tombstones += tally.tombstones;
        }
    }

    /// The last `count` stored versions of a key before revision `before`, the newest first.
    pub fn versions_before(&self, key: &[u8], before: i64, count: usize) -> Vec<Version> {
        let record = self.record(key).into_iter();
        record
            .flat_map(|record| record.versions_before(before))
            .take(count)
            .collect()
    }

    fn visit(
        &self,
        range: &KeyRange,
        from: &Resume,
        visits: usize,
        mut each: impl FnMut(&Leaf, usize) -> bool,
    ) -> Option<Resume> {
        let start = start_of(range, from);
        let (first, _) = self.leaf_of(start)?;
        let mut left = visits;
        for (_, leaf) in self.leaves.range::<[u8], _>((Bound::Included(first), Bound::Unbounded)) {
            let (begin, end) = span(leaf, range, from, start);
            let stop = end.min(begin.saturating_add(left));
            for at in begin..stop {
                if !each(leaf, at) {
                    return Some(Resume::After(leaf.key(at).into()));
                }
            }
            left -= stop.saturating_sub(begin);
            if end < leaf.len() && stop == end {
                return None;
            }
            if left == 0 && stop > 0 {
                return Some(Resume::After(leaf.key(stop - 1).into()));
            }
        }
        None
    }

    /// Removes history below `floor` (see [`Record::compact`]) and adds the removed rows to `removed`. Visits at least
    /// one leaf and about `visits` keys. Removes at most `visits` versions, because a single key may have any number of
    /// them. Returns where to continue; the first slice starts at `Start`.
    pub fn compact(&mut self, from: &Resume, floor: i64, visits: usize, removed: &mut Vec<RowId>) -> Option<Resume> {
        let mut here: Box<[u8]> = match from {
            Resume::Start => Box::default(),
            Resume::After(bound) => self.leaf_of(bound)?.0.into(),
        };
        let mut left = visits;
        let full = removed.len().saturating_add(visits.max(1));
        let mut before: Option<Box<[u8]>> = None;
        loop {
            let leaf = self.leaves.get_mut(&here)?;
            left = left.saturating_sub(leaf.len());
            let mut removed_keys = 0;
            let mut unfinished = false;
            self.bytes -= leaf.heap_bytes();
            leaf.retain(|key, record| {
                let first = removed.len();
                let mut value_bytes = 0;
                let end = record.compact(floor, full - first, removed, &mut value_bytes);
                if removed.len() > first {
                    let freed = Tally::of_history(key.len(), (removed.len() - first) as u64, value_bytes);
                    self.total -= freed;
                    self.tracked.update_matching(key, |tally| *tally -= freed);
                }
                removed_keys += usize::from(end == Compacted::Removed);
                unfinished |= end == Compacted::Unfinished;
                end != Compacted::Removed
            });
            let length = leaf.len();
            let leaf_bytes = leaf.heap_bytes();
            self.bytes += leaf_bytes;
            self.keys -= removed_keys;
            if unfinished {
                // Continue with the leaf that then holds this bound. Records that are done cost only a look.
                return Some(Resume::After(here));
            }
            if length == 0 && !here.is_empty() {
                self.leaves.remove(&here);
                self.bytes -= slot_bytes(&here) + leaf_bytes;
            } else if let Some(before) = &before
                && length <= leaf::RECORDS_MAX / 4
            {
                self.merge(before, &here);
            }
            let after = (Bound::Excluded(&*here), Bound::Unbounded);
            let next: Box<[u8]> = self.leaves.range::<[u8], _>(after).next()?.0.clone();
            if left == 0 {
                return Some(Resume::After(next));
            }
            if self.leaves.contains_key(&here) {
                before = Some(here);
            }
            here = next;
        }
    }

    /// Merges a small leaf into the one before, because mass deletions leave many nearly empty leaves.
    fn merge(&mut self, before: &[u8], here: &[u8]) {
        let Some((bound, mut leaf)) = self.leaves.remove_entry(here) else {
            return;
        };
        if let Some(previous) = self.leaves.get_mut(before) {
            let apart = previous.own_bytes() + leaf.own_bytes() + slot_bytes(&bound);
            if previous.absorb(&mut leaf) {
                self.bytes = self.bytes + previous.own_bytes() - apart;
                return;
            }
        }
        self.leaves.insert(bound, leaf);
    }

    /// Heap memory in bytes, without the unused space in the map of leaves.
    pub fn heap_bytes(&self) -> usize {
        self.bytes
    }

    /// All keys and versions, for comparisons. Also checks the count of bytes.
    #[cfg(test)]
    pub fn dump(&self) -> Vec<(Vec<u8>, Vec<Version>)> {
        let bytes = self
            .leaves
            .iter()
            .map(|(bound, leaf)| slot_bytes(bound) + leaf.heap_bytes());
        assert_eq!(self.bytes, bytes.sum::<usize>());
        let mut all = Vec::new();
        for leaf in self.leaves.values() {
            for at in 0..leaf.len() {
                all.push((leaf.key(at).to_vec(), leaf.record(at).versions_from(i64::MIN).collect()));
            }
        }
        all
    }
}

/// The effects of a new key on its leaf: the leaf's bytes before and after, and the part that was split off.
struct Inserted {
    before: usize,
    after: usize,
    right: Option<Leaf>,
}

impl Inserted {
    fn new(leaf: &mut Leaf, at: usize, key: &[u8], version: Version) -> Self {
        let before = leaf.own_bytes();
        let record = Record::new(version);
        let record_bytes = record.heap_bytes();
        leaf.insert(at, key, record);
        let right = leaf.split(at);
        let after = leaf.own_bytes() + record_bytes;
        Self { before, after, right }
    }
}

fn count_change(
    total: &mut Tally,
    tracked: &mut PrefixMap<Tally>,
    tombstones: &mut Tombstones,
    key: &[u8],
    old: Option<Version>,
    new: Option<Version>,
) {
    let mut is_tracked = false;
    tracked.update_matching(key, |tally| {
        tally.add_version(key.len(), old, new);
        is_tracked = true;
    });
    total.add_version(key.len(), old, new);
    match (old, new) {
        (None, Some(_)) if is_tracked => *tombstones += Tombstones::of_key(key.len()),
        (Some(_), None) if is_tracked => *tombstones -= Tombstones::of_key(key.len()),
        _ => {}
    }
}

/// The memory of a leaf's entry in the map of leaves.
fn slot_bytes(bound: &[u8]) -> usize {
    size_of::<Box<[u8]>>() + size_of::<Leaf>() + bound.len()
}

fn start_of<'a>(range: &'a KeyRange, from: &'a Resume) -> &'a [u8] {
    match from {
        Resume::Start => &range.start,
        Resume::After(key) => key,
    }
}

/// The positions in the leaf that belong to the range and have not been visited yet.
fn span(leaf: &Leaf, range: &KeyRange, from: &Resume, start: &[u8]) -> (usize, usize) {
    let begin = match (leaf.search(start), from) {
        (Ok(at), Resume::After(_)) => at + 1,
        (Ok(at) | Err(at), _) => at,
    };
    let end = match &range.end {
        RangeEnd::Infinity => leaf.len(),
        RangeEnd::Single if range.contains(start) && *from == Resume::Start => match leaf.search(start) {
            Ok(at) => at + 1,
            Err(at) => at,
        },
        RangeEnd::Single => begin,
        RangeEnd::Before(end) => leaf.lower_bound(end).max(begin),
    };
    (begin, end)
}

#[cfg(test)]
mod tests;
