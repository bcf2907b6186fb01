//! The writer thread: takes the queued operations, writes them as one batch, syncs it, and replies to the callers.
//!
//! While a batch is written and synced, the next one gathers in the queue. So a single client waits for one sync, and a
//! thousand clients share one; there is no timer. A batch is appended to the current segment in one write. If it does
//! not fit, the part that fits is written and synced, and the rest begins the next segment.
//!
//! [`Writer::run_task`] handles one batch and does not depend on the thread, so a simulation can call it directly.

use std::io::ErrorKind::StorageFull;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::batch::{BatchBuffer, Mark};
use crate::entry::{Done, Entry, LogPos};
use crate::format::{self, BATCH, HEADER, Record, STATE_MAX, State, record_bytes};
use crate::preallocate::Spare;
use crate::queue::{Operation, QueuedOperation, Room, Shared, Stop, Task};
use crate::scan::{LiveSegment, Scan, Segment};
use crate::segment::Location;
use crate::zeros_ahead::ZerosAhead;
use crate::{Error, Options, Recovered, SLOW_SYNC};

/// Why a record could not be added to the batch.
enum Halt {
    /// There is no space for the next segment. Everything written so far stays valid.
    NoSpace,
    Fatal(Error),
}

impl From<Error> for Halt {
    fn from(error: Error) -> Self {
        match error {
            Error::NoSpace => Self::NoSpace,
            other => Self::Fatal(other),
        }
    }
}

const COPY_BYTES: usize = 1 << 20;
const PAGE: u64 = 4096;

