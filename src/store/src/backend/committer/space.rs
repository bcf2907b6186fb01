//! What the committer does for space on the volume between two commits.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Committer;
use crate::backend::database;
use crate::backend::disk::Trimmed;
use crate::backend::error::{Context, Error};
use crate::backend::repack::{GAPS_PART, Repack, Repacked};
use crate::backend::shared::Role;

/// redb frees the pages that a commit replaces two commits later.
const EMPTY_COMMITS_MAX: usize = 2;
/// With less space, even an empty commit might have to wait.
const EMPTY_COMMIT_BYTES: u64 = 1 << 20;
/// Fewer new free pages are not worth another attempt, unless writes wait for them.
const TRIM_BYTES_MIN: u64 = 4 << 20;
/// Commits wait for a trim, so a large file gives back only this much at a time. It covers the reserve and the log.
const TRIM_BYTES_MAX: u64 = 256 << 20;

/// A slice of a repack takes at most this part of the spare space, because its old pages come back only after its commit.
const SLICE_PART: u64 = 8;
/// A smaller one would free less than its commit writes.
const SLICE_BYTES_MIN: usize = 256 << 10;

/// The state after a trim that has not found enough. Another one helps only after a commit, or when a reader has ended.
#[derive(Clone, Copy, Debug)]
pub(in crate::backend) struct Exhausted {
    free_pages: u64,
    held_commits: usize,
    durable_changes: u64,
}

/// The progress against the gaps within pages.
#[derive(Debug, Default)]
pub(in crate::backend) struct Gaps {
    /// It rests while the volume has room.
    pass: Option<Repack>,
    /// What commits have added or freed since the last pass began. Without changes, another pass would find no new gaps.
    changed_bytes: Option<u64>,
    /// The last turn has taken a slice, so the next one is due.
    pub(super) goes_on: bool,
}

impl Gaps {
    pub(super) fn count_changes(&mut self, bytes: u64) {
        self.changed_bytes = self.changed_bytes.map(|changed| changed + bytes);
    }
}

impl Committer {
    pub(super) fn look_for_space(&mut self) -> Result<(), Error> {
        self.gaps.goes_on = false;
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
        if is_current && self.exhausted.is_some() {
            self.repack()?;
        }
        let missing = self.missing_room_bytes();
        self.shared.missing_room_bytes.store(missing, Ordering::Relaxed);
        Ok(())
    }

    /// Whether [`Self::look_for_space`] must also run without commits.
    pub(super) fn wants_space(&self) -> bool {
        self.shared.is_full() || self.room_beyond_reserve() > 0 || self.shared.volume().should_trim()
    }

    fn missing_room_bytes(&self) -> u64 {
        self.room_beyond_reserve().saturating_sub(self.shared.volume().room())
    }

    /// Whether the reserve, the log or the tombstones need the space of the free pages.
    fn is_short(&self) -> bool {
        self.shared.volume().should_trim() || self.missing_room_bytes() > 0
    }

    fn restore_reserve(&self) {
        if self.shared.is_full() {
            self.shared.disk.load().replenish();
        }
        self.shared.measure_volume();
    }

    fn should_trim(&mut self) -> bool {
        let is_urgent = self.shared.is_trim_urgent.swap(false, Ordering::Relaxed);
        if !self.is_short() {
            self.exhausted = None;
            return false;
        }
        let volume = self.shared.volume();
        let has_changed = self.exhausted.as_mut().is_none_or(|last| {
            last.free_pages = last.free_pages.min(volume.free_pages());
            let has_lost_reader = Arc::strong_count(&self.in_use) < last.held_commits;
            // The figure for the free pages is an estimate, which can miss a few of them.
            let may_have_more = is_urgent && self.shared.control.lock().durable > last.durable_changes;
            has_lost_reader || may_have_more || volume.free_pages() >= last.free_pages + TRIM_BYTES_MIN
        });
        has_changed && (is_urgent || volume.free_pages() >= TRIM_BYTES_MIN)
    }

    /// Gives free pages back to the volume, so that the reserve and the log can have them.
    fn trim(&mut self) -> Result<(), Error> {
        let disk = self.shared.disk.load_full();
        // Counted first, because each read in progress holds one more commit afterwards, and its end would start the next trim.
        let held_commits = Arc::strong_count(&self.in_use);
        for round in 0..=EMPTY_COMMITS_MAX {
            if round > 0 {
                if !self.is_short() || self.shared.volume().spare() < EMPTY_COMMIT_BYTES {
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
                durable_changes: self.shared.control.lock().durable,
            });
        }
        Ok(())
    }

    /// Repacks one slice, if the volume is still short although a trim has taken all free pages.
    fn repack(&mut self) -> Result<(), Error> {
        let volume = self.shared.volume();
        let affordable = (volume.spare() / SLICE_PART) as usize;
        // The committer and the last commit count too. A reader of an older one would keep the old pages beside the new ones.
        let has_old_reader = Arc::strong_count(&self.in_use) > 2;
        let is_removing = self.shared.control.lock().removal_share > 0;
        if !self.is_short() || affordable < SLICE_BYTES_MIN || has_old_reader || is_removing {
            return Ok(());
        }
        let gaps = &mut self.gaps;
        let gain_min = volume.file / GAPS_PART;
        let has_changed = gaps.changed_bytes.is_none_or(|changed| changed >= gain_min);
        if gaps.pass.is_none() && has_changed && volume.free_pages() >= gain_min {
            gaps.pass = Some(Repack::default());
            gaps.changed_bytes = Some(0);
        }
        let Some(pass) = &mut gaps.pass else { return Ok(()) };
        gaps.goes_on = true;
        let bytes = self.options.commit_bytes.clamp(SLICE_BYTES_MIN, affordable);
        match pass.step(&self.db, &self.shared.disk.load_full(), bytes)? {
            Repacked::Slice => {
                self.publish()?;
                self.shared.measure_volume();
                self.trim()?;
            }
            Repacked::Nothing => {}
            Repacked::All => gaps.pass = None,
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
