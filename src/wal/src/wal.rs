//! [`Wal`], the handle that callers use.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use crate::Error;
use crate::disk::Disk;
use crate::entry::{Done, Entry, LogPos};
use crate::format::{PAYLOAD_MAX, VOTE_MAX};
use crate::log::{Log, Lookup};
use crate::options::{Options, Recovered};
use crate::preallocate::Preparer;
use crate::queue::{Core, OnWork, Operation, QueuedOperation, Room, Shared, Stop};
use crate::read::{self, EntryRead};
use crate::recover;
use crate::scan::{self, Scan};
use crate::segment::SegmentId;
#[cfg(any(test, feature = "testing"))]
use crate::stepper::{SharedWriter, Stepper};
use crate::writer::Writer;

/// Added to each entry's payload bytes when [`Wal::read`] counts towards `max_bytes`.
const ENTRY_COST: usize = 32;

/// A durable log. Clones are handles to the same log.
///
/// Readers see an operation as soon as its call returns, in the order of the calls. It is durable once its [`Done`]
/// gets `Ok`. If the last handle is dropped without [`close`](Self::close), the queued operations are still written,
/// but the log has no End record.
#[derive(Clone)]
pub struct Wal(Arc<Handle>);

struct Handle {
    shared: Arc<Shared>,
    worker: Worker,
}

/// Runs the writer.
enum Worker {
    /// The thread that prepares segments, if there is one, and the writer thread.
    Threads(Mutex<Vec<JoinHandle<()>>>),
    /// The owner of the [`Stepper`], and finally the caller that closes the log.
    #[cfg(any(test, feature = "testing"))]
    Stepped(SharedWriter),
}

/// Recovers the log and builds the shared state. Does not write to the end of the log yet.
fn prepare(
    options: &Options,
    disk: Arc<dyn Disk>,
    on_work: Option<OnWork>,
) -> Result<(Arc<Shared>, Scan, Recovered), Error> {
    options.validate()?;
    let preparer = Arc::new(Preparer::new(disk.clone(), options));
    let mut scan = recover::recover(&disk, options, &preparer)?;
    let recovered = Recovered {
        vote: scan.vote.clone(),
        committed: scan.committed,
        purged: scan.log.purged(),
        last: scan.log.last(),
        clean_stop: scan.clean_stop,
        torn: scan.torn.clone(),
    };
    let mut log = std::mem::take(&mut scan.log);
    log.set_cache(options.cache_bytes);
    let files = scan
        .live
        .iter()
        .map(|live| (live.segment.id, live.segment.file.clone()))
        .collect();
    let shared = Arc::new(Shared {
        core: Mutex::new(Core {
            vote: scan.vote.clone(),
            committed: scan.committed,
            unsaved: None,
            queue: VecDeque::new(),
            queued_bytes: 0,
            writing_bytes: 0,
            writable_bytes: 0,
            files,
            synced: None,
            publish_below: u64::MAX,
            poisoned: false,
            stop: None,
            ended: None,
            log,
        }),
        wake: Condvar::new(),
        on_work,
        preparer,
    });
    Ok((shared, scan, recovered))
}

impl Wal {
    /// Opens the log, or creates one if there is none. Everything in [`Recovered`] is durable.
    pub fn open(options: Options, disk: Arc<dyn Disk>) -> Result<(Self, Recovered), Error> {
        let spawn = |name: &str, run: Box<dyn FnOnce() + Send>| {
            let spawned = thread::Builder::new().name(name.into()).spawn(run);
            spawned.map_err(|e| Error::io("start thread of the log in", &options.dir, e))
        };
        let (shared, scan, recovered) = prepare(&options, disk, None)?;
        let preparer = shared.preparer.clone();
        let mut threads = Vec::new();
        if options.prepare_ahead {
            let preparer = preparer.clone();
            threads.push(spawn("wal-prepare", Box::new(move || preparer.run()))?);
        }
        let mut writer = Writer::new(shared.clone(), options.clone(), scan, &recovered);
        let started = writer
            .open()
            .and_then(|()| spawn("wal", Box::new(move || writer.run())));
        match started {
            Ok(writer) => threads.push(writer),
            Err(error) => {
                preparer.stop();
                threads.into_iter().for_each(|thread| drop(thread.join()));
                return Err(error);
            }
        }
        let worker = Worker::Threads(Mutex::new(threads));
        Ok((Self(Arc::new(Handle { shared, worker })), recovered))
    }

