//! The durable store: versions by revision, and system records, in one redb file behind one writer.
//!
//! ```text
//!  apply ── push(Change) ──► pending rows (readable at once)        View = file as of a commit + rows above its bound
//!                       └──► queue ──► backend thread ──► one transaction: rows, removals, system records, applied
//!                                       └──► publishes the next View, frees pending rows that no View needs
//! ```
//!
//! Clients wait for the log only. This file follows it in large commits: by size, and seldom by time.
//! These invariants hold at every moment, power loss included:
//! * a commit ends between two entries and contains both their effects and their applied index;
//! * a commit contains no entry that the member's log has not synced: see [`SyncedLog`];
//! * a commit that was reported durable is there after a restart, and opening the file takes milliseconds;
//! * a value that was pushed and not compacted can be read: above a View's bound from memory, else from the file;
//! * corrupt bytes cause an error and are never returned as data;
//! * after a failed commit nothing more is made durable. A full disk does not count as a failure: see [`disk`].

mod applied_batches;
pub mod change;
mod committer;
#[cfg(any(test, feature = "testing"))]
mod corrupt_value;
mod damage;
mod database;
mod defragment;
mod digests;
pub mod disk;
mod error;
mod forecast;
mod format;
#[cfg(any(test, feature = "testing"))]
mod format_1;
mod observer;
mod options;
mod pending;
mod queue;
mod repack;
mod scrub;
mod shared;
mod size;
mod snapshot_builder;
mod snapshot_export;
mod snapshot_format;
mod snapshot_import;
mod synced_log;
mod values;
mod view;
mod warming;

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use quorate_room::volume::Volume;

pub use self::applied_batches::AppliedBatches;
pub(crate) use self::change::REMOVAL_BYTES_MAX;
pub use self::change::{Applied, Change, Encode, Record, Row, RowId, SystemTable, SystemWrite};
use self::committer::{Committer, Gaps};
#[cfg(any(test, feature = "testing"))]
pub use self::corrupt_value::corrupt_value;
pub use self::damage::Damage;
use self::database::{CommitMetadata, Opened};
pub(crate) use self::defragment::Adopt;
use self::defragment::{CheckCancelled, DefragmentCopy, Handover, Touched};
pub(crate) use self::digests::{Digest, Digests, NewRun, RunBuilder};
use self::disk::{BulkWriter, Disk, FileLocation, Location, WaitingDisk};
pub use self::error::Error;
pub(crate) use self::forecast::SizeForecast;
pub use self::format::{Format, MetaRow};
pub(crate) use self::format::{decode_meta, put_varint, take_varint};
#[cfg(any(test, feature = "testing"))]
pub use self::format_1::rewrite_in_format_1;
pub use self::observer::{CommitStats, CompactionSlice, Observer};
pub use self::options::Options;
use self::pending::Pending;
pub use self::scrub::{LostValue, PageScrub, ValueScrub};
use self::shared::{Control, Role, Shared, Stop};
pub(crate) use self::size::{record_file_bytes, tombstones_cost};
pub(crate) use self::snapshot_builder::SnapshotBuilder;
pub(crate) use self::snapshot_export::{Image, Pieces};
pub(crate) use self::snapshot_format::StreamRow;
pub(crate) use self::snapshot_import::{Import, OnRows};
pub use self::synced_log::SyncedLog;
use self::values::Cutter;
pub use self::view::View;
use self::view::{InUse, Published};
use crate::simulation_hooks::OnWork;

/// The state of the last commit, as found when the file is opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The last entry whose effects are in the file. The log is replayed from the next one.
    pub applied: Applied,
    pub applied_before: Applied,
    /// 0 if nothing was ever committed to the file.
    pub revision: i64,
    pub compacted: i64,
    /// If the file was created from another member's snapshot: the last entry in that snapshot.
    pub installed: Option<Applied>,
    /// True if redb had to scan the whole file to open it. A crash alone does not cause that.
    pub walked: bool,
}

/// The entries whose effects are durable in the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Durable {
    pub last: Applied,
    /// The last entry of the commit before. The log may be purged up to here.
    pub last_but_one: Applied,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    /// The part of `total_bytes` that a defragmentation would keep. Both are as of the last commit.
    pub in_use_bytes: u64,
    /// Space that the file occupies on the disk.
    pub total_bytes: u64,
    /// Rows held in memory, because they are not in the file yet or an open View is older than their commit.
    pub pending_bytes: u64,
}

