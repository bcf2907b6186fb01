//! One hash over everything that the store holds at a revision, to compare members by.
//!
//! Members compact at the same revisions, but not at the same time. So each compaction hashes the data up to its
//! revision before it removes anything, and the last ten of these hashes are kept. Members can then be compared long
//! after the compaction. The hashes are only in memory. After a restart they are computed again for the compactions
//! that the log replays. In a large store only some compactions hash, see [`is_due`]. A member whose writes wait for space
//! cancels its hashes.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_types::{Error as ApiError, KeyRange, Revision};

use super::Shared;
use crate::backend::RowId;
use crate::error::Error;
use crate::mvcc::SLICE_KEYS;
use crate::mvcc::index::Resume;
use crate::mvcc::open_reads::Pin;
use crate::mvcc::pair;
use crate::mvcc::version::Version;
use crate::yielding::Yielding;

/// Rows that are hashed per slice, between two looks at the index.
const SLICE_ROWS: usize = 512;
const SLICE_BYTES: usize = 1 << 20;

/// How many hashes of compactions are kept.
const KEPT: usize = 10;

/// Up to this size, the most that etcd advises, each compaction hashes the store, as in etcd.
const ALWAYS_BYTES: u64 = 8 << 30;

/// Whether a compaction from `previous` to `revision` hashes a store of `in_use` bytes. A hash reads the whole file,
/// which in a large store takes minutes, and Kubernetes compacts every five minutes. So such a store is
/// hashed about once in as many revisions as it has KiB. That number is rounded to a power of two, so that members whose
/// sizes differ a little choose the same compactions.
pub(crate) fn is_due(revision: i64, previous: i64, in_use: u64) -> bool {
    let period = 1_i64 << (in_use >> 10).max(1).ilog2();
    in_use <= ALWAYS_BYTES || revision / period != previous / period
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
    /// No key exists at `at`. etcd then skips nothing: it hashes every version that compaction at `compacted` has left.
    nothing_lives: bool,
    hash: u32,
    /// The next row to hash; None at the end.
    from: Option<RowId>,
}

impl Hashing {
    fn new(at: i64, compacted: i64, nothing_lives: bool, pin: Pin) -> Self {
        Self {
            at,
            compacted,
            _pin: pin,
            nothing_lives,
            hash: crc32c::crc32c(b"key"),
            from: Some(RowId::ZERO),
        }
    }

    /// Hashes the next slice. False if that was the last.
    fn step(&mut self, shared: &Shared) -> Result<bool, Error> {
        let Some(first) = self.from.take() else {
            return Ok(false);
        };
        let slice = shared.slice(first, self.at)?;
        self.hash = shared.hash_slice(self, &slice.rows)?;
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
        // `nothing_lives` is false, because the change made at `revision` itself is always there for etcd to keep.
        state.scheduled.push_back(Hashing::new(revision, previous, false, pin));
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
    /// See [`crate::Store::hash_kv`]. As in etcd, the input is `key`, then each version in order of revisions: its
    /// revision and its encoded pair.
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
            let newest = self.revision();
            if revision > newest {
                return Err(ApiError::FutureRevision.into());
            }
            if revision > 0 && revision < mvcc.compacted {
                return Err(ApiError::Compacted.into());
            }
            (newest, mvcc.compacted, self.reads.pin(mvcc.compacted))
        };
        let at = if revision > 0 { revision } else { newest };
        let mut hashing = Hashing::new(at, compacted, !self.any_lives(at), pin);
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

    fn slice(&self, first: RowId, at: i64) -> Result<Slice, Error> {
        let view = self.backend.view()?;
        let mut slice = Slice::default();
        let mut bytes = 0;
        let mut yielding = Yielding::default();
        view.scan_rows(first, |row| {
            yielding.pass(0);
            if row.id.main > at {
                return ControlFlow::Break(());
            }
            if slice.rows.len() >= SLICE_ROWS || bytes >= SLICE_BYTES {
                slice.next = Some(row.id);
                return ControlFlow::Break(());
            }
            bytes += usize::try_from(row.value_len).unwrap_or(usize::MAX);
            slice.rows.push((Bytes::copy_from_slice(row.key), Version::of(&row)));
            ControlFlow::Continue(())
        })?;
        Ok(slice)
    }

    fn hash_slice(&self, hashing: &Hashing, rows: &[(Bytes, Version)]) -> Result<u32, Error> {
        let Hashing {
            at,
            compacted,
            _pin: _,
            nothing_lives,
            hash,
            from: _,
        } = *hashing;
        let stands_at = if nothing_lives { compacted } else { at };
        let (counted, view): (Vec<_>, _) = {
            let mvcc = self.mvcc.read();
            let counts = |(key, version): &&(Bytes, Version)| {
                if version.main > compacted {
                    return true;
                }
                // Skip the versions that compaction removes, whether it has removed them yet or not, so that members
                // agree. Skip the tombstones too that it keeps for watchers.
                !version.is_tombstone() && mvcc.index.get(key, stands_at).as_ref() == Some(version)
            };
            (rows.iter().filter(counts).collect(), self.backend.view()?)
        };
        let live = counted.iter().filter(|(_, version)| !version.is_tombstone());
        let ids: Vec<RowId> = live.map(|(_, version)| version.row()).collect();
        let mut hasher = VersionHasher {
            hash,
            buffer: Vec::new(),
            yielding: Yielding::default(),
        };
        let mut left = counted.into_iter();
        // Each value is hashed while it is in the processor's cache, with the tombstones before it.
        view.values(&ids, |_, value| {
            for (key, version) in left.by_ref() {
                hasher.add(key, version, value);
                if !version.is_tombstone() {
                    break;
                }
            }
        })?;
        left.for_each(|(key, version)| hasher.add(key, version, b""));
        Ok(hasher.hash)
    }
}

struct VersionHasher {
    hash: u32,
    buffer: Vec<u8>,
    yielding: Yielding,
}

impl VersionHasher {
    /// A tombstone ignores `value`.
    fn add(&mut self, key: &[u8], version: &Version, value: &[u8]) {
        let buffer = &mut self.buffer;
        buffer.clear();
        buffer.extend_from_slice(&version.main.to_be_bytes());
        buffer.push(b'_');
        buffer.extend_from_slice(&i64::from(version.sub).to_be_bytes());
        if version.is_tombstone() {
            buffer.push(b't');
            let nothing = Version::tombstone(RowId::ZERO);
            pair::put_message(buffer, key, &nothing, b"");
        } else {
            pair::put_message(buffer, key, version, value);
        }
        self.hash = crc32c::crc32c_append(self.hash, buffer);
        self.yielding.pass(buffer.len());
    }
}

#[derive(Default)]
struct Slice {
    rows: Vec<(Bytes, Version)>,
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
