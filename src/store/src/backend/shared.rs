//! State shared by the handle, the Views and the backend thread: pending rows, the queue of changes, and the flags that
//! decide when the thread works.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use quorate_room::volume::Volume;

use super::applied_batches::AppliedBatches;
use super::change::{Applied, Cost, RowId, SystemTable, SystemWrite};
use super::defragment::{Handover, Touched};
use super::digests::Digests;
use super::disk::WaitingDisk;
use super::error::Error;
use super::observer::Observer;
use super::pending::{Chunk, Pending};
use super::size;
use super::snapshot_export::Image;
use super::synced_log::SyncedLog;
use super::view::Published;
use crate::simulation_hooks::OnWork;

/// A queued change. Its rows are in [`Pending`] too.
#[derive(Debug)]
pub(super) struct Queued {
    pub applied: Applied,
    pub revision: i64,
    pub compacted: i64,
    pub rows: Option<Arc<Chunk>>,
    pub removed: Vec<RowId>,
    pub system: Vec<SystemWrite>,
    pub origin: Option<AppliedBatches>,
    pub cost: Cost,
}

impl Queued {
    /// The keys of all system records that it writes or deletes.
    pub fn records(&self) -> impl Iterator<Item = (SystemTable, Bytes)> {
        let system = self.system.iter().map(|(table, key, _)| (*table, key.clone()));
        let origin = self
            .origin
            .map(|origin| (SystemTable::Origin, AppliedBatches::name(origin.member)));
        system.chain(origin)
    }
}

pub(super) struct Shared {
    pub observer: Arc<dyn Observer>,
    pub pending: Pending,
    pub digests: Digests,
    /// The disk below the current file.
    pub disk: ArcSwap<WaitingDisk>,
    pub control: Mutex<Control>,
    /// Wakes the backend thread.
    pub work: Condvar,
    /// Called instead if there is no backend thread.
    pub on_work: Option<OnWork>,
    /// Wakes callers that wait for a commit, for room in the queue, or for the shutdown.
    pub progress: Condvar,
    /// The last commit, from which new Views are created.
    pub current: ArcSwapOption<Published>,
    /// Bytes that live rows and records need in the file, as of the last commit.
    pub in_use: AtomicU64,
    /// See [`super::Backend::keep_room_for`].
    pub room_bytes: AtomicU64,
    /// See [`crate::Store::missing_room_bytes`].
    pub missing_room_bytes: AtomicU64,
    /// See [`crate::Store::trim_soon`].
    pub is_trim_urgent: AtomicBool,
    /// The free space of the volume after the last commit; `u64::MAX` if it is not known.
    pub available: AtomicU64,
    /// Bytes by which the file will grow when everything queued is committed. Atomic, because every write request reads
    /// it and must not wait for the lock.
    pub queued: AtomicU64,
}

#[derive(Debug, Default)]
pub(super) struct Control {
    pub queue: VecDeque<Queued>,
    /// Bytes that were pushed and are not durable: the queue and the batch being committed.
    pub queued_bytes: usize,
    /// Their share of a full commit.
    pub queued_share: usize,
    /// The part of `queued_share` that removals cause.
    pub removal_share: usize,
    /// See [`super::Backend::removing_bytes`]. For each walk of a compaction: its bytes, and the value of `durable` at which they
    /// are gone, which is `None` until the walk ends.
    pub removing: Vec<(u64, Option<u64>)>,
    /// The sum of their [`Cost::size_change`].
    pub size_change: usize,
    /// See [`super::Options::pending_bytes_max`].
    pub pending_bytes_max: usize,
    /// Bytes in use at the last commit of this process.
    pub in_use: u64,
    /// When the oldest change in the queue arrived.
    pub oldest: Option<Instant>,
    /// When the commit in progress began.
    pub commit_began: Option<Instant>,
    /// Changes pushed, and changes durable, since the start.
    pub pushed: u64,
    pub durable: u64,
    /// Commit at once until this many changes are durable.
    pub flush_to: u64,
    pub applied: Applied,
    pub applied_before: Applied,
    pub log: SyncedLog,
    pub prune: bool,
    /// The first failed read of the file. redb serves nothing after an I/O error, so this ends the backend.
    pub read_failure: Option<Error>,
    /// Rows removed and records written by commits since the last round of a defragmentation. `None` if none is
    /// running.
    pub touched: Option<Touched>,
    pub handover: Option<Box<Handover>>,
    pub stop: Option<Stop>,
    pub role: Role,
    /// Set once, by the first failure; nothing is committed after.
    pub failed: Option<Arc<Error>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// Commit everything queued, then end.
    Commit,
    /// End without a commit, as a crash would. The log still has the queued changes.
    Abandon,
}