/// A round that copied less than this is the last one before the handover, because commits wait while the rest is
/// copied.
const COPY_LEFT_BYTES: usize = 1 << 20;
/// Rounds of copying before the handover starts in any case: if clients write faster than the copy reads, the rounds
/// never get small.
const COPY_ROUNDS_MAX: usize = 10;
/// How often a defragmentation that waits for the committing thread checks whether it should give up.
const HANDOVER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The handle. If it is dropped without [`Backend::close`], queued changes are not committed; the log still has them,
/// as after a crash.
pub struct Backend {
    shared: Arc<Shared>,
    options: Options,
    worker: Worker,
}

/// The thread that commits.
// A store has one worker, so its size does not matter.
#[allow(clippy::large_enum_variant)]
enum Worker {
    Thread(Option<JoinHandle<()>>),
    /// On the calling thread: callers that wait for a commit make it themselves, and a simulation calls `commit_step`.
    Stepped(Mutex<Option<Committer>>),
}

impl Backend {
    /// Opens the file at `path`, or creates it. A crash during creation leaves either no file or a complete one.
    pub fn open(path: &Path, options: Options) -> Result<(Self, Recovered), Error> {
        Self::open_in(&FileLocation::new(path), options)
    }

    /// Like [`Backend::open`], for any implementation of [`Location`].
    pub fn open_in(location: &dyn Location, options: Options) -> Result<(Self, Recovered), Error> {
        Self::open_with(location, options, None)
    }

    /// With `on_work`, the backend has no thread of its own and calls `on_work` when there may be something to commit.
    pub(crate) fn open_with(
        location: &dyn Location,
        options: Options,
        on_work: Option<OnWork>,
    ) -> Result<(Self, Recovered), Error> {
        let disk = match location.current()? {
            Some(disk) => disk,
            None => {
                let disk = location.incoming()?;
                let writer = BulkWriter::new(disk.clone(), 0, options.cached_bytes);
                drop(database::open(
                    WaitingDisk::new(writer.clone(), 0),
                    options.cache_bytes,
                )?);
                writer.finish().map_err(Error::disk("make backend file"))?;
                location.adopt()?;
                disk
            }
        };
        let (backend, recovered) = Self::open_inactive(disk, options, on_work)?;
        backend.activate();
        Ok((backend, recovered))
    }

    /// Like [`Backend::open`], for any implementation of [`Disk`].
    pub fn open_disk(disk: Arc<dyn Disk>, options: Options) -> Result<(Self, Recovered), Error> {
        let (backend, recovered) = Self::open_inactive(disk, options, None)?;
        backend.activate();
        Ok((backend, recovered))
    }

    /// Opens a file that the store does not use yet. A failure is returned to the caller and does not stop the process.
    pub(crate) fn open_inactive(
        disk: Arc<dyn Disk>,
        options: Options,
        on_work: Option<OnWork>,
    ) -> Result<(Self, Recovered), Error> {
        let stepped = on_work.is_some();
        let disk = WaitingDisk::new(disk, options.reserve_bytes);
        let Opened { db, metadata, walked } =
            database::open_with(disk.clone(), options.cache_bytes, options.check_all)?;
        let CommitMetadata {
            applied,
            applied_before,
            revision,
            compacted,
            size,
            format: _,
            placement: _,
            bound: _,
            installed,
        } = metadata;
        let shared = Arc::new(Shared {
            observer: options.observer.clone(),
            pending: Pending::default(),
            digests: Digests::new(options.digest_bytes),
            disk: ArcSwap::from_pointee(disk),
            control: Mutex::new(Control {
                applied,
                applied_before,
                pending_bytes_max: options.pending_bytes_max,
                ..Control::default()
            }),
            work: Condvar::new(),
            on_work,
            progress: Condvar::new(),
            current: ArcSwapOption::empty(),
            in_use: AtomicU64::new(size.in_use),
            room_bytes: AtomicU64::new(0),
            missing_room_bytes: AtomicU64::new(0),
            is_trim_urgent: AtomicBool::new(false),
            available: AtomicU64::new(u64::MAX),
            queued: AtomicU64::new(0),
        });
        let committer = Committer {
            db,
            in_use: Arc::new(InUse),
            metadata,
            cutter: Cutter::default(),
            shared: shared.clone(),
            options: options.clone(),
            replaced: Vec::new(),
            was_slow: false,
            exhausted: None,
            gaps: Gaps::default(),
        };
        committer.publish()?;
        let worker = if stepped {
            Worker::Stepped(Mutex::new(Some(committer)))
        } else {
            let thread = std::thread::Builder::new()
                .name("backend".into())
                .spawn(move || committer.run());
            let thread = thread.map_err(|source| Error::File {
                doing: "start the thread of backend file",
                path: Path::new("").to_owned(),
                source: Arc::new(source),
            })?;
            Worker::Thread(Some(thread))
        };
        let recovered = Recovered {
            applied,
            applied_before,
            revision,
            compacted,
            installed: (installed.index > 0).then_some(installed),
            walked,
        };
        Ok((
            Self {
                shared,
                options,
                worker,
            },
            recovered,
        ))
    }