pub(crate) struct Writer {
    shared: Arc<Shared>,
    options: Options,
    /// Oldest first. The last one is the current segment, which is written to.
    live: Vec<LiveSegment>,
    batch: BatchBuffer,
    /// Where the batch will be written: the end of the log on disk.
    end: Location,
    zeros_ahead: ZerosAhead,
    /// Everything before this is durable.
    synced: Location,
    /// Bytes before `end` have been written but not synced.
    unsynced: bool,
    session: u32,
    /// The state after all records that are written or in the batch. It is repeated at the start of each segment.
    vote: Option<Bytes>,
    committed: Option<LogPos>,
    purged: Option<LogPos>,
    last: Option<LogPos>,
    /// Index and location of each entry in this batch. Readers get them once the batch is durable.
    staged: Vec<(u64, Location)>,
    /// Purged segments, to be released once the purge in this batch is durable.
    retiring: Vec<Spare>,
    poisoned: bool,
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>, options: Options, scan: Scan, found: &Recovered) -> Self {
        let Scan {
            vote,
            committed,
            live,
            retired,
            end,
            synced,
            session,
            ..
        } = scan;
        Self {
            shared,
            options,
            live,
            batch: BatchBuffer::default(),
            end,
            zeros_ahead: ZerosAhead::default(),
            synced,
            unsynced: false,
            session,
            vote,
            committed,
            purged: found.purged,
            last: found.last,
            staged: Vec::new(),
            retiring: retired
                .into_iter()
                .map(|Segment { id, bytes, .. }| Spare { id, bytes })
                .collect(),
            poisoned: false,
        }
    }

    /// Writes the Open record, which cuts off any bytes beyond the end of the log, and makes everything before it
    /// durable.
    pub(crate) fn open(&mut self) -> Result<(), Error> {
        let new = self.session == 0;
        let Some(session) = self.session.checked_add(1) else {
            return Err(Error::corruption(
                self.end.segment,
                self.end.offset,
                "the session number has reached its maximum",
            ));
        };
        self.session = session;
        if new {
            self.push_state();
        } else {
            self.rewrite_tail()?;
            self.free_retired()?;
        }
        let marked = self.put(&Record::Open, Room::Reserve).map(|_| ());
        marked
            .and_then(|()| self.flush().map_err(Halt::Fatal))
            .map_err(|halt| match halt {
                Halt::NoSpace => Error::NoSpace,
                Halt::Fatal(error) => error,
            })?;
        let current = self.current();
        let next = current.id.next();
        let bytes = self.shared.preparer.bytes_after(Some(current.bytes));
        self.shared.preparer.request(next, bytes);
        self.idle_work();
        self.update_writable_bytes();
        Ok(())
    }

    /// Writes the bytes since the last known sync again. Recovery may have read them from the page cache only: after a
    /// failed sync a page looks clean, although the disk does not have its contents.
    fn rewrite_tail(&mut self) -> Result<(), Error> {
        let segment = self.current().clone();
        let mut at = if self.synced.segment == segment.id {
            self.synced.offset
        } else {
            HEADER as u64
        };
        let mut bytes = vec![0; COPY_BYTES.min((self.end.offset - at) as usize)];
        while at < self.end.offset {
            let part = bytes.len().min((self.end.offset - at) as usize);
            let read = segment.file.read_at(&mut bytes[..part], at);
            read.map_err(|e| Error::io("read log segment", segment.id.file_name(), e))?;
            self.write(&bytes[..part], at)?;
            at += part as u64;
        }
        Ok(())
    }

    /// Releases segments that were purged before this start. The purge record may just have been written again by
    /// [`rewrite_tail`](Self::rewrite_tail). It must be durable first, because a power loss could otherwise bring back
    /// a log that still needs these segments.
    fn free_retired(&mut self) -> Result<(), Error> {
        if !self.retiring.is_empty() {
            self.flush()?;
            self.shared.preparer.free(std::mem::take(&mut self.retiring));
        }
        Ok(())
    }

    pub(crate) fn run(mut self) {
        while self.run_task(self.shared.next()) {}
    }

    /// Writes and completes one batch, or stops the writer. Returns false once it has exited.
    pub(crate) fn run_task(&mut self, taken: Task) -> bool {
        let (stop, committed) = match taken {
            Task::Batch { ops, committed } => {
                self.process(ops, committed);
                self.idle_work();
                return true;
            }
            Task::End { stop, committed } => (stop, committed),
        };
        let outcome = match stop {
            _ if self.poisoned => Err(Error::Poisoned),
            Stop::Close => self.close(committed),
            Stop::Drop => Ok(()),
            #[cfg(any(test, feature = "testing"))]
            Stop::Kill => Err(Error::Closed),
        };
        self.shared.preparer.stop();
        self.shared.ended(outcome);
        false
    }

    fn close(&mut self, committed: Option<LogPos>) -> Result<(), Error> {
        let marked = (|| {
            if let Some(committed) = committed.filter(|pos| self.covers(*pos)) {
                self.put_committed(committed)?;
            }
            self.put(&Record::End, Room::Reserve)?;
            Ok(())
        })();
        match marked {
            // The End record only tells the next start that the log was closed. Without it the log is still complete.
            Ok(()) | Err(Halt::NoSpace) => self.flush(),
            Err(Halt::Fatal(error)) => Err(error),
        }
    }

    /// Prepares segments between batches if no helper thread does it.
    pub(crate) fn idle_work(&self) {
        if !self.options.prepare_ahead {
            self.shared.preparer.work();
        }
    }

    /// Writes and syncs one batch, then replies to its callers.
    fn process(&mut self, ops: Vec<QueuedOperation>, committed: Option<LogPos>) {
        let mut results = Vec::with_capacity(ops.len());
        let mut full = false;
        let mut fatal = None;
        for QueuedOperation { operation, done } in ops {
            let result = match operation {
                Operation::Reply(result) => result,
                _ if self.poisoned || fatal.is_some() => Err(Error::Poisoned),
                // These entries follow an append that was refused.
                Operation::Append(..) if full => Err(Error::NoSpace),
                operation => match self.encode(&operation) {
                    Ok(()) => Ok(()),
                    Err(Halt::NoSpace) if matches!(operation, Operation::Append(..)) => {
                        full = true;
                        Err(Error::NoSpace)
                    }
                    // Other operations have changed the log in memory and cannot be undone there, so this is fatal. It
                    // is unlikely, because each segment has a reserve for them.
                    Err(Halt::NoSpace) => Err(fatal.insert(Error::NoSpace).clone()),
                    Err(Halt::Fatal(error)) => Err(fatal.insert(error).clone()),
                },
            };
            results.push((done, result));
        }
        if full {
            results.extend(
                self.shared
                    .refuse_appends(self.last)
                    .into_iter()
                    .map(|done| (done, Err(Error::NoSpace))),
            );
        }
        let mut unsaved = committed;
        if fatal.is_none() && !self.batch.is_empty() {
            // After the entries: a torn batch must not keep the position and lose the entries that it covers.
            if let Some(pos) = committed.filter(|pos| self.covers(*pos)) {
                match self.put_committed(pos) {
                    Ok(()) => unsaved = None,
                    Err(Halt::NoSpace) => {}
                    Err(Halt::Fatal(error)) => fatal = Some(error),
                }
            }
        }
        if fatal.is_none() {
            fatal = self.flush().err();
        }
        if let Some(error) = fatal {
            self.poison(&error, &mut results);
        } else {
            self.shared
                .publish(&mut self.staged, unsaved, &self.retiring, self.synced);
            if !self.retiring.is_empty() {
                self.shared.preparer.free(std::mem::take(&mut self.retiring));
            }
            self.update_writable_bytes();
        }
        for (done, result) in results {
            done(result);
        }
    }

    /// Ends all acknowledgements. After a failed write or sync the contents of the disk are unknown until the next
    /// start reads them.
    fn poison(&mut self, error: &Error, results: &mut [(Done, Result<(), Error>)]) {
        self.poisoned = true;
        self.batch.clear();
        self.staged.clear();
        self.retiring.clear();
        self.shared.poison();
        (self.options.on_fatal)(error);
        for (_, result) in results.iter_mut().filter(|(_, result)| result.is_ok()) {
            *result = Err(error.clone());
        }
    }

    fn reaches(&self, pos: LogPos) -> bool {
        self.last.is_some_and(|last| last.index >= pos.index)
    }

    /// Whether the written log can contain the committed entry `pos`. Only the last entry is known here, and terms
    /// never fall: the last entry has the term of `pos` if it is at the same index, and at least that term if it is
    /// later.
    fn covers(&self, pos: LogPos) -> bool {
        self.last.is_some_and(|last| {
            if last.index == pos.index {
                last.term == pos.term
            } else {
                last.index > pos.index && last.term >= pos.term
            }
        })
    }

    fn put_committed(&mut self, pos: LogPos) -> Result<(), Halt> {
        self.put(&Record::Committed(pos), Room::Reserve)?;
        self.committed = Some(pos);
        Ok(())
    }

    /// Records the purge, and retires the segments that have no later entry.
    fn purge(&mut self, upto: LogPos) -> Result<(), Halt> {
        let needed = |live: &LiveSegment| live.max_index.is_some_and(|max| max > upto.index);
        let earlier = self.live.iter().take(self.live.len() - 1);
        let dead = earlier.take_while(|live| !needed(live)).count();
        let oldest = self.live[dead].segment.id;
        self.put(&Record::Purge { upto, oldest }, Room::Reserve)?;
        self.retire(dead);
        self.purged = Some(upto);
        Ok(())
    }

    fn encode(&mut self, operation: &Operation) -> Result<(), Halt> {
        match operation {
            Operation::Reply(_) => {}
            Operation::Leave(segment) => {
                if *segment == self.current().id {
                    match self.roll(0, true) {
                        Err(Halt::NoSpace) => {}
                        rolled => rolled?,
                    }
                }
                if let Some(purged) = self.purged {
                    self.purge(purged)?;
                }
            }
            Operation::Append(entries, room) => self.append(entries, *room)?,
            Operation::Vote(vote) => {
                self.put(&Record::Vote(vote), Room::Reserve)?;
                self.vote = Some(vote.clone());
            }
            Operation::Truncate { after, last } => {
                if self.last.map(|last| last.index) <= *after {
                    return Ok(()); // the entries to remove were refused, so they were never written
                }
                self.put(&Record::Truncate(*last), Room::Reserve)?;
                self.last = *last;
                while self.staged.last().is_some_and(|(index, _)| Some(*index) > *after) {
                    self.staged.pop();
                }
            }
            Operation::Purge(upto) if self.reaches(*upto) => {
                if self.purged.is_none_or(|purged| purged.index < upto.index) {
                    self.purge(*upto)?;
                }
            }
            Operation::Purge(upto) | Operation::Reset(upto) => {
                let dead = self.live.len() - 1;
                let oldest = self.live[dead].segment.id;
                self.put(&Record::Reset { upto: *upto, oldest }, Room::Reserve)?;
                self.retire(dead);
                self.live.iter_mut().for_each(|live| live.max_index = None); // all earlier entries are dropped
                self.purged = Some(*upto);
                self.last = Some(*upto);
                self.staged.clear();
            }
        }
        Ok(())
    }

    fn append(&mut self, entries: &[Entry], room: Room) -> Result<(), Halt> {
        let before = (self.batch.mark(), self.end, self.last, self.staged.len());
        for Entry { pos, payload } in entries {
            debug_assert!(
                self.last.is_none_or(|last| last.index + 1 == pos.index),
                "{pos} after {:?}",
                self.last
            );
            match self.put(&Record::Entry { pos: *pos, payload }, room) {
                Ok(location) => {
                    self.last = Some(*pos);
                    self.staged.push((pos.index, location));
                    if let Some(live) = self.live.last_mut() {
                        live.max_index = live.max_index.max(Some(pos.index));
                    }
                }
                Err(Halt::NoSpace) => {
                    self.undo_append(before)?;
                    return Err(Halt::NoSpace);
                }
                Err(fatal) => return Err(fatal),
            }
        }
        Ok(())
    }

    /// Undoes an append when there was no space for all of its entries.
    fn undo_append(&mut self, (mark, end, last, staged): (Mark, Location, Option<LogPos>, usize)) -> Result<(), Halt> {
        self.staged.truncate(staged);
        if self.end == end {
            self.batch.rewind(mark);
        } else if self.last != last {
            // The first entries are in an earlier segment and already written, so a record must remove them.
            self.put(&Record::Truncate(last), Room::Reserve)
                .map_err(|halt| match halt {
                    Halt::NoSpace => Halt::Fatal(Error::NoSpace),
                    fatal => fatal,
                })?;
        }
        self.last = last;
        Ok(())
    }

    fn retire(&mut self, count: usize) {
        let dead = self.live.drain(..count).map(|live| Spare {
            id: live.segment.id,
            bytes: live.segment.bytes,
        });
        self.retiring.extend(dead);
    }

    fn current(&self) -> &Segment {
        &self.live.last().expect("there is always a segment to write to").segment
    }

    /// Adds a record to the batch. If the current segment is full, the record goes into the next one.
    fn put(&mut self, record: &Record<'_>, room: Room) -> Result<Location, Halt> {
        let need = record_bytes(record.body_bytes());
        let bytes = self.current().bytes;
        let until = self.end.offset + self.batch.bytes_with(need) as u64;
        if until > bytes - format::reserve(bytes) {
            // A record that may use the reserve moves to the next segment only if that one is ready. Otherwise it stays
            // here.
            let may_stay = room == Room::Reserve && until <= bytes;
            match self.roll(need as u64, !may_stay) {
                Err(Halt::NoSpace) if may_stay => {}
                other => other?,
            }
        }
        let offset = self.batch.push(self.end, self.session, record);
        Ok(Location { offset, ..self.end })
    }

    /// Continues the log in the next segment, which must have room for a record of `need` bytes. If that segment is not
    /// ready, waits for it, or returns [`Halt::NoSpace`] if `wait` is false.
    fn roll(&mut self, need: u64, wait: bool) -> Result<(), Halt> {
        let current = self.current();
        let usual = self.shared.preparer.bytes_after(Some(current.bytes));
        let least = (HEADER + BATCH + STATE_MAX) as u64 + need;
        let bytes = if format::usable(usual) >= need {
            usual
        } else {
            (least + format::reserve(format::SEGMENT_BYTES_MAX)).next_multiple_of(PAGE)
        };
        // Take the new segment before the flush. If there is no space, the caller can still undo the batch in memory.
        let next = current.id.next();
        let fresh = if wait {
            self.shared.preparer.take(next, bytes, need)?
        } else {
            self.shared.preparer.take_ready(next, need).ok_or(Halt::NoSpace)?
        };
        self.flush().map_err(Halt::Fatal)?;
        self.end = Location {
            segment: fresh.id,
            offset: HEADER as u64,
        };
        self.zeros_ahead = ZerosAhead::new(fresh.is_recycled);
        self.shared.add_file(fresh.id, fresh.file.clone());
        self.shared
            .preparer
            .request(fresh.id.next(), self.shared.preparer.bytes_after(Some(fresh.bytes)));
        self.live.push(fresh.into());
        self.push_state();
        Ok(())
    }

    fn push_state(&mut self) {
        debug_assert!(self.batch.is_empty());
        let Self {
            vote,
            committed,
            purged,
            last,
            live,
            ..
        } = self;
        let state = State {
            vote: vote.as_deref(),
            committed: *committed,
            purged: *purged,
            last: *last,
            oldest: live[0].segment.id.0,
        };
        self.batch.push(self.end, self.session, &Record::State(state));
    }

    /// Writes and syncs the records that the batch has so far.
    fn flush(&mut self) -> Result<(), Error> {
        if self.batch.is_empty() && !self.unsynced {
            self.batch.clear();
            return Ok(());
        }
        let timed = self.shared.is_timed();
        let now = || timed.then(Instant::now);
        let between = |from: Option<Instant>, to| {
            from.zip(to)
                .map_or(Duration::ZERO, |(from, to): (_, Instant)| to - from)
        };
        let start = now();
        let mut bytes = 0;
        if !self.batch.is_empty() {
            let mut batch = std::mem::take(&mut self.batch);
            let sealed = batch.seal(self.end, self.session, self.synced);
            bytes = sealed.len() as u64;
            self.write(sealed, self.end.offset)?;
            batch.clear();
            self.batch = batch;
            let written = self.end.offset..self.end.offset + bytes;
            for (zeros, offset) in self.zeros_ahead.after(written, self.current().bytes) {
                match self.current().file.write_at(zeros, offset) {
                    // Zeros are not worth the store's reserve, which shared blocks would need.
                    Err(error) if error.kind() == StorageFull => break,
                    wrote => wrote.map_err(|error| self.write_failed(zeros, offset, error))?,
                }
            }
        }
        let written = now();
        let segment = self.current();
        segment.file.sync().map_err(|e| Error::Sync {
            segment: segment.id,
            source: Arc::new(e),
        })?;
        self.unsynced = false;
        self.end.offset += bytes;
        self.synced = self.end;
        let write = between(start, written);
        let sync = between(written, now());
        self.options.observer.batch(bytes, write, sync);
        // Both times count, because a stalled disk can block the write as well as the sync.
        if write + sync >= SLOW_SYNC {
            let segment = self.options.dir.join(self.current().id.file_name());
            self.options.observer.slow_sync(&segment, write + sync);
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8], offset: u64) -> Result<(), Error> {
        let segment = self.current();
        // Unlike a failed sync, a write that found no space leaves nothing in doubt, so it may be repeated.
        let wrote = loop {
            match segment.file.write_at(bytes, offset) {
                Err(error) if error.kind() == StorageFull && (self.options.make_room)(bytes.len() as u64) => {}
                wrote => break wrote,
            }
        };
        wrote.map_err(|error| self.write_failed(bytes, offset, error))?;
        self.unsynced = true;
        Ok(())
    }

    fn write_failed(&self, bytes: &[u8], offset: u64, error: std::io::Error) -> Error {
        Error::Write {
            segment: self.current().id,
            offset,
            bytes: bytes.len(),
            source: Arc::new(error),
        }
    }

    fn update_writable_bytes(&self) {
        let bytes = self.current().bytes;
        self.shared
            .set_writable((bytes - format::reserve(bytes)).saturating_sub(self.end.offset));
    }
}
