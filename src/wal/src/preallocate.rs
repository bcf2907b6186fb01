//! Prepares segments before the writer needs them, and recycles purged ones.
//!
//! A segment is allocated or recycled before the writer gets it, so no write to it runs out of space. Its header, its
//! name and its length are synced. A helper thread does this while the writer fills the segment before.
//!
//! A purged segment is renamed, and the rename is synced, before the file is written to again. Otherwise a crash could
//! bring the file back as part of the log, with other contents.
//!
//! The disk is queried for its free space before a segment is allocated. If that is too little for a whole segment, a
//! smaller one is created. With a quota the free space may be wrong, and only an attempt shows that the disk is full; such
//! attempts are repeated less and less often.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use quorate_types::Backoff;

use crate::disk::{Disk, File};
use crate::format::{encode_header, usable};
use crate::segment::{self, SegmentId};
use crate::{Error, Options};

/// Size of a log's first segment.
const FIRST_BYTES: u64 = 4 << 20;
/// A disk with less free space than this counts as full. A prepared segment must hold several batches of maximum size
/// besides the space that is kept for deletes and compactions. With less, a full disk would be noticed too late to
/// refuse client writes.
const REDUCED_BYTES_MIN: u64 = 8 << 20;
/// How often the helper thread queries a full disk for its free space.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The pauses between attempts that write to the disk and fail.
const BACKOFF: Backoff = Backoff::doubling(RETRY_INTERVAL, Duration::from_secs(30));

/// A segment ready for use.
#[derive(Clone, Debug)]
pub(crate) struct PreparedSegment {
    pub id: SegmentId,
    pub bytes: u64,
    pub file: Arc<dyn File>,
    /// Its blocks were written before. See [`crate::zeros_ahead`].
    pub is_recycled: bool,
}

/// A purged segment kept for reuse.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spare {
    pub id: SegmentId,
    pub bytes: u64,
}

