//! Writes the file. The committer gathers changes until the commit interval is over, enough bytes are queued, or a
//! caller requests a flush. It commits them as one transaction, publishes the new state, and frees rows that no reader
//! needs from memory any more. It works in turns on a thread of its own; a simulation runs the turns itself.

mod space;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use redb::Database;

pub(super) use self::space::Gaps;
use super::change::{Cost, REMOVAL_BYTES_MAX};
use super::database::{self, CommitMetadata};
use super::defragment::{DefragmentCopy, Handover};
use super::error::Error;
use super::shared::{Control, Queued, Role, Shared, Stop};
use super::values::Cutter;
use super::view::{InUse, Published};
use super::{CommitStats, Options};
use crate::planted;
use crate::simulation_hooks::Stopwatch;

pub(super) struct Committer {
    pub db: Database,
    pub in_use: Arc<InUse>,
    pub metadata: CommitMetadata,
    pub cutter: Cutter,
    pub shared: Arc<Shared>,
    pub options: Options,
    /// Files that a defragmentation has replaced, and that had readers at that time.
    pub replaced: Vec<(Arc<InUse>, Database)>,
    /// See [`SLOW_COMMIT`].
    pub was_slow: bool,
    pub exhausted: Option<space::Exhausted>,
    pub gaps: Gaps,
}

enum Work {
    Commit(Vec<Queued>),
    TakeOver(Box<Handover>),
    /// Free what dropped Views have pinned, and try to restore the reserve of a full disk.
    CleanUp,
    Fail(Error),
    Stop,
}

/// Interval of attempts to restore the reserve of a full disk, and of looks at the free space that deletes need.
const SPACE_RETRY: Duration = Duration::from_secs(1);

/// A commit that takes this long has mostly waited for its syncs. The next one may be [`SLOW_COMMIT_FACTOR`] times as
/// large, because the number of syncs would otherwise limit the rate of writes.
const SLOW_COMMIT: Duration = Duration::from_millis(150);
const SLOW_COMMIT_FACTOR: usize = 8;

impl Committer {
    /// Works until the backend is stopped or fails.
    pub fn run(mut self) {
        loop {
            let work = self.next();
            if !self.turn(work) {
                break;
            }
        }
        self.shared.disk.load().space().stop_waiting();
        let mut control = self.shared.control.lock();
        if control.failed.is_none() {
            drop(control);
            return self.close();
        }
        // After a failure the file stays open for readers until the handle is dropped.
        while control.stop.is_none() {
            self.shared.work.wait(&mut control);
        }
    }

    /// Takes one turn if there is something to do, and does not wait otherwise. True if that was a commit.
    pub fn step(&mut self) -> bool {
        let work = {
            let mut control = self.shared.control.lock();
            if control.failed.is_some() {
                return false;
            }
            let is_due = !control.queue.is_empty() && !control.awaits_log();
            self.pick(&mut control, is_due, self.shared.is_full())
        };
        match work {
            Some(work) => matches!(work, Work::Commit(_)) & self.turn(work),
            None => false,
        }
    }

    /// Closes the file after the last turn, unless a turn failed.
    pub fn close(self) {
        // Later reads through a View that is still held return `Closed`.
        self.shared.current.store(None);
        let closed = self
            .db
            .close()
            .map_err(|error| Error::database("close backend file")(error.into()));
        let mut control = self.shared.control.lock();
        control.failed = closed.err().map(Arc::new);
        drop(control);
        self.shared.progress.notify_all();
    }

    /// Does `work`. Returns false after the last turn.
    fn turn(&mut self, work: Work) -> bool {
        let done = match work {
            Work::Commit(batch) => self.commit(batch),
            Work::TakeOver(handover) => return self.finish_copy(*handover),
            Work::Fail(error) => Err(error),
            Work::CleanUp => {
                self.shared.pending.prune();
                self.close_replaced();
                self.look_for_space()
            }
            Work::Stop => return false,
        };
        done.inspect_err(|error| self.fail(error)).is_ok()
    }

    /// Sleeps until there is something to do.
    fn next(&self) -> Work {
        let mut control = self.shared.control.lock();
        let wants_space = control.role == Role::Current && self.wants_space();
        let pause = if self.gaps.goes_on { Duration::ZERO } else { SPACE_RETRY };
        let space_due = wants_space.then(|| Instant::now() + pause);
        loop {
            let due = self.commit_due(&control);
            let now = Instant::now();
            let is_over = |due: Option<Instant>| due.is_some_and(|due| due <= now);
            if let Some(work) = self.pick(&mut control, is_over(due), is_over(space_due)) {
                return work;
            }
            match [due, space_due].into_iter().flatten().min() {
                Some(due) => drop(self.shared.work.wait_until(&mut control, due)),
                None => self.shared.work.wait(&mut control),
            }
        }
    }

