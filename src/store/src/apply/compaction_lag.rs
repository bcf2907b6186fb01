//! Keeps apply from running too far ahead of compaction.
//!
//! A member admits a write by the memory that its own compactions have freed. A member that catches up, or replays its
//! log, gets hours of such writes in seconds. It must free the same memory before it applies them.

use super::Writer;

impl Writer {
    /// Whether the next entry must wait until the compacting thread has removed all that it can.
    pub(super) fn is_ahead_of_compaction(&mut self) -> bool {
        let quota = self.root.options.state_bytes;
        // A restart would load the versions that the walk has removed from the index but not from the file.
        let freed = self.walk.as_ref().map_or(0, |walk| walk.freed_bytes);
        let size = self.shared.footprint.get().total() + freed;
        if size <= quota || !self.shared.compaction.is_busy() {
            self.bytes_before_compaction = size;
            return false;
        }
        // The owner admits deletions up to this size, so that a full member can make room.
        let ceiling = quota + quota / 4;
        // A member whose live state is too large would otherwise stop for each compaction.
        let grown = self.bytes_before_compaction + quota / 16;
        size > ceiling.max(grown)
    }
}
