//! How far the member's log is durable, which limits the commits of the backend.
//!
//! A member applies an entry once a quorum has it durably, even if its own disk does not have it yet. If a commit
//! included that entry, a power loss could leave a store with entries that the log lacks, or has replaced by others. So
//! the changes of an entry stay in memory until the log has synced it.

use crate::planted;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncedLog {
    /// The index of the last entry that is durable.
    pub upto: u64,
    /// A write or a sync has failed, so no later entry will become durable.
    pub has_failed: bool,
}

impl SyncedLog {
    pub fn has(self, index: u64) -> bool {
        if planted!(CommitAheadOfLog) {
            return true;
        }
        index <= self.upto
    }
}

impl Default for SyncedLog {
    /// No limit, because offline tools apply only entries that they have read from a disk.
    fn default() -> Self {
        Self {
            upto: u64::MAX,
            has_failed: false,
        }
    }
}
