//! The queue of operations between the callers and the writer thread, and the state that both share.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use crate::Error;
use crate::disk::File;
use crate::entry::{Done, Entry, LogPos};
use crate::format::{self, record_bytes};
use crate::log::Log;
use crate::preallocate::{Preparer, Spare};
use crate::segment::{Location, SegmentId};

/// Limit for one batch. It bounds the buffer, and the time until the batch's first caller gets a result.
const BATCH_BYTES: usize = 4 << 20;

/// An operation in the queue.
pub(crate) struct QueuedOperation {
    pub operation: Operation,
    pub done: Done,
}

pub(crate) enum Operation {
    Append(Vec<Entry>, Room),
    Vote(Bytes),
    /// `last` is the last position of the log afterwards.
    Truncate {
        after: Option<u64>,
        last: Option<LogPos>,
    },
    Purge(LogPos),
    Reset(LogPos),
    /// Continues in the next segment, if this is the current one.
    Leave(SegmentId),
    /// Writes nothing. Queued so that results keep the order of the calls.
    Reply(Result<(), Error>),
}

impl Operation {
    /// Approximate size on disk.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Append(entries, _) => entries
                .iter()
                .map(|e| record_bytes(format::ENTRY_BODY + e.payload.len()))
                .sum(),
            Self::Reply(_) => 0,
            _ => 64,
        }
    }
}

/// The next task of the writer.
pub(crate) enum Task {
    Batch {
        ops: Vec<QueuedOperation>,
        committed: Option<LogPos>,
    },
    End {
        stop: Stop,
        committed: Option<LogPos>,
    },
}

/// Which part of a segment a record may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Room {
    /// All but the reserve at its end.
    Entries,
    /// All of it, for small records that must be written even when the disk is full.
    Reserve,
}

/// Why the writer must exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    Close,
    Drop,
    /// Simulates a killed process: queued operations are neither written nor completed.
    #[cfg(any(test, feature = "testing"))]
    Kill,
}

/// Called when a writer without a thread has work.
pub(crate) type OnWork = Box<dyn Fn() + Send + Sync>;

/// State shared by the handles, the writer and the readers.
pub(crate) struct Shared {
    pub core: Mutex<Core>,
    /// Notified when the queue is no longer empty, or when the writer must stop.
    pub wake: Condvar,
    pub on_work: Option<OnWork>,
    pub preparer: Arc<Preparer>,
}

pub(crate) struct Core {
    pub log: Log,
    pub vote: Option<Bytes>,
    pub committed: Option<LogPos>,
    /// The committed position, until it is written to disk.
    pub unsaved: Option<LogPos>,
    pub queue: VecDeque<QueuedOperation>,
    /// Approximate size on disk of the queued operations.
    pub queued_bytes: usize,
    /// Approximate size on disk of the operations that the writer has taken from the queue and not finished yet.
    pub writing_bytes: usize,
    /// Bytes left for entries in the current segment; `writing_bytes` are not deducted yet.
    pub writable_bytes: u64,
    pub files: BTreeMap<SegmentId, Arc<dyn File>>,
    /// Everything before this is durable. `None` until the first batch of this process.
    pub synced: Option<Location>,
    /// A truncation or reset that is still queued has removed the entries from this index on. The batch that is being
    /// written may contain older entries with these indexes; readers must not be sent to them.
    pub publish_below: u64,
    pub poisoned: bool,
    pub stop: Option<Stop>,
    /// The result of the writer, once it has exited.
    pub ended: Option<Result<(), Error>>,
}

impl Core {
    /// Takes the committed position if it is not written yet and the log has that entry. Returns `None` while a
    /// truncation is still queued: the disk may then hold another entry at that index, and recovery would refuse a log
    /// whose committed entry has the wrong term.
    fn take_unsaved(&mut self) -> Option<LogPos> {
        let same = self.publish_below == u64::MAX;
        self.unsaved.take_if(|pos| same && self.log.holds(*pos))
    }

