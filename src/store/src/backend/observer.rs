//! Hooks through which the backend reports commits, compactions and failures.

use std::time::Duration;

use super::error::Error;

/// Receives events of the backend, on the thread that causes them, so implementations must return quickly.
pub trait Observer: Send + Sync + 'static {
    fn committed(&self, _stats: CommitStats) {}
    /// One slice of a compaction is done. Called on the compacting thread.
    fn compacted(&self, _slice: CompactionSlice) {}
    /// All compacted rows are handed to the backend for removal. `took` is the time since the first slice.
    fn compaction_ended(&self, _took: Duration) {}
    /// The reserve is used up, and a commit begins to wait for space.
    fn stalled(&self) {}
    /// Corruption keeps the store from applying or committing entries, so it needs another file. Called before any
    /// caller gets the error, and possibly more than once.
    fn unusable(&self, _what: &str) {}
    /// Called once, at the first failure. Nothing is made durable afterwards, so the process should exit.
    fn fatal(&self, _error: &Error) {}
}

/// Ignores all events.
impl Observer for () {}

/// The size of one commit, and how long it took including its syncs.
#[derive(Clone, Copy, Debug)]
pub struct CommitStats {
    pub changes: usize,
    pub bytes: usize,
    pub took: Duration,
}

/// One slice of a compaction, and for how long it blocked apply and reads.
#[derive(Clone, Copy, Debug, Default)]
pub struct CompactionSlice {
    pub rows: usize,
    /// The whole slice. Apply is blocked meanwhile.
    pub took: Duration,
    /// The part that holds the index lock. Reads are blocked meanwhile.
    pub index_took: Duration,
}
