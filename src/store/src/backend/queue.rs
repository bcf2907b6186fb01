//! The queue of changes that wait for a commit: who may add to it, and who waits for it.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;

use super::change::NOTICEABLE_BYTES;
use super::committer::Committer;
use super::shared::{Control, Queued};
use super::{Backend, Change, Durable, Error, Options, Worker};

/// A change of the store's size shows only with its commit. So a noticeable one waits only for a part of the interval.
const INTERVAL_PARTS: u32 = 30;
const PART_MIN: Duration = Duration::from_secs(1);

/// Commits are small so that their syncs delay those of the log only briefly. Entries of this size take long anyway, so they
/// get larger commits, which need fewer operations of the device.
const BULK_BYTES: usize = 256 << 10;
const BULK_FACTOR: usize = 4;

impl Options {
    /// How long the oldest queued change waits, unless the commit is full.
    pub(super) fn commit_delay(&self, control: &Control) -> Duration {
        if control.size_change >= NOTICEABLE_BYTES {
            (self.commit_interval / INTERVAL_PARTS)
                .max(PART_MIN)
                .min(self.commit_interval)
        } else {
            self.commit_interval
        }
    }

    /// Whether so much is queued that the commit must not wait. Half of what may be pending is enough, because the
    /// other half gathers during the commit.
    pub(super) fn fills_commit(&self, control: &Control) -> bool {
        control.queued_share >= self.full_commit(control) || control.queued_bytes >= control.pending_bytes_max / 2
    }

    /// The size of a full commit. Each commit writes redb's allocator state, a quarter of a MiB for each 4 GiB of the
    /// file. So commits grow with the file, or each write would cost more the larger the store is.
    fn full_commit(&self, control: &Control) -> usize {
        self.enlarged_commit(control, 1)
    }

    /// The size of a commit that may be `factor` times as large as usual.
    pub(super) fn enlarged_commit(&self, control: &Control, factor: usize) -> usize {
        let changes = (control.pushed - control.durable).max(1) as usize;
        let is_bulk = (control.queued_share - control.removal_share) / changes >= BULK_BYTES;
        let factor = factor * (control.in_use >> 32).max(1) as usize;
        self.commit_bytes
            .saturating_mul(if is_bulk { factor.max(BULK_FACTOR) } else { factor })
    }
}

impl Backend {
    /// Changes [`Options::pending_bytes_max`].
    pub(crate) fn limit_pending(&self, bytes: usize) {
        self.shared.control.lock().pending_bytes_max = bytes;
        self.shared.wake();
    }

    /// See [`crate::Store::pending_percent`].
    pub(crate) fn pending_percent(&self) -> usize {
        let control = self.shared.control.lock();
        control.queued_bytes / control.pending_bytes_max.div_ceil(100).max(1)
    }

    /// Whether so little is queued that [`Backend::push`] will not wait for a commit.
    pub fn is_far_from_blocking(&self) -> bool {
        let control = self.shared.control.lock();
        control.queued_bytes <= control.pending_bytes_max / 4
    }

    /// Makes the change readable at once and queues it for the file. Must be called by one thread, in apply order, and
    /// before the new revision is published, because readers of that revision need the rows. The caller must hold no
    /// lock that readers need, because this blocks while too much is not durable. A change that removes rows never
    /// blocks: see [`Backend::has_room_for_removals`].
    pub fn push(&self, change: Change) -> Result<(), Error> {
        let cost = change.cost();
        let Change {
            applied,
            revision,
            compacted,
            rows,
            removed,
            system,
            origin,
        } = change;
        {
            let mut control = self.shared.control.lock();
            control.refusal()?;
            if control.log.has_failed && !control.may_commit(applied) {
                return Err(Error::AheadOfLog);
            }
            if removed.is_empty() {
                self.await_room(&mut control)?;
            }
        }
        let rows = (!rows.is_empty()).then(|| self.shared.pending.push(rows));
        let mut control = self.shared.control.lock();
        control.refusal()?;
        control.pushed += 1;
        let was_full = self.options.fills_commit(&control);
        let delay_before = self.options.commit_delay(&control);
        control.queued_bytes += cost.bytes;
        control.queued_share += cost.share;
        control.size_change += cost.size_change;
        control.removal_share += cost.removal_share;
        let is_due_earlier =
            !was_full && (self.options.fills_commit(&control) || self.options.commit_delay(&control) < delay_before);
        self.shared.queued.fetch_add(cost.added as u64, Ordering::Relaxed);
        let first = control.oldest.is_none();
        if first {
            control.oldest = Some(Instant::now());
        }
        control.queue.push_back(Queued {
            applied,
            revision,
            compacted,
            rows,
            removed,
            system,
            origin,
            cost,
        });
        drop(control);
        // The committing thread sleeps until the oldest change is due.
        if first || is_due_earlier {
            self.shared.wake();
        }
        Ok(())
    }

    /// Waits until [`Backend::push`] would not block.
    pub(crate) fn wait_for_room(&self) -> Result<(), Error> {
        self.await_room(&mut self.shared.control.lock())
    }

    fn await_room(&self, control: &mut MutexGuard<'_, Control>) -> Result<(), Error> {
        while control.queued_bytes >= control.pending_bytes_max.max(1) {
            control.refusal()?;
            control.flush_to = control.pushed;
            self.await_commit(control)?;
        }
        Ok(())
    }