/// Whether overwriting the file takes new space. Such a segment is not reused, because on a full disk it could not be
/// written to. It was created by an earlier version, or copied here by an operator.
pub(crate) fn is_copied_on_write(disk: &dyn Disk, path: &Path) -> bool {
    disk.is_copied_on_write(path).unwrap_or(false)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SegmentRequest {
    id: SegmentId,
    /// Desired size. The segment may be smaller if the disk has too little space.
    bytes: u64,
    /// It must have room for one record of this many bytes.
    need: u64,
}

impl SegmentRequest {
    fn is_met_by(&self, id: SegmentId, bytes: u64) -> bool {
        self.id == id && usable(bytes) >= self.need
    }

    /// Acceptable sizes, the largest first.
    fn sizes(self) -> impl Iterator<Item = u64> {
        std::iter::successors(Some(self.bytes), |bytes| Some(bytes / 2)).take_while(move |bytes| {
            *bytes == self.bytes || (*bytes >= REDUCED_BYTES_MIN && usable(*bytes) >= self.need)
        })
    }
}

/// Why the last attempt to create a segment failed.
#[derive(Debug)]
struct FailedAttempt {
    error: Error,
    /// When the helper thread tries again. `None` without a helper thread: then every call of [`Preparer::work`] tries.
    until: Option<Instant>,
    /// The attempt had to write to the disk to find out, so callers get this error until the next regular attempt.
    costly: bool,
}

#[derive(Debug, Default)]
struct State {
    request: Option<SegmentRequest>,
    ready: Option<PreparedSegment>,
    /// Cleared before the next attempt.
    failed: Option<FailedAttempt>,
    /// Grows with each costly failure. A success clears it.
    backoff: Option<Backoff>,
    owner: u64,
    /// Purged segments that still have their names.
    freed: Vec<Spare>,
    spares: Vec<Spare>,
    stop: bool,
}

impl State {
    fn fail(&mut self, error: Error, costly: bool, background: bool) {
        let pause = if costly {
            self.backoff.get_or_insert(BACKOFF).next_delay()
        } else {
            RETRY_INTERVAL
        };
        let until = background.then(|| Instant::now() + pause);
        self.failed = Some(FailedAttempt { error, until, costly });
    }
}

/// Why a segment was not created.
struct CreateError {
    error: Error,
    costly: bool,
}

impl From<Error> for CreateError {
    fn from(error: Error) -> Self {
        Self { error, costly: true }
    }
}

/// Shared by the writer, which takes new segments and returns purged ones, and the helper thread, which prepares them.
pub(crate) struct Preparer {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    pub(crate) segment_bytes: u64,
    spares_max: usize,
    state: Mutex<State>,
    changed: Condvar,
    /// Held by the thread that creates, renames or removes files.
    working: Mutex<()>,
    background: bool,
    space: Arc<AtomicBool>,
}

impl Preparer {
    pub(crate) fn new(disk: Arc<dyn Disk>, options: &Options) -> Self {
        Self {
            disk,
            dir: options.dir.clone(),
            segment_bytes: options.segment_bytes,
            spares_max: options.spare_segments,
            state: Mutex::default(),
            changed: Condvar::new(),
            working: Mutex::new(()),
            background: options.prepare_ahead,
            space: Arc::new(AtomicBool::new(true)),
        }
    }

    /// Takes over what recovery found: the spares, the prepared next segment if there is one, and the log's owner.
    pub(crate) fn adopt(&self, spares: Vec<Spare>, ready: Option<PreparedSegment>, owner: u64) {
        let mut state = self.state.lock();
        state.spares = spares;
        state.ready = ready;
        state.owner = owner;
    }

    /// False while the disk has no space for the next segment.
    pub(crate) fn space(&self) -> &Arc<AtomicBool> {
        &self.space
    }

    /// Bytes of entries that fit in the prepared segment; 0 if none is ready.
    pub(crate) fn ready_bytes(&self) -> u64 {
        self.state.lock().ready.as_ref().map_or(0, |ready| usable(ready.bytes))
    }

    /// True while a segment is requested, and neither ready nor refused yet.
    pub(crate) fn is_preparing(&self) -> bool {
        let state = self.state.lock();
        state.request.is_some() && state.failed.is_none() && !state.stop
    }

    /// Size of the segment that follows one of `before` bytes, or of the first segment.
    pub(crate) fn bytes_after(&self, before: Option<u64>) -> u64 {
        before
            .map_or(FIRST_BYTES, |before| before.saturating_mul(2))
            .min(self.segment_bytes)
    }

    /// Creates the first segment of a new log, on the caller's thread.
    pub(crate) fn create_first(&self) -> Result<PreparedSegment, Error> {
        self.create(SegmentRequest {
            id: SegmentId::FIRST,
            bytes: self.bytes_after(None),
            need: 0,
        })
        .map_err(|refusal| refusal.error)
    }

    /// Requests a segment before it is needed.
    pub(crate) fn request(&self, id: SegmentId, bytes: u64) {
        let mut state = self.state.lock();
        if state.ready.as_ref().is_none_or(|ready| ready.id != id) {
            state.request = Some(SegmentRequest { id, bytes, need: 0 });
            self.changed.notify_all();
        }
    }

    /// Takes the segment `id` if it is ready and has room for a record of `need` bytes.
    pub(crate) fn take_ready(&self, id: SegmentId, need: u64) -> Option<PreparedSegment> {
        let request = SegmentRequest { id, bytes: 0, need };
        let mut state = self.state.lock();
        state.ready.take_if(|ready| request.is_met_by(ready.id, ready.bytes))
    }

    /// Takes the segment `id` and waits until it is ready. It has `bytes` if the disk has the space, and always room
    /// for a record of `need` bytes.
    pub(crate) fn take(&self, id: SegmentId, bytes: u64, need: u64) -> Result<PreparedSegment, Error> {
        let request = SegmentRequest { id, bytes, need };
        let mut state = self.state.lock();
        let fits = |ready: &PreparedSegment| request.is_met_by(ready.id, ready.bytes);
        if state.ready.as_ref().is_none_or(|ready| !fits(ready)) {
            state.request = Some(request);
            // Forget an earlier failure, so that the disk is queried again. Keep it if another query means allocating a
            // segment.
            let repeats = self.background
                && matches!(
                    state.failed,
                    Some(FailedAttempt {
                        error: Error::NoSpace,
                        costly: true,
                        ..
                    })
                );
            if !repeats {
                state.failed = None;
            }
            self.changed.notify_all();
        }
        loop {
            if let Some(ready) = state.ready.take_if(|ready| fits(ready)) {
                return Ok(ready);
            }
            if let Some(FailedAttempt { error, .. }) = &state.failed {
                return Err(error.clone());
            }
            if state.stop {
                return Err(Error::Closed);
            }
            if self.background {
                self.changed.wait(&mut state);
            } else {
                drop(state);
                self.work();
                state = self.state.lock();
            }
        }
    }

    /// Takes back segments that the log no longer needs. Their purge must be durable.
    pub(crate) fn free(&self, segments: Vec<Spare>) {
        let mut state = self.state.lock();
        state.freed.extend(segments);
        self.changed.notify_all();
    }

    pub(crate) fn stop(&self) {
        self.state.lock().stop = true;
        self.changed.notify_all();
    }

    /// Runs the helper thread until [`stop`](Self::stop).
    pub(crate) fn run(&self) {
        loop {
            let mut state = self.state.lock();
            while !state.stop && state.freed.is_empty() && (state.request.is_none() || state.failed.is_some()) {
                match state.failed.as_ref().and_then(|failure| failure.until) {
                    None => self.changed.wait(&mut state),
                    Some(until) if self.changed.wait_until(&mut state, until).timed_out() => state.failed = None,
                    Some(_) => {}
                }
            }
            if state.stop {
                return;
            }
            drop(state);
            self.work();
        }
    }

    /// Retires the released segments, then creates the requested one.
    pub(crate) fn work(&self) {
        let _one = self.working.lock();
        let freed = std::mem::take(&mut self.state.lock().freed);
        if !freed.is_empty() {
            let outcome = self.retire(&freed);
            let mut state = self.state.lock();
            match outcome {
                Ok(spares) => {
                    state.spares.extend(spares);
                    state.failed = None;
                    state.backoff = None; // the removed segments may have freed enough space
                }
                // Segments that keep their names do no harm: the next start finds them unused and retires them.
                Err(error) => state.fail(error, true, self.background),
            }
            self.changed.notify_all();
        }
        let Some(request) = self.state.lock().request else {
            return;
        };
        let outcome = self.create(request);
        let mut state = self.state.lock();
        match outcome {
            Ok(fresh) => {
                self.space.store(true, Ordering::Release);
                state.failed = None;
                state.backoff = None;
                // The writer may have requested a larger one meanwhile. Then `create` removes this one first.
                state
                    .request
                    .take_if(|request| request.is_met_by(fresh.id, fresh.bytes));
                state.ready = Some(fresh);
            }
            Err(CreateError { error, costly }) => {
                if matches!(error, Error::NoSpace) {
                    self.space.store(false, Ordering::Release);
                }
                state.fail(error, costly, self.background);
            }
        }
        self.changed.notify_all();
    }

    /// Renames or deletes purged segments.
    fn retire(&self, freed: &[Spare]) -> Result<Vec<Spare>, Error> {
        let mut free_places = self.spares_max.saturating_sub(self.state.lock().spares.len());
        let mut spares = Vec::new();
        // Oldest first, so that a crash leaves no gap in the numbers of the remaining segments.
        for spare in freed {
            let path = self.dir.join(spare.id.file_name());
            if free_places > 0 && spare.bytes >= self.segment_bytes && !is_copied_on_write(&*self.disk, &path) {
                let to = self.dir.join(segment::spare_name(spare.id));
                self.disk
                    .rename(&path, &to)
                    .map_err(|e| Error::io("retire log segment", path, e))?;
                spares.push(*spare);
                free_places -= 1;
            } else {
                self.disk
                    .discard(&path)
                    .map_err(|e| Error::io("remove purged log segment", path, e))?;
            }
        }
        self.sync_dir()?;
        Ok(spares)
    }

    fn create(&self, request: SegmentRequest) -> Result<PreparedSegment, CreateError> {
        let path = self.dir.join(request.id.file_name());
        // The segment prepared before is too small for the writer's record.
        let stale = self.state.lock().ready.take();
        if let Some(stale) = stale {
            let path = self.dir.join(stale.id.file_name());
            self.disk
                .discard(&path)
                .map_err(|e| Error::io("remove unused log segment", path, e))?;
            self.sync_dir()?;
        }
        let (spare, owner) = {
            let mut state = self.state.lock();
            let found = state.spares.iter().position(|spare| spare.bytes >= request.bytes);
            (found.map(|at| state.spares.swap_remove(at)), state.owner)
        };
        let prepare = |file: &dyn File, from: &Path, bytes: u64| {
            file.write_at(&encode_header(request.id, bytes, owner), 0)?;
            file.sync()?;
            self.disk.rename(from, &path)
        };
        let (bytes, file) = match spare {
            Some(spare) => {
                let from = self.dir.join(segment::spare_name(spare.id));
                let file = self.disk.open(&from).and_then(|file| {
                    prepare(&*file, &from, spare.bytes)?;
                    Ok(file)
                });
                match file {
                    Ok(file) => (spare.bytes, file),
                    Err(e) => {
                        // The spare can still be used later, unless its file is missing.
                        if e.kind() != io::ErrorKind::NotFound {
                            self.state.lock().spares.push(spare);
                        }
                        return Err(Error::io("prepare spare log segment", from, e).into());
                    }
                }
            }
            None => {
                let bytes = self.largest_fitting_size(request)?;
                let from = self.dir.join(segment::UNFINISHED);
                let file = self.allocate(&from, bytes).and_then(|file| {
                    prepare(&*file, &from, bytes).map_err(|e| Error::io("prepare log segment", &from, e))?;
                    Ok(file)
                });
                match file {
                    Ok(file) => (bytes, file),
                    Err(error) => {
                        // The partly allocated file would only keep the disk full.
                        let _ = self.disk.remove(&from);
                        return Err(error.into());
                    }
                }
            }
        };
        self.sync_dir()?;
        Ok(PreparedSegment {
            id: request.id,
            bytes,
            file,
            is_recycled: spare.is_some(),
        })
    }

    /// `u64::MAX` if the file system does not report it.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.disk.free_bytes(&self.dir).unwrap_or(u64::MAX)
    }

    /// The largest acceptable size that the disk has space for. This writes nothing.
    fn largest_fitting_size(&self, request: SegmentRequest) -> Result<u64, CreateError> {
        // If the free space is unknown, try to write.
        let free = self.free_bytes();
        request.sizes().find(|bytes| *bytes <= free).ok_or(CreateError {
            error: Error::NoSpace,
            costly: false,
        })
    }

    fn allocate(&self, path: &PathBuf, bytes: u64) -> Result<Arc<dyn File>, Error> {
        let failed = |e: io::Error| Error::io("allocate new log segment", path, e);
        let file = match self.disk.create(path) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {
                self.disk.remove(path).and_then(|()| self.disk.create(path))
            }
            other => other,
        }
        .map_err(failed)?;
        file.allocate(bytes).map_err(failed)?;
        Ok(file)
    }

    fn sync_dir(&self) -> Result<(), Error> {
        self.disk
            .sync_dir(&self.dir)
            .map_err(|e| Error::io("sync log directory", &self.dir, e))
    }
}