    /// Opens the log without threads, for simulations. Operations are queued until [`Stepper::step`] writes and
    /// completes them on its caller's thread. `on_work` is called on the thread of the operation whenever the queue is
    /// no longer empty; it must only wake the task that calls the stepper.
    ///
    /// [`Options::prepare_ahead`] is ignored: segments are prepared between the steps, so that the same calls always
    /// lead to the same disk calls. [`close`](Self::close) and the drop of the last handle write what is still queued.
    #[cfg(any(test, feature = "testing"))]
    pub fn open_stepped(
        options: Options,
        disk: Arc<dyn Disk>,
        on_work: impl Fn() + Send + Sync + 'static,
    ) -> Result<(Self, Recovered, Stepper), Error> {
        let options = Options {
            prepare_ahead: false,
            ..options
        };
        let (shared, scan, recovered) = prepare(&options, disk, Some(Box::new(on_work)))?;
        let mut writer = Writer::new(shared.clone(), options, scan, &recovered);
        writer.open()?;
        let shared_writer = SharedWriter::new(shared.clone(), writer);
        let stepper = Stepper::new(shared_writer.clone());
        let worker = Worker::Stepped(shared_writer);
        Ok((Self(Arc::new(Handle { shared, worker })), recovered, stepper))
    }

    /// Appends entries. They can be read when this returns, and are durable when `done` gets `Ok`.
    ///
    /// The first one must follow the last entry of the log: the next index, and no lower term. On [`Error::NoSpace`]
    /// these entries, and all that were appended after them, are removed again.
    pub fn append(&self, entries: Vec<Entry>, done: Done) {
        self.append_to(Room::Entries, entries, done);
    }

    /// Appends small entries that must be accepted even on a full disk: those that elect a leader or change the
    /// members. Unlike [`append`](Self::append), this may use the space that each segment reserves for votes and
    /// purges.
    pub fn append_reserved(&self, entries: Vec<Entry>, done: Done) {
        self.append_to(Room::Reserve, entries, done);
    }

    fn append_to(&self, room: Room, entries: Vec<Entry>, done: Done) {
        self.submit(done, |core| {
            let mut last = core.log.last();
            for entry in &entries {
                if !Log::follows(last, entry.pos) {
                    return Err(Error::NotNext { last, got: entry.pos });
                }
                if entry.payload.len() > PAYLOAD_MAX {
                    return Err(Error::TooLarge {
                        what: "entry",
                        bytes: entry.payload.len(),
                        max: PAYLOAD_MAX,
                    });
                }
                last = Some(entry.pos);
            }
            entries.iter().cloned().for_each(|entry| core.log.push(entry));
            Ok(Operation::Append(entries, room))
        });
    }

    pub fn save_vote(&self, vote: Bytes, done: Done) {
        self.submit(done, |core| {
            if vote.len() > VOTE_MAX {
                return Err(Error::TooLarge {
                    what: "vote",
                    bytes: vote.len(),
                    max: VOTE_MAX,
                });
            }
            core.vote = Some(vote.clone());
            Ok(Operation::Vote(vote))
        });
    }

    /// Saves how far the log is committed. The position is written with the next batch, or when the log is closed. It
    /// needs no sync of its own, because raft finds it out again if a crash loses it.
    ///
    /// A position beyond the end of the log stays in memory until the log reaches it.
    pub fn save_committed(&self, pos: LogPos) {
        let mut core = self.0.shared.core.lock();
        if pos.index < u64::MAX && core.committed.is_none_or(|committed| committed.index < pos.index) {
            core.committed = Some(pos);
            core.unsaved = Some(pos);
        }
    }

    /// Removes the entries after index `after`; `None` removes all. Fails if one of them is committed.
    pub fn truncate_after(&self, after: Option<u64>, done: Done) {
        self.submit(done, |core| {
            let purged = core.log.purged().map(|purged| purged.index);
            let floor = after.max(purged);
            let reached = core.committed.filter(|pos| core.log.holds(*pos));
            if let Some(committed) = reached.filter(|pos| floor < Some(pos.index)) {
                return Err(Error::TruncatesCommitted { after, committed });
            }
            core.log.truncate(after);
            core.publish_below = core.publish_below.min(after.map_or(0, |after| after.saturating_add(1)));
            Ok(Operation::Truncate {
                after: floor,
                last: core.log.last(),
            })
        });
    }

    /// Removes the entries up to `upto`, inclusive. If the log ends before that, this is a [`reset`](Self::reset).
    pub fn purge(&self, upto: LogPos, done: Done) {
        self.submit(done, |core| {
            let upto = check_index(upto)?;
            let beyond = core.log.last().is_none_or(|last| last.index < upto.index);
            core.log.purge(upto);
            if beyond {
                core.publish_below = 0;
                return Ok(Operation::Reset(upto));
            }
            Ok(Operation::Purge(upto))
        });
    }