    /// Makes this the store's current file: from now on a write without space waits for space, and a failure is
    /// reported to [`Observer::fatal`].
    pub(crate) fn activate(&self) {
        self.shared.control.lock().role = Role::Current;
        let disk = self.shared.disk.load();
        // A backend without a thread commits on its caller's thread, which must not block until the disk has space.
        if let Worker::Thread(_) = self.worker {
            disk.wait_for_space(&self.options.observer);
        }
        disk.replenish();
        self.shared.measure_volume();
        warming::start(disk.downgrade(), self.options.warm_bytes);
    }

    /// Called when another file has replaced this one. Drops queued changes and commits no more; open Views can still
    /// read.
    pub(crate) fn retire(&self) {
        let mut control = self.shared.control.lock();
        control.role = Role::Retired;
        control.queue.clear();
        control.oldest = None;
        drop(control);
        self.shared.disk.load().space().stop_waiting();
        self.shared.work.notify_all();
        self.shared.progress.notify_all();
    }

    /// The last durable state, for reading all of it. Unlike a View it pins no rows in memory.
    pub(crate) fn image(&self) -> Result<Image, Error> {
        self.shared.image()
    }

    /// Copies all live data into a new file on `disk`, which must be empty. Then calls `adopt` to rename that file, and
    /// uses it from then on. Commits, reads and Views continue meanwhile. `check_cancelled` is called after every few
    /// MiB and can cancel the copy by an error. After an error the current file stays in use, unless the backend itself
    /// has failed.
    pub(crate) fn defragment(
        &self,
        disk: Arc<dyn Disk>,
        adopt: Adopt,
        check_cancelled: CheckCancelled<'_>,
    ) -> Result<(), Error> {
        // First, because the committer would otherwise take back what the copy borrows.
        self.shared.control.lock().touched = Some(Touched::default());
        let copied = self.borrow_for_copy().and_then(|reserved| {
            let check_cancelled = || {
                check_cancelled()?;
                self.shared.control.lock().refusal()?;
                // The current file has priority.
                if self.volume().reserved < reserved || self.is_stalled() {
                    Err(Error::NoSpaceForCopy)
                } else {
                    Ok(())
                }
            };
            let copy = self.copy(disk, &check_cancelled).map_err(|error| match error {
                error if error.is_no_space() => Error::NoSpaceForCopy,
                error => error,
            })?;
            self.hand_over(copy, adopt, &check_cancelled)
        });
        self.shared.control.lock().touched = None;
        copied
    }

    /// Makes room for a copy of the file. Returns the size that the reserve must keep meanwhile.
    fn borrow_for_copy(&self) -> Result<u64, Error> {
        self.shared.measure_volume();
        let volume = self.volume();
        // Only an attempt shows how small the values of format 1 get.
        let attempt = self.can_compress().then_some(volume.reserve);
        let kept = volume.reserve_beside_copy().or(attempt).ok_or(Error::NoSpaceForCopy)?;
        if kept >= volume.reserved {
            return Ok(kept);
        }
        self.release_reserve(volume.reserved - kept);
        Ok(self.volume().reserved)
    }

    fn copy(&self, disk: Arc<dyn Disk>, check_cancelled: CheckCancelled<'_>) -> Result<DefragmentCopy, Error> {
        check_cancelled()?;
        let mut copy = DefragmentCopy::of(&self.shared.image()?, disk, &self.options, check_cancelled)?;
        for _ in 0..COPY_ROUNDS_MAX {
            let touched = self.shared.control.lock().touched.replace(Touched::default());
            let bytes = copy.follow(&self.shared.image()?, touched.unwrap_or_default(), check_cancelled)?;
            check_cancelled()?;
            if bytes < COPY_LEFT_BYTES {
                break;
            }
        }
        Ok(copy)
    }