/// Whether the store uses this file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    /// Not yet: it was created beside the current file and may still be discarded.
    #[default]
    Inactive,
    Current,
    /// Not any more: it was replaced and has no name, but is kept open for its readers.
    Retired,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

impl Shared {
    /// Wakes the committing thread, or calls `on_work`. Must not be called while the control lock is held.
    pub fn wake(&self) {
        self.work.notify_one();
        if let Some(on_work) = &self.on_work {
            on_work.call();
        }
    }

    pub fn view_dropped(&self) {
        self.control.lock().prune = true;
        self.work.notify_one();
    }

    pub fn read_failed(&self, error: &Error) {
        if !matches!(error, Error::Closed) {
            self.report_corruption(error);
            self.control.lock().read_failure.get_or_insert_with(|| error.clone());
            self.wake();
        }
    }

    /// Tells the observer if corruption has caused this error, which ends the backend.
    pub fn report_corruption(&self, error: &Error) {
        let known = &self.disk.load().damage;
        let damage = match error {
            error if error.is_corruption() => Some(error.damage(false)),
            // Only the reader that has met the page gets the cause.
            Error::Database { source, .. } if matches!(**source, redb::Error::PreviousIo) => {
                known.get().filter(|damage| !damage.is_confined)
            }
            // redb may object to the keys in a corrupt leaf.
            Error::Database { .. } => known.get(),
            _ => None,
        };
        let is_in_use = {
            let control = self.control.lock();
            control.role == Role::Current && control.failed.is_none() && control.read_failure.is_none()
        };
        if let Some(damage) = damage.filter(|_| is_in_use) {
            self.observer.unusable(&damage.what);
            known.note(damage);
        }
    }

    /// The last commit, for reading all of it.
    pub fn image(self: &Arc<Self>) -> Result<Image, Error> {
        let published = self.current.load_full().ok_or(Error::Closed)?;
        Ok(Image::new(published.tables.clone(), self.clone()))
    }

    /// True while the disk has no space for the whole reserve.
    pub fn is_full(&self) -> bool {
        self.disk.load().space().is_full()
    }

    /// Asks the file system for its free space, which [`Shared::volume`] then reports.
    pub fn measure_volume(&self) {
        let available = self.disk.load().disk().available();
        self.available.store(available.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub fn volume(&self) -> Volume {
        let disk = self.disk.load();
        let file = self.current.load().as_ref().map_or(0, |published| published.allocated);
        Volume {
            file,
            in_use: (size::EMPTY + self.in_use.load(Ordering::Relaxed)).min(file),
            available: Some(self.available.load(Ordering::Relaxed)).filter(|bytes| *bytes != u64::MAX),
            reserved: disk.disk().reserved(),
            reserve: disk.reserve_bytes(),
        }
    }

    /// Bytes that the file will need when everything queued is committed.
    pub fn in_use(&self) -> u64 {
        self.in_use.load(Ordering::Relaxed) + self.queued.load(Ordering::Relaxed)
    }
}

impl Control {
    /// Whether the changes of an entry may be committed. The log need not have an entry that the file has already,
    /// which is the case after a snapshot.
    pub fn may_commit(&self, entry: Applied) -> bool {
        self.log.has(entry.index) || entry.index <= self.applied.index
    }

    /// Whether the oldest queued change waits for the log.
    pub fn awaits_log(&self) -> bool {
        let oldest = self.queue.front();
        oldest.is_some_and(|change| !self.may_commit(change.applied))
    }

    /// Fails if no more changes are accepted or committed, and says why.
    pub fn refusal(&self) -> Result<(), Error> {
        if self.role == Role::Retired {
            return Err(Error::Replaced);
        }
        // The committing thread will see this failure and stop. Until then no change may be accepted either.
        if let Some(failure) = &self.read_failure {
            return Err(failure.clone());
        }
        match (&self.failed, self.stop) {
            (Some(source), _) => Err(Error::Poisoned { source: source.clone() }),
            (None, Some(_)) => Err(Error::Closed),
            (None, None) => Ok(()),
        }
    }
}
