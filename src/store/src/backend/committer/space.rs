//! What the committer does for space on the volume between two commits.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Committer;
use crate::backend::database;
use crate::backend::disk::Trimmed;
use crate::backend::error::{Context, Error};
use crate::backend::shared::Role;

/// redb frees the pages that a commit replaces two commits later.
const EMPTY_COMMITS_MAX: usize = 2;
/// With less space, even an empty commit might have to wait.
const EMPTY_COMMIT_BYTES: u64 = 1 << 20;
/// Fewer new free pages are not worth another attempt.
const TRIM_BYTES_MIN: u64 = 4 << 20;
/// Commits wait for a trim, so a large file gives back only this much at a time. It covers the reserve and the log.
const TRIM_BYTES_MAX: u64 = 256 << 20;

/// The state after a trim that has not found enough. Another one helps only after rows were removed, or a reader has ended.
#[derive(Clone, Copy, Debug)]
pub(in crate::backend) struct Exhausted {
    free_pages: u64,
    held_commits: usize,
}

impl Committer {
    pub(super) fn look_for_space(&mut self) -> Result<(), Error> {
        let (is_copying, is_current) = {
            let control = self.shared.control.lock();
            (control.touched.is_some(), control.role == Role::Current)
        };
        // A copy only borrows its room: it ends as soon as a write needs the reserve.
        if is_copying {
            return Ok(());
        }
        self.restore_reserve();
        if is_current && self.should_trim() {
            self.trim()?;
        }
        let lacks_room = self.shared.volume().room() < self.room_beyond_reserve();
        self.shared.lacks_room.store(lacks_room, Ordering::Relaxed);
        Ok(())
    }

    /// Whether [`Self::look_for_space`] must also run without commits.
    pub(super) fn wants_space(&self) -> bool {
        self.shared.is_full() || self.room_beyond_reserve() > 0 || self.shared.volume().should_trim()
    }

    fn restore_reserve(&self) {
        if self.shared.is_full() {
            self.shared.disk.load().replenish();
        }
        self.shared.measure_volume();
    }

    fn should_trim(&mut self) -> bool {
        let volume = self.shared.volume();
        if !volume.should_trim() {
            self.exhausted = None;
            return false;
        }
        let has_changed = self.exhausted.as_mut().is_none_or(|last| {
            last.free_pages = last.free_pages.min(volume.free_pages());
            let has_lost_reader = Arc::strong_count(&self.in_use) < last.held_commits;
            has_lost_reader || volume.free_pages() >= last.free_pages + TRIM_BYTES_MIN
        });
        has_changed && volume.free_pages() >= TRIM_BYTES_MIN
    }

    /// Gives free pages back to the volume, so that the reserve and the log can have them.
    fn trim(&mut self) -> Result<(), Error> {
        let disk = self.shared.disk.load_full();
        // Counted first, because each read in progress holds one more commit afterwards, and its end would start the next trim.
        let held_commits = Arc::strong_count(&self.in_use);
        for round in 0..=EMPTY_COMMITS_MAX {
            if round > 0 {
                let volume = self.shared.volume();
                if !volume.should_trim() || volume.spare() < EMPTY_COMMIT_BYTES {
                    break;
                }
                database::begin(&self.db)?.commit().during("free replaced pages")?;
            }
            // Nothing depends on the holes. If the disk is faulty, the next commit or the scrub reports that.
            let trimmed = disk.trim(TRIM_BYTES_MAX).unwrap_or(Trimmed::AllFreePages);
            if round == 0 && trimmed == Trimmed::Nothing {
                continue;
            }
            self.publish()?;
            self.restore_reserve();
            self.exhausted = (trimmed == Trimmed::AllFreePages).then(|| Exhausted {
                free_pages: self.shared.volume().free_pages(),
                held_commits,
            });
        }
        Ok(())
    }

    /// The free space that deletes and the queued changes need. A quarter of the reserve is theirs, and the rest is for
    /// writes under way and for compactions. A store without a reserve keeps no room.
    fn room_beyond_reserve(&self) -> u64 {
        let needed = self.shared.room_bytes.load(Ordering::Relaxed) + self.shared.queued.load(Ordering::Relaxed);
        match self.options.reserve_bytes {
            0 => 0,
            reserve => needed.saturating_sub(reserve / 4),
        }
    }
}