    /// Chooses the next turn. `commit` and `space` say whether it is time to commit and to try to restore the reserve.
    fn pick(&self, control: &mut Control, commit: bool, space: bool) -> Option<Work> {
        if control.stop == Some(Stop::Abandon) {
            return Some(Work::Stop);
        }
        if let Some(error) = control.read_failure.take() {
            return Some(Work::Fail(error));
        }
        if control.stop.is_none()
            && control.role != Role::Retired
            && let Some(handover) = control.handover.take()
        {
            return Some(Work::TakeOver(handover));
        }
        if commit {
            control.commit_began = Some(Instant::now());
            return Some(Work::Commit(self.take(control)));
        }
        if control.stop.is_some() {
            return Some(Work::Stop);
        }
        (std::mem::take(&mut control.prune) || space).then_some(Work::CleanUp)
    }

    fn commit_due(&self, control: &Control) -> Option<Instant> {
        let oldest = control.oldest.filter(|_| !control.awaits_log())?;
        let at_once =
            control.stop.is_some() || control.flush_to > control.durable || self.options.fills_commit(control);
        Some(if at_once {
            oldest
        } else {
            oldest + self.options.commit_delay(control)
        })
    }

    /// Takes changes from the queue for one commit: at least one, and together at most a full commit. It leaves those
    /// that wait for the log.
    fn take(&self, control: &mut Control) -> Vec<Queued> {
        let factor = if self.was_slow { SLOW_COMMIT_FACTOR } else { 1 };
        let share_max = self.options.enlarged_commit(control, factor);
        let written_max = self.shared.volume().commit_bytes_max();
        let mut share = 0;
        let mut written = 0;
        let mut count = 0;
        for change in control
            .queue
            .iter()
            .take_while(|change| control.may_commit(change.applied))
        {
            share += change.cost.share;
            if count > 0 && planted!(AppliedOutsideCommit) {
                break;
            }
            // The share guesses which removals rewrite a leaf. The disk must hold the commit if all of them do.
            written += (change.cost.added + change.removed.len() * REMOVAL_BYTES_MAX) as u64;
            if count > 0 && (share > share_max || written > written_max) {
                break;
            }
            count += 1;
        }
        if written > written_max {
            // The rest was due too.
            control.flush_to = control.pushed;
        }
        let batch = control.queue.drain(..count).collect();
        // The time at which the remaining changes arrived is not known. They start a new interval.
        control.oldest = (!control.queue.is_empty()).then(Instant::now);
        batch
    }

    fn commit(&mut self, batch: Vec<Queued>) -> Result<(), Error> {
        let started = Stopwatch::start(self.shared.on_work.as_ref());
        database::raise_format(&self.shared.disk.load_full(), &mut self.metadata)?;
        let metadata = database::commit(&self.db, self.metadata, &mut self.cutter, &batch)?;
        let total = |part: fn(&Cost) -> usize| batch.iter().map(|change| part(&change.cost)).sum::<usize>();
        let freed = self.metadata.size.in_use.saturating_sub(metadata.size.in_use);
        self.gaps.count_changes(freed + total(|cost| cost.added) as u64);
        self.metadata = metadata;
        let chunks = batch.iter().filter_map(|change| change.rows.as_deref());
        self.shared.digests.add(chunks.flat_map(|chunk| &chunk.rows));
        for change in batch.iter().filter(|change| !change.removed.is_empty()) {
            self.shared.digests.remove(&change.removed);
        }
        self.publish()?;
        // Before the waiters are woken, so that after a flush only open Views keep rows in memory.
        self.shared.pending.prune();
        let bytes = total(|cost| cost.bytes);
        {
            let mut control = self.shared.control.lock();
            // Recorded only after the commit is published. A copy takes these records first and the newest commit after
            // them. In the other order it could take the records of a commit that it can't see yet, and would never
            // copy those changes.
            if let Some(touched) = &mut control.touched {
                touched.record(&batch);
            }
            control.commit_began = None;
            control.durable += batch.len() as u64;
            control.queued_bytes -= bytes;
            control.queued_share -= total(|cost| cost.share);
            control.size_change -= total(|cost| cost.size_change);
            control.removal_share -= total(|cost| cost.removal_share);
            self.shared
                .queued
                .fetch_sub(total(|cost| cost.added) as u64, Ordering::Relaxed);
            control.in_use = metadata.size.in_use;
            control.applied = metadata.applied;
            control.applied_before = metadata.applied_before;
        }
        self.shared.progress.notify_all();
        let took = started.elapsed();
        // A fast disk needs as long for a commit of that larger size, and would never return to small ones.
        let is_enlarged = total(|cost| cost.share) > self.options.commit_bytes.saturating_mul(SLOW_COMMIT_FACTOR / 2);
        let slow = if is_enlarged { 2 * SLOW_COMMIT } else { SLOW_COMMIT };
        self.was_slow = took >= slow;
        self.options.observer.committed(CommitStats {
            changes: batch.len(),
            bytes,
            took,
        });
        drop(batch);
        self.close_replaced();
        self.look_for_space()
    }