    /// Waits up to `timeout` until less than a full commit is queued, or removals make up less than half of the queue.
    /// So removals and writes each get half of the commits of a backend that is behind. Returns false on a timeout.
    /// Returns true at once when the backend accepts no more changes, because the queue would never shrink.
    pub(crate) fn has_room_for_removals(&self, timeout: Duration) -> bool {
        let mut control = self.shared.control.lock();
        let is_full = |control: &mut Control| {
            // On a full disk they would only take the room of the entries that can free space.
            let have_their_share = 2 * control.removal_share >= control.queued_share || self.is_stalled();
            have_their_share && self.options.fills_commit(control) && control.refusal().is_ok()
        };
        let waited = self.shared.progress.wait_while_for(&mut control, is_full, timeout);
        !waited.timed_out()
    }

    /// Whether removals wait for a commit.
    pub(crate) fn has_queued_removals(&self) -> bool {
        self.shared.control.lock().removal_share > 0
    }

    /// Notes rows that compaction has taken from the index. Their removal is pushed later.
    pub(crate) fn expect_removals(&self, bytes: u64) {
        let removing = &mut self.shared.control.lock().removing;
        match removing.last_mut() {
            Some((expected, None)) => *expected += bytes,
            _ => removing.push((bytes, None)),
        }
    }

    /// Notes that all expected removals are pushed.
    pub(crate) fn end_removals(&self) {
        let control = &mut *self.shared.control.lock();
        let (pushed, durable) = (control.pushed, control.durable);
        control
            .removing
            .retain_mut(|(_, end)| *end.get_or_insert(pushed) > durable);
    }

    /// At least the bytes of the rows that have left the index, but not yet the file.
    pub(crate) fn removing_bytes(&self) -> u64 {
        let control = self.shared.control.lock();
        let walks = control.removing.iter();
        let unfinished = walks.filter(|(_, end)| end.is_none_or(|end| end > control.durable));
        unfinished.map(|(bytes, _)| bytes).sum()
    }

    /// Like [`Backend::flush`], without waiting.
    pub(crate) fn commit_soon(&self) {
        let mut control = self.shared.control.lock();
        control.flush_to = control.pushed;
        drop(control);
        self.shared.wake();
    }

    /// Waits up to 100 ms for a commit by the backend thread. Without a thread, makes the next commit itself.
    fn await_commit(&self, control: &mut MutexGuard<'_, Control>) -> Result<(), Error> {
        // In a simulation, the log is synced by the thread that would wait here.
        let is_stepped = matches!(self.worker, Worker::Stepped(_));
        if control.awaits_log() && (control.log.has_failed || is_stepped) {
            return Err(Error::AheadOfLog);
        }
        match &self.worker {
            Worker::Thread(_) => {
                self.shared.work.notify_one();
                self.shared.progress.wait_for(control, Duration::from_millis(100));
            }
            Worker::Stepped(committer) => MutexGuard::unlocked(control, || {
                committer.lock().as_mut().map(Committer::step);
            }),
        }
        Ok(())
    }

    /// Makes everything durable that was pushed before the call. Waits for the log, but returns [`Error::DiskFull`]
    /// instead of waiting for space.
    pub fn flush(&self) -> Result<Durable, Error> {
        let mut control = self.shared.control.lock();
        let target = control.pushed;
        control.flush_to = control.flush_to.max(target);
        while control.durable < target {
            control.refusal()?;
            if self.is_stalled() {
                return Err(Error::DiskFull);
            }
            self.await_commit(&mut control)?;
        }
        Ok(Durable {
            last: control.applied,
            last_but_one: control.applied_before,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::{RowId, SystemTable};

    #[test]
    fn only_changes_of_the_size_are_committed_soon() {
        let delay_secs = |change: Change| {
            let control = Control {
                size_change: change.cost().size_change,
                ..Control::default()
            };
            Options::default().commit_delay(&control).as_secs()
        };
        let of_record = |record: Option<Vec<u8>>| Change {
            system: vec![(SystemTable::V2, "name".into(), record.map(Into::into))],
            ..Change::default()
        };
        let removal = Change {
            removed: vec![RowId::ZERO],
            ..Change::default()
        };
        let changes = [of_record(Some(vec![0; 300_000])), of_record(None), removal];
        assert_eq!(changes.map(delay_secs), [30, 1, 1]);
    }

    #[test]
    fn commits_grow_with_the_file_and_with_the_entries() {
        let options = Options {
            commit_bytes: 2 << 20,
            ..Options::default()
        };
        let fills = |in_use_gib: u64, queued_mib: usize| {
            options.fills_commit(&Control {
                in_use: in_use_gib << 30,
                pushed: 1000 * queued_mib as u64,
                queued_share: queued_mib << 20,
                queued_bytes: queued_mib << 20,
                pending_bytes_max: options.pending_bytes_max,
                ..Control::default()
            })
        };
        assert!(!fills(0, 1) && fills(0, 2) && fills(7, 2));
        assert!(!fills(32, 15) && fills(32, 16));
        assert!(fills(4096, 128), "half of what may be pending");
        let bulk = Control {
            pushed: 2,
            queued_share: 2 << 20,
            ..Control::default()
        };
        assert_eq!(options.full_commit(&bulk), 8 << 20);
    }
}
