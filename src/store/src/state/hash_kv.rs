//! One hash over everything that the store holds at a revision, to compare members by.
//!
//! Members compact at the same revisions, but not at the same time. So each compaction hashes the data up to its
//! revision before it removes anything, and the last ten of these hashes are kept. Members can then be compared long
//! after the compaction. The hashes are only in memory. After a restart they are computed again for the compactions
//! that the log replays. In a large store only some compactions hash, see [`is_due`]. A member whose writes wait for space
//! cancels its hashes.
//!
//! A hash reads only the values that the backend has no [digest](crate::backend::Digest) of. So it does not look for
//! corruption, which is the job of the scrub.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use parking_lot::Mutex;
use quorate_types::{Error as ApiError, KeyRange, Revision};

use super::Shared;
use crate::backend::{Digest, NewRun, RowId, RunBuilder};
use crate::error::Error;
use crate::mvcc::SLICE_KEYS;
use crate::mvcc::index::Resume;
use crate::mvcc::open_reads::Pin;
use crate::mvcc::range_scan::{Item, Items};
use crate::mvcc::version::Version;
use crate::yielding::Yielding;

/// Rows that are hashed per slice, between two looks at the index, and the bytes of the values that it reads.
const SLICE_ROWS: usize = 512;
const SLICE_BYTES: usize = 1 << 20;

/// How many hashes of compactions are kept.
const KEPT: usize = 10;

/// Up to this size, the most that etcd advises, each compaction hashes the store, as in etcd.
const ALWAYS_BYTES: u64 = 8 << 30;

/// Whether a compaction from `previous` to `revision` hashes a store of `in_use` bytes. A hash may read the whole
/// file, which in a large store takes minutes, and Kubernetes compacts every five minutes. So such a store is
/// hashed about once in as many revisions as it has KiB. That number is rounded to a power of two, so that members whose
/// sizes differ a little choose the same compactions.
pub(crate) fn is_due(revision: i64, previous: i64, in_use: u64) -> bool {
    let period = 1_i64 << (in_use >> 10).max(1).ilog2();
    in_use <= ALWAYS_BYTES || revision / period != previous / period
}

/// The hash of no rows: as in etcd, that of the name of their bucket.
pub(super) fn empty() -> u32 {
    crc32c::crc32c(b"key")
}

/// Checks the revision of a request, in which 0 means the newest.
pub(super) fn revision_to_hash(requested: i64, newest: i64, compacted: i64) -> Result<i64, ApiError> {
    match requested {
        ..=0 => Ok(newest),
        _ if requested > newest => Err(ApiError::FutureRevision),
        _ if requested < compacted => Err(ApiError::Compacted),
        _ => Ok(requested),
    }
}

