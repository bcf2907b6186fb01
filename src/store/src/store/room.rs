//! What the store takes of its volume, and how much of that a compaction would free.

use std::sync::Arc;

use quorate_room::volume::Volume;

use super::Store;

/// A row takes at most this many times its length in the file.
const ROW_FACTOR_MAX: u64 = 2;

/// Estimates of what old revisions and deletions take, including those that a compaction has yet to remove.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistorySize {
    pub file_bytes: u64,
    pub memory_bytes: u64,
}

impl Store {
    /// As of the last commit.
    pub fn volume(&self) -> Volume {
        self.root.current.load().backend.volume()
    }

    /// Asks the file system for its free space, which is otherwise that after the last commit.
    pub fn measure_volume(&self) {
        self.root.current.load().backend.measure_volume();
    }

    /// Lets a short volume have all free pages within about a second, however few they are. It costs nothing if the file has not
    /// changed since the last time.
    pub fn trim_soon(&self) {
        self.root.current.load().backend.trim_soon();
    }

    /// How much the volume lacks for the tombstones of all keys, beyond the reserve. Until it has that, the store may not grow.
    pub fn missing_room_bytes(&self) -> u64 {
        self.root.current.load().backend.missing_room_bytes()
    }

    pub fn history_size(&self) -> HistorySize {
        let shared = self.root.current.load();
        let total = shared.mvcc.read().index.total();
        // The index knows only the lengths before compression, so it gives the history's share of the file.
        let plain = u128::from(total.history_bytes);
        let live = u128::from(total.bytes + total.keys * crate::mvcc::tally::VERSION_BYTES);
        let share = u128::from(self.quota_used_bytes()) * plain / (plain + live).max(1);
        HistorySize {
            // The file also has v2 keys and leases.
            file_bytes: (share as u64).min(ROW_FACTOR_MAX * total.history_bytes),
            memory_bytes: total.history_memory_bytes.min(shared.footprint.get().index as u64),
        }
    }

    /// The part of [`Store::quota_committed_bytes`] that no compaction can free, or less.
    pub fn quota_live_bytes_min(&self) -> u64 {
        let shared = self.root.current.load();
        // In the order in which a compaction passes the rows on.
        let indexed = shared.mvcc.read().index.total().history_bytes;
        let history = indexed + shared.backend.removing_bytes();
        self.quota_committed_bytes().saturating_sub(ROW_FACTOR_MAX * history)
    }

    /// Like [`Store::history_size`], before compression, for a prefix that [`Store::tally`] counts.
    pub fn history_size_below(&self, prefix: &[u8]) -> HistorySize {
        let tally = self.root.current.load().mvcc.read().index.tally(prefix);
        tally.map_or_default(|tally| HistorySize {
            file_bytes: tally.history_bytes,
            memory_bytes: tally.history_memory_bytes,
        })
    }

    /// A function that gives so many bytes of the reserve back to the volume, and returns false if none is left. It does not
    /// keep the store open.
    pub fn reserve_lender(&self) -> impl Fn(u64) -> bool + Send + Sync + use<> {
        let root = Arc::downgrade(&self.root);
        move |bytes| {
            let root = root.upgrade();
            root.is_some_and(|root| root.current.load().backend.release_reserve(bytes))
        }
    }
}