    /// Finishes the copy and replaces the file by it. A copy that can't be finished is dropped, and the current file
    /// stays. Returns false, as [`Self::turn`] does, when the replacement itself fails: then it is not certain which
    /// file has the name.
    fn finish_copy(&mut self, handover: Handover) -> bool {
        let Handover {
            copy,
            adopt,
            result_sender,
        } = handover;
        let (done, goes_on) = match self.complete(copy) {
            Ok((copy, metadata)) => {
                let done = adopt().and_then(|()| self.replace_file(copy, metadata));
                let goes_on = done.as_ref().inspect_err(|error| self.fail(error)).is_ok();
                (done, goes_on)
            }
            error => (error.map(drop), true),
        };
        // The caller may have given up waiting.
        let _ = result_sender.send(done);
        goes_on
    }

    /// Copies what the last commits changed. No commit can follow before the copy is in use, because this runs on the
    /// committing thread.
    fn complete(&self, mut copy: DefragmentCopy) -> Result<(DefragmentCopy, CommitMetadata), Error> {
        let touched = self.shared.control.lock().touched.take().unwrap_or_default();
        copy.follow(&self.shared.image()?, touched, &|| Ok(()))?;
        let metadata = copy.checked_metadata(&self.metadata)?;
        Ok((copy, metadata))
    }

    fn replace_file(&mut self, copy: DefragmentCopy, metadata: CommitMetadata) -> Result<(), Error> {
        let DefragmentCopy { db, disk, .. } = copy;
        self.metadata = metadata;
        self.exhausted = None;
        let before = std::mem::replace(&mut self.db, db);
        let in_use = std::mem::replace(&mut self.in_use, Arc::new(InUse));
        self.replaced.push((in_use, before));
        {
            let control = self.shared.control.lock();
            // `Backend::stop` sets `stop` under this lock and calls `stop_waiting` on the current disk afterwards.
            // Without the lock, the new disk could begin to wait for space after that, and a shutdown would hang on a
            // full disk.
            let before = self.shared.disk.swap(Arc::new(disk));
            before.space().stop_waiting();
            if control.stop.is_none() && self.shared.on_work.is_none() {
                self.shared.disk.load().wait_for_space(&self.options.observer);
            }
        }
        self.shared.disk.load().replenish();
        self.publish()?;
        self.close_replaced();
        super::warming::start(self.shared.disk.load().downgrade(), self.options.warm_bytes);
        Ok(())
    }

    /// Closes replaced files without readers, which frees their space on the disk.
    fn close_replaced(&mut self) {
        self.replaced.retain(|(in_use, _)| Arc::strong_count(in_use) > 1);
    }

    pub fn publish(&self) -> Result<(), Error> {
        let view = Arc::new(Published::new(
            &self.db,
            self.in_use.clone(),
            self.metadata,
            &self.shared,
        )?);
        self.shared.in_use.store(self.metadata.size.in_use, Ordering::Relaxed);
        self.shared.pending.track(self.metadata.bound, &view);
        self.shared.current.store(Some(view));
        Ok(())
    }

    fn fail(&self, error: &Error) {
        self.shared.report_corruption(error);
        let expected = {
            let mut control = self.shared.control.lock();
            control.failed = Some(Arc::new(error.clone()));
            control.stop.is_some() || control.role != Role::Current
        };
        self.shared.progress.notify_all();
        // During a shutdown the caller of `close` gets the error: a full disk is then no reason for an alarm. The store
        // also does not depend on a file that is not in use yet, or not any more.
        if !expected {
            self.options.observer.fatal(error);
        }
    }
}
