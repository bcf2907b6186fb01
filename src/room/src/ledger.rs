//! What a member reclaims next, so that it refuses a write only while its live data don't fit.
//!
//! ```text
//! history presses on a limit ─► compact its older half ─► a slow read holds the rows ─► end that read
//!                                         └─► free pages fill the volume or the quota ─► defragment
//! ```
//!
//! For example, a store is at revision 1,000, has never been compacted, and its history takes four fifths of the quota. The
//! member compacts at 501. If those revisions were small, the pressure remains, and it compacts at 751 once their rows are
//! removed. It spares the last few seconds until writes are about to wait, so that watchers and backups can reconnect.

use std::time::Duration;

use crate::usage::{Pressure, Resource, Usage};
use crate::volume::Volume;

/// A younger read probably ends by itself, and writes can wait that long.
const READ_GRACE: Duration = Duration::from_secs(1);
/// A client that has taken nothing for this long is not just slow.
const STALL_MIN: Duration = Duration::from_secs(5);
/// What a process needs to take a peer's snapshot or to defragment. Each stalled response holds a few MB that no share counts.
const SPARE_MEMORY_MIN: u64 = 24 << 20;

/// With less free space, writes use the rest up before a stalled response reaches its deadline.
const TIGHT_VOLUME_BYTES: u64 = 256 << 20;
/// So many times the queued changes must be free.
const QUEUED_PART: u64 = 16;

/// What a member has and may use, at one moment.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    pub usages: Vec<Usage>,
    pub volume: Volume,
    /// The limit of the whole process, and what it really uses.
    pub memory_limit: u64,
    pub resident_bytes: u64,
    pub revision: i64,
    /// The revision of a few seconds ago.
    pub settled_revision: i64,
    /// The revision of a second ago, if keys were deleted since. Deletions turn live data into history at once, so the
    /// compaction that frees them would overtake even the watchers that keep up.
    pub before_deletions: Option<i64>,
    /// −1 if the store was never compacted.
    pub compacted: i64,
    /// False if the operator has set a retention, or the cluster takes no compactions now.
    pub may_compact: bool,
    /// No write waits at this member, and the others have room for a quorum. So its volume is not worth the last seconds.
    pub is_dispensable: bool,
    /// The file still has rows that a compaction removes.
    pub is_removing: bool,
    /// Changes that the store has yet to commit. They count in full, even if they replace as much.
    pub queued_bytes: u64,
    /// The oldest comes first.
    pub reads: Vec<Read>,
}

/// A response that the member produces while its client reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read {
    pub id: u64,
    pub age: Duration,
    /// The time since its client last took a part.
    pub stalled_for: Duration,
    /// A compaction can't remove what is visible at this revision.
    pub revision: Option<i64>,
    /// For a read of a whole commit: the size of the file at its start. The store can't reuse those pages.
    pub file_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A compaction keeps the deletions of its own revision. To free those of the present one while no write fits, it names the
    /// next revision, which then has no changes.
    Compact {
        revision: i64,
        cause: Resource,
    },
    /// The rows of a compaction are being removed. If that is urgent, it should skip its hash.
    AwaitRemoval {
        is_urgent: bool,
    },
    /// The next compaction must wait for [`Ledger::before_deletions`] to advance.
    AwaitWatchers,
    EndRead {
        id: u64,
        cause: Resource,
    },
}