    fn hand_over(&self, copy: DefragmentCopy, adopt: Adopt, check_cancelled: CheckCancelled<'_>) -> Result<(), Error> {
        let (result_sender, result_receiver) = mpsc::channel();
        self.shared.control.lock().handover = Some(Box::new(Handover {
            copy,
            adopt,
            result_sender,
        }));
        self.shared.wake();
        loop {
            if let Worker::Stepped(committer) = &self.worker {
                committer.lock().as_mut().map(Committer::step);
            }
            match result_receiver.recv_timeout(HANDOVER_POLL_INTERVAL) {
                Ok(done) => return done,
                Err(mpsc::RecvTimeoutError::Disconnected) => return Err(Error::Closed),
                Err(mpsc::RecvTimeoutError::Timeout) => {}
            }
            if let Err(error) = check_cancelled() {
                // If the committing thread has already taken the handover, it can't be cancelled any more: wait for its
                // outcome.
                if self.shared.control.lock().handover.take().is_some() {
                    return Err(error);
                }
            }
        }
    }

    pub(crate) fn digests(&self) -> &Digests {
        &self.shared.digests
    }

    /// The format of the file as of the last commit.
    pub(crate) fn format(&self) -> Format {
        let published = self.shared.current.load();
        published
            .as_ref()
            .map_or_else(Format::default, |published| published.tables.metadata.format)
    }

    /// Whether the file may have values of format 1 that a defragmentation would compress.
    pub fn can_compress(&self) -> bool {
        let published = self.shared.current.load();
        let has_whole_values = |published: &Arc<Published>| published.tables.metadata.placement.has_whole_values();
        published.as_ref().is_some_and(has_whole_values)
    }

    /// Lets the backend commit the entries that the log has synced.
    pub(crate) fn set_synced_log(&self, log: SyncedLog) {
        let mut control = self.shared.control.lock();
        let has_waited = control.awaits_log();
        control.log = log;
        let can_go_on = has_waited && !control.awaits_log();
        drop(control);
        if can_go_on {
            self.shared.wake();
        }
    }

    /// Whether a commit waits for space on the disk.
    pub(crate) fn is_stalled(&self) -> bool {
        self.shared.disk.load().space().is_stalled()
    }

    /// See [`crate::Store::commit_pending_for`].
    pub(crate) fn commit_pending_for(&self) -> Duration {
        if self.is_stalled() {
            return Duration::ZERO;
        }
        let began = self.shared.control.lock().commit_began;
        began.map_or(Duration::ZERO, |began| began.elapsed())
    }