    /// Removes all entries, because a snapshot up to `purged` has replaced them. The next entry must follow `purged`.
    pub fn reset(&self, purged: LogPos, done: Done) {
        self.submit(done, |core| {
            let purged = check_index(purged)?;
            core.publish_below = 0;
            core.log.reset(purged);
            Ok(Operation::Reset(purged))
        });
    }

    /// The index up to which the log must be purged to free this segment. `None` if it has no entries left.
    pub fn last_within(&self, segment: crate::SegmentId) -> Option<u64> {
        self.0.shared.core.lock().log.last_within(segment)
    }

    /// Writes no more to this segment, and removes it if its entries are purged. The log stays in it if the disk has no
    /// space for another.
    pub fn leave(&self, segment: crate::SegmentId, done: Done) {
        self.submit(done, |_| Ok(Operation::Leave(segment)));
    }

    /// Checks about a MiB of the durable records as the disk has them, and breaks after the last one. Blocks.
    pub fn scrub(&self, scrub: &mut crate::Scrub) -> Result<std::ops::ControlFlow<()>, Error> {
        scrub.step(&self.0.shared)
    }

    /// Applies an operation in memory and queues it for the writer. A refused operation is queued as well, with its
    /// error, so that results keep the order of the calls.
    fn submit(&self, done: Done, accept: impl FnOnce(&mut Core) -> Result<Operation, Error>) {
        let shared = &self.0.shared;
        let mut core = shared.core.lock();
        if core.stop.is_some() {
            drop(core);
            return done(Err(Error::Closed));
        }
        let accepted = if core.poisoned {
            Err(Error::Poisoned)
        } else {
            accept(&mut core)
        };
        let operation = accepted.unwrap_or_else(|refused| Operation::Reply(Err(refused)));
        let idle = core.queue.is_empty();
        core.queued_bytes += operation.bytes();
        core.queue.push_back(QueuedOperation { operation, done });
        drop(core);
        if idle {
            shared.wake();
        }
    }

    /// Returns the entries of `range`, in order, up to about `max_bytes`, but at least one if the log has any of them.
    /// Indexes that are purged or not appended yet are left out.
    pub fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, Error> {
        let (requested, recent) = self.find(range, max_bytes);
        if requested.is_empty() {
            return Ok(recent);
        }
        let mut entries = Vec::with_capacity(requested.len() + recent.len());
        if let Err(error) = read::read(&requested, &mut entries) {
            // The lock is not held while reading. If the entries were purged meanwhile, their segment may be recycled:
            // then the error does not mean corruption. Read again from the first entry that still exists.
            let first = self.0.shared.core.lock().log.first();
            if requested[0].index >= first {
                return Err(error);
            }
            return match requested.last().and_then(|last| still_kept(last.index, first)) {
                Some(range) => self.read(range, max_bytes),
                None => Ok(recent),
            };
        }
        entries.extend(recent);
        Ok(entries)
    }