/// Of the versions up to `compacted`, a hash at revision `at` counts those that are current at the returned revision. If
/// no key exists at `at`, etcd skips nothing: it hashes every version that the compaction has left.
pub(super) fn stands_at(at: i64, compacted: i64, any_lives: bool) -> i64 {
    if any_lives { at } else { compacted }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashKv {
    /// CRC-32C.
    pub hash: u32,
    /// The revision up to which the data was hashed.
    pub at: Revision,
    /// The store's revision at that time.
    pub revision: Revision,
    /// −1 if the store was never compacted. Hashes of members are comparable only if this is equal.
    pub compacted: i64,
}

/// Hashes of the last compactions, and those still to be computed.
#[derive(Default)]
pub(crate) struct Hashes(Mutex<State>);

#[derive(Default)]
struct State {
    known: VecDeque<Known>,
    /// Computed in order. A hash that needs another slice goes back to the front.
    scheduled: VecDeque<Hashing>,
    /// The hash of the running slice does not go back.
    is_cancelled: bool,
}

#[derive(Clone, Copy)]
struct Known {
    revision: i64,
    previous: i64,
    hash: u32,
}

/// A hash that is being computed.
struct Hashing {
    /// The revision that is hashed.
    at: i64,
    /// Versions that compaction at this revision removes don't count.
    compacted: i64,
    /// Keeps compaction from removing rows before they are hashed.
    _pin: Pin,
    /// See [`stands_at`].
    stands_at: i64,
    hash: u32,
    /// The next row to hash; None at the end.
    from: Option<RowId>,
}

impl Hashing {
    fn new(at: i64, compacted: i64, any_lives: bool, pin: Pin) -> Self {
        Self {
            at,
            compacted,
            _pin: pin,
            stands_at: stands_at(at, compacted, any_lives),
            hash: empty(),
            from: Some(RowId::ZERO),
        }
    }

    /// Hashes the next slice. False if that was the last.
    fn step(&mut self, shared: &Shared) -> Result<bool, Error> {
        let Some(first) = self.from.take() else {
            return Ok(false);
        };
        let slice = shared.slice(first, self)?;
        self.hash = shared.hash_slice(self, &slice)?;
        self.from = slice.next;
        Ok(self.from.is_some())
    }
}

impl Hashes {
    /// Queues the hash for a compaction at `revision`; the compaction before it was at `previous`. `pin` protects the
    /// rows that the earlier compaction left.
    pub fn schedule(&self, revision: i64, previous: i64, pin: Pin) {
        if revision <= 0 {
            // A hash request for revision 0 means the newest revision, so a hash stored for 0 could never be requested.
            return;
        }
        let mut state = self.0.lock();
        // As if a key lived, because the change made at `revision` itself is always there for etcd to keep.
        state.scheduled.push_back(Hashing::new(revision, previous, true, pin));
        if state.scheduled.len() > KEPT {
            // Drop the oldest: it would be forgotten anyway once all are computed, and until then its pin blocks
            // compaction.
            state.scheduled.pop_front();
        }
    }

    /// Gives up the hashes that are not complete, and so releases the rows that they protect.
    pub fn cancel(&self) {
        let mut state = self.0.lock();
        state.scheduled.clear();
        state.is_cancelled = true;
    }

    fn get(&self, revision: i64) -> Option<Known> {
        let state = self.0.lock();
        state.known.iter().find(|known| known.revision == revision).copied()
    }
}

impl Shared {
    /// See [`crate::Store::hash_kv`].
    pub fn hash_kv(&self, revision: i64) -> Result<HashKv, Error> {
        if let Some(known) = self.hashes.get(revision) {
            return Ok(HashKv {
                hash: known.hash,
                at: Revision(revision),
                revision: Revision(self.revision()),
                compacted: known.previous,
            });
        }
        self.hash_now(revision)
    }

    /// Like [`Self::hash_kv`], without the hashes of earlier compactions.
    pub fn hash_now(&self, revision: i64) -> Result<HashKv, Error> {
        // Pin the compacted revision, so that no row is removed before it is hashed.
        let (newest, compacted, pin) = {
            let mvcc = self.mvcc.read();
            (self.revision(), mvcc.compacted, self.reads.pin(mvcc.compacted))
        };
        let at = revision_to_hash(revision, newest, compacted)?;
        let mut hashing = Hashing::new(at, compacted, self.any_lives(at), pin);
        while hashing.step(self)? {}
        Ok(HashKv {
            hash: hashing.hash,
            at: Revision(at),
            revision: Revision(newest),
            compacted,
        })
    }

    /// The hashes of the last compactions, newest first.
    pub fn compaction_hashes(&self) -> Vec<HashKv> {
        let revision = Revision(self.revision());
        let state = self.hashes.0.lock();
        let hash = |known: &Known| HashKv {
            hash: known.hash,
            at: Revision(known.revision),
            revision,
            compacted: known.previous,
        };
        state.known.iter().rev().map(hash).collect()
    }

    /// Computes the next slice of the hashes that compactions have queued. False if none is queued. Only one caller at
    /// a time.
    pub fn hash_step(&self) -> bool {
        let mut hashing = {
            let mut state = self.hashes.0.lock();
            let Some(hashing) = state.scheduled.pop_front() else {
                return false;
            };
            state.is_cancelled = false;
            hashing
        };
        match hashing.step(self) {
            Ok(true) => {
                let mut state = self.hashes.0.lock();
                if !state.is_cancelled {
                    state.scheduled.push_front(hashing);
                }
            }
            Ok(false) => {
                let mut state = self.hashes.0.lock();
                state.known.push_back(Known {
                    revision: hashing.at,
                    previous: hashing.compacted,
                    hash: hashing.hash,
                });
                if state.known.len() > KEPT {
                    state.known.pop_front();
                }
            }
            // Rows that can't be read get no hash. The reads that need these rows report the error.
            Err(_) => {}
        }
        true
    }

    fn any_lives(&self, at: i64) -> bool {
        let mut from = Resume::Start;
        loop {
            let mut found = false;
            let all = KeyRange::all();
            let next = self.mvcc.read().index.scan(&all, &from, at, SLICE_KEYS, |_, _| {
                found = true;
                false
            });
            match next {
                _ if found => return true,
                Some(next) => from = next,
                None => return false,
            }
        }
    }

    /// Lists the rows from `first` on. A known run of several rows that all count is listed as its first row.
    fn slice(&self, first: RowId, hashing: &Hashing) -> Result<Slice, Error> {
        let view = self.backend.view()?;
        let digests = self.backend.digests();
        let mut slice = Slice::default();
        let mut bytes = 0;
        let mut yielding = Yielding::default();
        let mut from = Some(first);
        while let Some(first) = from.take() {
            view.scan_rows(first, |row| {
                yielding.pass(0);
                if row.id.main > hashing.at {
                    return ControlFlow::Break(());
                }
                if slice.digests.len() >= SLICE_ROWS || bytes >= SLICE_BYTES {
                    slice.next = Some(row.id);
                    return ControlFlow::Break(());
                }
                let all_count = |last: RowId| row.id.main > hashing.compacted && last.main <= hashing.at;
                let run = digests.starting_at(row.id);
                let run = run.filter(|run| run.last == row.id || all_count(run.last));
                slice.rows.push(row.key, Version::of(&row));
                slice.digests.push(run.map(|run| run.digest));
                bytes += row.key.len() + run.map_or(row.value_len as usize, |_| 0);
                from = run.filter(|run| run.last != row.id).map(|run| run.last.next());
                from.map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(()))
            })?;
        }
        Ok(slice)
    }

    fn hash_slice(&self, hashing: &Hashing, Slice { rows, digests, .. }: &Slice) -> Result<u32, Error> {
        let (counted, view): (Vec<_>, _) = {
            let mvcc = self.mvcc.read();
            let counts = |(row, _): &(&Item, _)| {
                // Skip the versions that compaction removes, whether it has removed them yet or not, so that members
                // agree. Skip the tombstones too that it keeps for watchers.
                row.version.main > hashing.compacted
                    || mvcc.index.get(rows.key(row), hashing.stands_at) == Some(row.version)
            };
            let all = rows.list.iter().zip(digests.iter().copied());
            (all.filter(counts).collect(), self.backend.view()?)
        };
        let needs_value = |(row, digest): &(&Item, Option<Digest>)| digest.is_none() && !row.version.is_tombstone();
        let unknown = counted.iter().filter(|row| needs_value(row));
        let ids: Vec<RowId> = unknown.map(|(row, _)| row.version.row()).collect();
        let mut hasher = Hasher {
            shared: self,
            compacted: hashing.compacted,
            hash: hashing.hash,
            builder: RunBuilder::default(),
        };
        let mut yielding = Yielding::default();
        let mut left = counted.into_iter();
        // Each value is hashed while it is in the processor's cache, with the rows before it that need none.
        view.values(&ids, |_, value| {
            for next @ (row, digest) in left.by_ref() {
                hasher.add(rows.key(row), &row.version, digest, value);
                if needs_value(&next) {
                    break;
                }
            }
            yielding.pass(value.len());
        })?;
        left.for_each(|(row, digest)| hasher.add(rows.key(row), &row.version, digest, b""));
        hasher.cut();
        Ok(hasher.hash)
    }
}