    /// Takes the next batch from the queue. If the queue is empty, returns [`Task::End`] if the log is stopping, else
    /// `None`.
    fn take(&mut self) -> Option<Task> {
        if self.queue.is_empty() {
            let stop = self.stop?;
            let committed = self.take_unsaved();
            return Some(Task::End { stop, committed });
        }
        let mut bytes = 0;
        let full = |op: &QueuedOperation| {
            bytes += op.operation.bytes();
            bytes > BATCH_BYTES
        };
        let take = self
            .queue
            .iter()
            .position(full)
            .map_or(self.queue.len(), |at| at.max(1));
        let ops: Vec<QueuedOperation> = self.queue.drain(..take).collect();
        self.writing_bytes = ops.iter().map(|op| op.operation.bytes()).sum();
        self.queued_bytes -= self.writing_bytes;
        // Operations that stay queued have already changed the log in memory. Readers must not be sent to entries of
        // this batch that a queued truncation has removed.
        self.publish_below = self
            .queue
            .iter()
            .map(|op| ends_below(&op.operation, u64::MAX))
            .min()
            .unwrap_or(u64::MAX);
        let committed = self.take_unsaved();
        Some(Task::Batch { ops, committed })
    }
}

/// The writer's side.
impl Shared {
    /// Wakes the writer.
    pub(crate) fn wake(&self) {
        self.wake.notify_one();
        if let Some(on_work) = &self.on_work {
            on_work();
        }
    }

    /// False for a log without threads: its runs must be reproducible, so it reads no clock.
    pub(crate) fn is_timed(&self) -> bool {
        self.on_work.is_none()
    }

    /// Waits for the next batch, or for the end.
    pub(crate) fn next(&self) -> Task {
        let mut core = self.core.lock();
        loop {
            if let Some(taken) = core.take() {
                return taken;
            }
            self.wake.wait(&mut core);
        }
    }

    /// Like [`next`](Self::next), but returns `None` instead of waiting.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn try_next(&self) -> Option<Task> {
        self.core.lock().take()
    }

    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn has_work(&self) -> bool {
        let core = self.core.lock();
        core.ended.is_none() && (!core.queue.is_empty() || core.stop.is_some())
    }

    /// Discards the queue without results, and prevents further writes.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn kill(&self) {
        let mut core = self.core.lock();
        core.stop = Some(Stop::Kill);
        core.queued_bytes = 0;
        let queue = std::mem::take(&mut core.queue);
        drop(core);
        drop(queue); // after the lock is released: a callback may own a handle, whose drop takes the lock
    }

    pub(crate) fn add_file(&self, id: SegmentId, file: Arc<dyn File>) {
        self.core.lock().files.insert(id, file);
    }

    /// Records where the entries of a durable batch lie, so that they can be read from disk and evicted from the cache.
    pub(crate) fn publish(
        &self,
        staged: &mut Vec<(u64, Location)>,
        unsaved: Option<LogPos>,
        retired: &[Spare],
        synced: Location,
    ) {
        let mut core = self.core.lock();
        core.synced = Some(synced);
        for (index, location) in staged.drain(..) {
            if index < core.publish_below {
                core.log.locate(index, location);
            }
        }
        core.log.evict();
        core.unsaved = core.unsaved.or(unsaved);
        for spare in retired {
            core.files.remove(&spare.id);
        }
    }

    /// After [`Error::NoSpace`]: removes everything after `last` from memory, and all appends from the queue. Returns
    /// their callbacks.
    pub(crate) fn refuse_appends(&self, last: Option<LogPos>) -> Vec<Done> {
        let mut core = self.core.lock();
        let mut end = last.map_or(0, |last| last.index + 1);
        let mut refused = Vec::new();
        let mut kept = VecDeque::new();
        for op in std::mem::take(&mut core.queue) {
            match op.operation {
                Operation::Append(..) => refused.push(op.done),
                _ => {
                    end = ends_below(&op.operation, end);
                    kept.push_back(op);
                }
            }
        }
        core.queued_bytes = kept.iter().map(|op| op.operation.bytes()).sum();
        core.queue = kept;
        core.log.truncate(end.checked_sub(1));
        refused
    }

    pub(crate) fn poison(&self) {
        let mut core = self.core.lock();
        core.poisoned = true;
        core.writable_bytes = 0;
    }

    /// Sets the bytes left in the current segment after a batch was written.
    pub(crate) fn set_writable(&self, bytes: u64) {
        let mut core = self.core.lock();
        core.writable_bytes = bytes;
        core.writing_bytes = 0;
    }

    pub(crate) fn ended(&self, outcome: Result<(), Error>) {
        self.core.lock().ended = Some(outcome);
    }
}

/// One past the last index of the log after `operation`, if it was `end` before.
fn ends_below(operation: &Operation, end: u64) -> u64 {
    match operation {
        Operation::Truncate { after, .. } => end.min(after.map_or(0, |after| after.saturating_add(1))),
        Operation::Reset(_) => 0,
        _ => end,
    }
}