impl Ledger {
    /// `None` if no limit is near, or nothing can be reclaimed.
    pub fn next_step(&self) -> Option<Step> {
        if let Some(read) = self.overdue_reads().find(|read| self.fills_volume(read)) {
            let cause = Resource::Volume;
            return Some(Step::EndRead { id: read.id, cause });
        }
        // A snapshot transfer uses the rest up within seconds.
        let is_critical = self.free_memory() < self.spare_memory() / 2;
        let stall_min = if is_critical { READ_GRACE } else { STALL_MIN };
        if self.is_short_of_memory()
            && let Some(read) = self.reads.iter().find(|read| read.stalled_for >= stall_min)
        {
            let cause = Resource::Memory;
            return Some(Step::EndRead { id: read.id, cause });
        }
        let worst = self.usages.iter().max_by_key(|usage| usage.pressure())?;
        let cause = worst.resource;
        let is_urgent = match worst.pressure() {
            Pressure::Low => return None,
            Pressure::High => false,
            Pressure::Critical => true,
        };
        if self.is_removing {
            let holds_rows = |read: &&Read| {
                // A stalled one would hold its rows until the file has taken all the room, which a file does not give back.
                let gives_way = is_urgent || read.stalled_for >= STALL_MIN;
                gives_way && read.revision.is_some_and(|at| at < self.compacted)
            };
            return Some(match self.overdue_reads().find(holds_rows) {
                Some(read) => Step::EndRead { id: read.id, cause },
                None => Step::AwaitRemoval { is_urgent },
            });
        }
        let oldest = self.compacted.max(1);
        let half = self.revision - (self.revision - oldest) / 2;
        let revision = if is_urgent && !(cause == Resource::Volume && self.is_dispensable) {
            half.max(oldest + 1)
        } else {
            half.min(self.settled_revision)
        };
        if !self.may_compact || revision <= oldest {
            return None;
        }
        Some(
            match self.before_deletions.map_or(revision, |before| before.min(revision)) {
                revision if revision > oldest => Step::Compact { revision, cause },
                _ => Step::AwaitWatchers,
            },
        )
    }

    /// Whether stalled reads must give their memory back, and no others may add theirs meanwhile.
    pub fn is_short_of_memory(&self) -> bool {
        self.free_memory() < self.spare_memory()
    }

    fn free_memory(&self) -> u64 {
        self.memory_limit.saturating_sub(self.resident_bytes)
    }

    fn spare_memory(&self) -> u64 {
        SPARE_MEMORY_MIN.max(self.memory_limit / 8)
    }

    fn overdue_reads(&self) -> impl Iterator<Item = &Read> {
        self.reads.iter().filter(|read| read.age >= READ_GRACE)
    }

    /// Whether the read has cost more space than is left, or is about to. A snapshot of a full member that takes no writes costs none.
    fn fills_volume(&self, read: &Read) -> bool {
        let (Some(before), Some(available)) = (read.file_bytes, self.volume.available) else {
            return false;
        };
        // Otherwise each stalled snapshot would enlarge the file a little more, until the log has no room.
        if read.stalled_for >= STALL_MIN && available < TIGHT_VOLUME_BYTES && self.revision > self.settled_revision {
            return true;
        }
        // A file shrinks when another one replaces it, and the read keeps the old one.
        let held = match self.volume.file.checked_sub(before) {
            None if self.volume.file < before / 8 * 7 => before,
            grown => grown.unwrap_or(0),
        };
        held > available.max(self.volume.reserve / 4)
    }

    /// Whether the store should commit ahead of its time, because the estimate of the queued changes could decide a step or a
    /// refusal.
    pub fn should_commit(&self) -> bool {
        let is_blurred = |usage: &Usage| self.queued_bytes > usage.free() / QUEUED_PART;
        self.usages.iter().any(is_blurred)
    }

    /// Whether the store should give back every free page, however few they are.
    pub fn should_trim(&self) -> bool {
        let is_awaited = |usage: &Usage| usage.resource == Resource::Volume && usage.demand > 0;
        !self.is_removing && self.usages.iter().any(is_awaited)
    }

    /// Whether the member should defragment its file.
    pub fn should_shrink(&self) -> bool {
        // Free pages refuse no write at the quota, but etcd's alerts compare the file's size with it.
        let is_near = |usage: &Usage| usage.resource == Resource::Quota && self.volume.file >= usage.limit / 10 * 9;
        let fills_quota = self.usages.iter().any(is_near) && self.volume.free_pages() >= self.volume.file / 8;
        fills_quota && self.volume.reserve_beside_copy().is_some() || self.volume.should_shrink()
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