struct Hasher<'s> {
    shared: &'s Shared,
    compacted: i64,
    /// Without the builder's open run.
    hash: u32,
    builder: RunBuilder,
}

impl Hasher<'_> {
    /// A tombstone and a row with a digest ignore `value`.
    fn add(&mut self, key: &[u8], version: &Version, digest: Option<Digest>, value: &[u8]) {
        match digest {
            Some(digest) => {
                self.cut();
                self.hash = digest.append_to(self.hash);
            }
            None => {
                let mut builder = std::mem::take(&mut self.builder);
                builder.add(key, version, value, |new| self.take(new));
                self.builder = builder;
            }
        }
    }

    fn cut(&mut self) {
        self.builder.cut().into_iter().for_each(|new| self.take(new));
    }

    fn take(&mut self, new: NewRun) {
        self.hash = new.run.digest.append_to(self.hash);
        // Up to the compacted revision, the hash may have skipped rows within the run.
        if new.first == new.run.last || new.first.main > self.compacted {
            self.shared.backend.digests().keep(new);
        }
    }
}

#[derive(Default)]
struct Slice {
    rows: Items,
    /// One for each row, if it is known.
    digests: Vec<Option<Digest>>,
    /// The first row of the next slice.
    next: Option<RowId>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_store_hashes_at_few_compactions() {
        let hashed = |in_use| -> Vec<i64> {
            let is_hashed = |nth: &i64| is_due(nth * 4_000_000, (nth - 1) * 4_000_000, in_use);
            (1..=20).filter(is_hashed).collect()
        };
        assert_eq!(hashed(8 << 30).len(), 20);
        assert_eq!(hashed(33 << 30), [9, 17]);
        assert_eq!(hashed(34 << 30), [9, 17]);
    }
}
