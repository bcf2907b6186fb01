//! Decides which commands are accepted when the disk is full.
//!
//! The log allocates its space ahead. On a full disk, only the allocated space is left, and an entry that does not fit
//! stops the node for good. So commands are refused while there is still space, in two steps: first those that grow the
//! store, later those that free space. The last bytes are for raft itself. The store's file has its own reserve
//! (`store/backend`), and the server checks the quota before that (`server/api/v3/limits`).
//!
//! Entries stay in memory until they are synced, and followers commit them without the leader's disk. So a batch also
//! waits while too much is not synced.

use quorate_room::Ceiling;
use quorate_wal::Wal;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Bytes of log space that a command or a batch must leave free.
struct Reserve {
    /// Checked when a command is accepted.
    from_command: u64,
    /// Checked when a batch is handed to the log, because commands accepted before the disk was full had no limit.
    from_batch: u64,
}

/// For commands that grow the store.
const GROWING: Reserve = Reserve {
    from_command: 4 << 20,
    from_batch: 3 << 20,
};

/// For commands that free space: deletes, revocations, compaction, alarms. The rest is for blank entries, votes and
/// membership changes.
const FREEING: Reserve = Reserve {
    from_command: 2 << 20,
    from_batch: 512 << 10,
};

/// What to do with a batch that is about to be handed to the log.
#[derive(Debug, PartialEq, Eq)]
pub enum BatchVerdict {
    Append,
    /// It is not known yet whether the disk has room, or the disk has to catch up.
    Wait,
    Refuse,
}

/// The space that is left for the log.
pub struct LogSpace {
    /// False if the segments are smaller than the reserve, as in simulations. Then waiting never restores the reserve.
    segments_hold_reserve: bool,
    grows: Arc<AtomicBool>,
    /// This member leads, and its quorum needs a follower whose disk is full.
    pub(crate) is_quorum_full: AtomicBool,
    writable: Box<dyn Fn() -> u64 + Send + Sync>,
    preparing: Box<dyn Fn() -> bool + Send + Sync>,
    has_backlog: Box<dyn Fn() -> bool + Send + Sync>,
    pub(crate) unsynced_bytes_max: Ceiling,
}

impl LogSpace {
    pub fn of(wal: Wal, unsynced_bytes_max: usize) -> Self {
        let preparer = wal.clone();
        let writer = wal.clone();
        let unsynced_bytes_max = Ceiling::new(unsynced_bytes_max);
        Self {
            segments_hold_reserve: wal.segment_bytes() > GROWING.from_batch,
            preparing: Box::new(move || preparer.is_preparing()),
            unsynced_bytes_max: unsynced_bytes_max.clone(),
            has_backlog: Box::new(move || writer.unsynced_bytes() > unsynced_bytes_max.get()),
            ..Self::new(wal.space(), move || wal.writable_bytes())
        }
    }

    pub(crate) fn new(grows: Arc<AtomicBool>, writable: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self {
            segments_hold_reserve: true,
            grows,
            is_quorum_full: AtomicBool::new(false),
            writable: Box::new(writable),
            preparing: Box::new(|| false),
            has_backlog: Box::new(|| false),
            unsynced_bytes_max: Ceiling::default(),
        }
    }

    /// Unlimited space, for a proposer without a log.
    pub(crate) fn unlimited() -> Self {
        Self::new(Arc::new(AtomicBool::new(true)), || u64::MAX)
    }

    /// Whether the log can allocate more space when it needs some.
    pub fn grows(&self) -> bool {
        self.grows.load(Ordering::Acquire)
    }

    /// Whether commands that grow the store are refused, with `outstanding` bytes on their way into the log already.
    pub fn is_full(&self, outstanding: usize) -> bool {
        !self.grows() && !self.leaves(GROWING.from_command, outstanding)
    }

    /// Whether there is space to accept a command of `bytes`.
    pub fn admits(&self, grows_store: bool, bytes: usize, outstanding: usize) -> bool {
        let has_space =
            self.grows() || self.leaves(reserve(grows_store).from_command, outstanding.saturating_add(bytes));
        // Also here, so that such commands do not share a batch with deletes, which would be refused with them.
        has_space && !self.is_refused_for_quorum(grows_store)
    }

    pub(crate) fn is_refused_for_quorum(&self, grows_store: bool) -> bool {
        grows_store && self.is_quorum_full.load(Ordering::Relaxed)
    }

    /// Decides on a batch of `bytes`, with `handed_over` bytes of earlier batches on their way into the log.
    pub fn check_batch(&self, grows_store: bool, bytes: usize, handed_over: usize) -> BatchVerdict {
        if self.is_refused_for_quorum(grows_store) {
            return BatchVerdict::Refuse;
        }
        if (self.has_backlog)() {
            return BatchVerdict::Wait;
        }
        // The batch counts twice, because one that does not fit into the current segment may leave as much unused.
        let needed = bytes.saturating_mul(2).saturating_add(handed_over);
        // Read first, because the end of a preparation changes the two other values.
        let is_preparing = (self.preparing)();
        if self.leaves(reserve(grows_store).from_batch, needed) {
            return BatchVerdict::Append;
        }
        if !self.grows() {
            return BatchVerdict::Refuse;
        }
        // The log asks the disk for another segment only when it begins to write the prepared one. So it must get a
        // batch that does not leave the reserve, but only one at a time, because the disk may be full.
        let is_behind_others = handed_over > 0 && self.segments_hold_reserve;
        if is_preparing || is_behind_others {
            return BatchVerdict::Wait;
        }
        BatchVerdict::Append
    }

    fn leaves(&self, reserve: u64, bytes: usize) -> bool {
        (self.writable)() >= reserve.saturating_add(bytes as u64)
    }
}

fn reserve(grows_store: bool) -> &'static Reserve {
    if grows_store { &GROWING } else { &FREEING }
}