    /// Makes one commit, for a backend without a thread. Returns false if nothing is queued.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn commit_step(&self) -> Result<bool, Error> {
        let Worker::Stepped(committer) = &self.worker else {
            return Ok(false);
        };
        let committed = committer.lock().as_mut().is_some_and(Committer::step);
        match self.failure() {
            Some(source) => Err(Error::Poisoned { source }),
            None => Ok(committed),
        }
    }

    /// The value of a row that is still in memory.
    pub(crate) fn pending_value(&self, id: RowId) -> Option<Bytes> {
        self.shared.pending.get(id)
    }

    /// The last commit and everything pushed since.
    pub fn view(&self) -> Result<View, Error> {
        let published = self.shared.current.load_full().ok_or(Error::Closed)?;
        Ok(View::new(published, self.shared.clone()))
    }

    pub fn durable(&self) -> Durable {
        let control = self.shared.control.lock();
        Durable {
            last: control.applied,
            last_but_one: control.applied_before,
        }
    }

    /// The space that the file will need when everything queued is committed. The quota check uses this.
    pub fn in_use_bytes(&self) -> u64 {
        self.shared.in_use()
    }

    /// The part of [`Self::in_use_bytes`] that is in the file.
    pub fn committed_bytes(&self) -> u64 {
        self.shared.in_use.load(Ordering::Relaxed)
    }

    /// The part of [`Self::in_use_bytes`] that waits for a commit.
    pub fn queued_bytes(&self) -> u64 {
        self.shared.queued.load(Ordering::Relaxed)
    }

    pub fn sizes(&self) -> Sizes {
        let published = self.shared.current.load();
        let (needed, total_bytes) = published.as_ref().map_or_else(Default::default, |published| {
            (published.tables.metadata.size, published.allocated)
        });
        Sizes {
            in_use_bytes: (size::EMPTY + needed.in_use).min(total_bytes),
            total_bytes,
            pending_bytes: self.shared.pending.bytes() as u64,
        }
    }

    /// True while the disk has no space for the whole reserve.
    pub fn is_full(&self) -> bool {
        self.shared.is_full()
    }

    /// Whether the disk has room for writes that make the store grow. Cheap enough to call for every request.
    pub(crate) fn admits_growth(&self) -> bool {
        let has_space = !self.is_full() || !self.is_stalled() && self.volume().admits_growth();
        has_space && self.missing_room_bytes() == 0
    }

    pub(crate) fn missing_room_bytes(&self) -> u64 {
        self.shared.missing_room_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn volume(&self) -> Volume {
        self.shared.volume()
    }

    pub(crate) fn measure_volume(&self) {
        self.shared.measure_volume();
    }

    /// See [`crate::Store::trim_soon`].
    pub fn trim_soon(&self) {
        // It does not wake the committer, or each refused write would cause an attempt to restore the reserve.
        self.shared.is_trim_urgent.store(true, Ordering::Relaxed);
    }

    /// Gives a part of the reserve back to the volume. False if none was left.
    pub(crate) fn release_reserve(&self, bytes: u64) -> bool {
        self.shared.disk.load().release(bytes).unwrap_or(false)
    }

    /// Sets the number and the bytes of the live keys. Deletes and expiring leases can't be refused
    /// on a full disk, and only the compaction after them frees space. So their tombstones must always fit.
    pub(crate) fn keep_room_for(&self, keys: u64, key_bytes: u64) {
        let room_bytes = tombstones_cost(keys, key_bytes);
        self.shared.room_bytes.store(room_bytes, Ordering::Relaxed);
    }

    pub(crate) fn room_bytes(&self) -> u64 {
        self.shared.room_bytes.load(Ordering::Relaxed)
    }

    /// The corruption that a read or a scrub has found in the file.
    pub fn damage(&self) -> Option<Damage> {
        self.shared.disk.load().damage.get()
    }

    pub(crate) fn set_damage_final(&self, is_final: bool) {
        self.shared
            .disk
            .load()
            .damage
            .is_final
            .store(is_final, Ordering::Relaxed);
    }

    pub(crate) fn is_damage_final(&self) -> bool {
        self.shared.disk.load().damage.is_final.load(Ordering::Relaxed)
    }

    pub(crate) fn forget_damage(&self) {
        self.shared.disk.load().damage.forget();
    }

    /// Reports an error that has ended the apply of entries, if it is corruption.
    pub(crate) fn apply_failed(&self, error: &Error) {
        self.shared.report_corruption(error);
    }

    /// The error after which nothing more is made durable, if there was one.
    pub fn failure(&self) -> Option<Arc<Error>> {
        self.shared.control.lock().failed.clone()
    }

    /// Commits what is queued and stops the thread. On a full disk it does not wait for space: the log still has the
    /// rest.
    pub fn close(mut self) -> Result<(), Error> {
        let flushed = self.flush();
        self.stop(Stop::Commit);
        flushed?;
        match self.failure() {
            Some(source) => Err(Error::Poisoned { source }),
            None => Ok(()),
        }
    }

    fn stop(&mut self, how: Stop) {
        let thread = match &mut self.worker {
            Worker::Thread(thread) => thread.take(),
            Worker::Stepped(committer) => {
                let committer = committer.get_mut().take();
                return committer
                    .into_iter()
                    .for_each(|committer| self.stop_here(committer, how));
            }
        };
        let Some(thread) = thread else { return };
        let retired = {
            let mut control = self.shared.control.lock();
            control.stop = Some(how);
            control.role == Role::Retired
        };
        self.shared.disk.load().space().stop_waiting();
        self.shared.work.notify_all();
        self.shared.progress.notify_all();
        if retired {
            // The last reader of a replaced file may be dropped on a thread that must not block, so don't join. What
            // the thread still writes does not matter, because the file has been removed.
            return;
        }
        // A panic of the thread has been reported by the panic hook; there is nothing to add.
        let _ = thread.join();
        self.shared.current.store(None);
    }

    fn stop_here(&self, mut committer: Committer, how: Stop) {
        self.shared.control.lock().stop = Some(how);
        while committer.step() {}
        match self.failure() {
            Some(_) => self.shared.current.store(None),
            None => committer.close(),
        }
    }
}

/// Records that the closed file was received whole, so that a log need not have the entries that were applied to it.
pub(crate) fn mark_installed(location: &dyn Location, cache_bytes: usize) -> Result<(), Error> {
    let disk = location.current()?.ok_or(Error::Closed)?;
    database::mark_installed(database::open(WaitingDisk::new(disk, 0), cache_bytes)?)
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.stop(Stop::Abandon);
    }
}
