//! Which versions of a key a compaction keeps, and which it removes.

use super::version::Record;
use crate::backend::RowId;

/// The result of compacting a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compacted {
    Done,
    /// All versions were removed, so the key can be removed too.
    Removed,
    /// The slice was full before the record was done.
    Unfinished,
}

impl Record {
    /// Removes what compaction at `floor` takes: all versions before `floor`, except the one that is visible at
    /// `floor`. Versions written at `floor` itself stay, deletions included, so that a watch can start there. Removes
    /// at most `room` versions, the oldest first, so that reads at `floor` or above see the same data between slices.
    /// Adds the lengths of their values to `value_bytes`.
    pub fn compact(&mut self, floor: i64, room: usize, removed: &mut Vec<RowId>, value_bytes: &mut u64) -> Compacted {
        let all_below = self.main < floor;
        let ends = all_below && self.version == 0;
        let Some(more) = &mut self.more else {
            return if ends { self.end(room, removed) } else { Compacted::Done };
        };
        let older = &mut more.older;
        let drop = if all_below {
            older.len()
        } else {
            let below = older.partition_point(|version| version.main < floor);
            // The last version below the floor is visible at the floor, unless it is a tombstone or the key was changed
            // at the floor.
            let next = older.get(below).map_or(self.main, |next| next.main);
            let last = below.checked_sub(1).map(|last| older[last]);
            let stands = next != floor && last.is_some_and(|last| !last.is_tombstone());
            below - usize::from(stands)
        };
        let now = drop.min(room);
        for version in older.drain(..now) {
            removed.push(version.row());
            *value_bytes += u64::from(version.value_len);
        }
        if now < drop {
            return Compacted::Unfinished;
        }
        if older.is_empty() && more.lease == 0 {
            self.more = None;
        } else if drop > 0 {
            older.shrink_to_fit();
        }
        if ends {
            self.end(room - now, removed)
        } else {
            Compacted::Done
        }
    }

    /// Removes the newest version too, which is a tombstone.
    fn end(&mut self, room: usize, removed: &mut Vec<RowId>) -> Compacted {
        if room == 0 {
            return Compacted::Unfinished;
        }
        removed.push(self.newest().row());
        Compacted::Removed
    }
}