    /// The term of an entry that the log has, or that was the last to be purged. Does not read from the disk.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.0.shared.core.lock().log.term_at(index)
    }

    /// Whether the entries from `index` on are in memory, so that reading them does not wait for the disk.
    pub fn is_cached(&self, index: u64) -> bool {
        index >= self.0.shared.core.lock().log.cached_from()
    }

    /// Frees the memory of the written entries up to `index`. Later reads get them from the disk.
    pub fn evict(&self, index: u64) {
        self.0.shared.core.lock().log.evict_before(index + 1);
    }

    fn find(&self, range: Range<u64>, max_bytes: usize) -> (Vec<EntryRead>, Vec<Entry>) {
        let core = self.0.shared.core.lock();
        let mut requested = Vec::new();
        let mut recent = Vec::new();
        let mut bytes = 0usize;
        for index in range.start.max(core.log.first())..range.end.min(core.log.next()) {
            let len = core.log.len_of(index).unwrap_or(0);
            bytes = bytes.saturating_add(len + ENTRY_COST);
            if bytes > max_bytes && !(requested.is_empty() && recent.is_empty()) {
                break;
            }
            match core.log.find(index) {
                Some(Lookup::Recent(entry)) => recent.push(entry),
                Some(Lookup::OnDisk(index, slot)) => match core.files.get(&slot.location().segment) {
                    Some(file) => requested.push(EntryRead {
                        index,
                        slot,
                        file: file.clone(),
                    }),
                    None => break,
                },
                None => break,
            }
        }
        (requested, recent)
    }

    /// The purged position, and that of the last entry (the purged position if the log is empty). Either may not be
    /// durable yet.
    pub fn state(&self) -> (Option<LogPos>, Option<LogPos>) {
        let core = self.0.shared.core.lock();
        (core.log.purged(), core.log.last())
    }

    /// The last saved vote, which may not be durable yet.
    pub fn vote(&self) -> Option<Bytes> {
        self.0.shared.core.lock().vote.clone()
    }

    /// The last saved committed position, which may not be durable yet.
    pub fn committed(&self) -> Option<LogPos> {
        self.0.shared.core.lock().committed
    }

    /// Checks that the log reaches `applied`, the last position that the backend has made durable. Prefer
    /// [`Options::applied`], which is checked before anything is written.
    pub fn check_against(&self, applied: LogPos) -> Result<(), Error> {
        let core = self.0.shared.core.lock();
        let segment = core.files.last_key_value().map_or(SegmentId::FIRST, |(id, _)| *id);
        scan::check_reaches(&core.log, Some(applied), "applied").map_err(|what| Error::corruption(segment, 0, what))
    }

    /// True while the disk has space for another segment. When it turns false, the existing segments still take
    /// [`writable_bytes`](Self::writable_bytes): refuse client writes then, before the log must refuse entries. It
    /// turns true again once there is space.
    pub fn space(&self) -> Arc<AtomicBool> {
        self.0.shared.preparer.space().clone()
    }

    /// About how many more bytes of entries fit without a further segment: the rest of the current segment and all of
    /// the prepared one, less the operations that are queued or being written. Each entry counts with its header and
    /// padding (up to 40 bytes). The reserve for [`append_reserved`](Self::append_reserved), votes and purges is not
    /// included.
    pub fn writable_bytes(&self) -> u64 {
        let ready = self.0.shared.preparer.ready_bytes();
        let core = self.0.shared.core.lock();
        (core.writable_bytes + ready).saturating_sub((core.queued_bytes + core.writing_bytes) as u64)
    }

    /// Asks the file system for the free space of the log's volume. `u64::MAX` if it does not report it.
    pub fn free_disk_bytes(&self) -> u64 {
        self.0.shared.preparer.free_bytes()
    }

    /// How many segments have entries that are not purged, including the current one.
    pub fn segments(&self) -> usize {
        self.0.shared.core.lock().files.len()
    }

    /// About how many bytes of operations are not synced yet. They are held in memory.
    pub fn unsynced_bytes(&self) -> usize {
        let core = self.0.shared.core.lock();
        core.queued_bytes + core.writing_bytes
    }

    /// See [`Options::segment_bytes`].
    pub fn segment_bytes(&self) -> u64 {
        self.0.shared.preparer.segment_bytes
    }

    /// True while the next segment is being prepared. Until that ends, [`writable_bytes`](Self::writable_bytes) may
    /// still grow, or [`space`](Self::space) may turn false.
    pub fn is_preparing(&self) -> bool {
        self.0.shared.preparer.is_preparing()
    }

    /// Writes the queued operations and an End record, and stops the log's threads. Other handles can still read, but
    /// their writes get [`Error::Closed`].
    pub fn close(self) -> Result<(), Error> {
        self.0.stop(Stop::Close);
        self.0.shared.core.lock().ended.clone().unwrap_or(Err(Error::Closed))
    }
}

impl Handle {
    fn stop(&self, stop: Stop) {
        self.shared.core.lock().stop.get_or_insert(stop);
        match &self.worker {
            Worker::Threads(threads) => {
                self.shared.wake();
                join(std::mem::take(&mut *threads.lock()));
            }
            #[cfg(any(test, feature = "testing"))]
            Worker::Stepped(shared_writer) => shared_writer.finish(),
        }
    }
}

fn join(threads: Vec<JoinHandle<()>>) {
    // A callback may drop the last handle, on the writer thread. That thread cannot join itself, nor the preparing
    // thread, which exits after it. Both exit once the callback has returned.
    if threads
        .iter()
        .any(|thread| thread.thread().id() == thread::current().id())
    {
        return;
    }
    for thread in threads {
        let _ = thread.join();
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.stop(Stop::Drop);
    }
}

/// Refuses the last index, because no entry could follow it.
fn check_index(pos: LogPos) -> Result<LogPos, Error> {
    match pos.index {
        u64::MAX => Err(Error::OutOfRange { pos }),
        _ => Ok(pos),
    }
}

/// The part of the wanted entries that still exists after a purge. `last` is the last wanted index, `first` the first
/// one that the log has.
fn still_kept(last: u64, first: u64) -> Option<Range<u64>> {
    (first <= last).then_some(first..last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reader once got an entry behind its range when all wanted entries were purged while it read.
    #[test]
    fn a_repeated_read_stays_within_its_range() {
        assert_eq!(still_kept(9, 7), Some(7..10));
        assert_eq!(still_kept(9, 9), Some(9..10));
        assert_eq!(still_kept(9, 10), None);
    }
}
