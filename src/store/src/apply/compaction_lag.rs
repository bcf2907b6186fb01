//! Keeps apply from running too far ahead of compaction.
//!
//! A member admits a write by the memory that its own compactions have freed. A member that catches up, or replays its
//! log, gets hours of such writes in seconds. It must free the same memory before it applies them.

use super::Writer;
use crate::Store;
use crate::command::{Command, is_quick};

impl Writer {
    /// Whether an entry with these commands must wait until the compacting thread has removed all that it can.
    pub(super) fn is_ahead_of_compaction(&mut self, commands: &[Command]) -> bool {
        // A restart would load the versions that the walk has removed from the index but not from the file.
        let freed = self.walk.as_ref().map_or(0, |walk| walk.freed_bytes);
        let size = self.shared.footprint.get().total() + freed;
        if !self.shared.compaction.is_busy() {
            self.bytes_before_compaction = size;
            return false;
        }
        let quota = self.root.options.state_bytes;
        // Without this allowance, a member whose live state exceeds its quota would stop for each compaction.
        let limit = quota.max(self.bytes_before_compaction + quota / 16);
        size + self.deletion_bytes(commands, limit) > limit
    }

    /// The memory that the deletion of ranges takes until it is committed. The count stops at `enough`.
    fn deletion_bytes(&self, commands: &[Command], enough: usize) -> usize {
        let store = Store {
            root: self.root.clone(),
        };
        let large = commands.iter().filter(|command| !is_quick(command));
        large.map(|command| store.demand(command, enough).deletion).sum()
    }
}
