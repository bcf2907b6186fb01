//! Keeps apply from running too far ahead of compaction.
//!
//! A member admits a write by the memory that its own compactions have freed. A member that catches up, or replays its
//! log, gets hours of such writes in seconds. It must free the same memory before it applies them.

use parking_lot::MutexGuard;

use super::Writer;
use crate::Store;
use crate::command::{Command, is_quick};

/// Waits until the backend's queue has room. Then waits until the compacting thread has made room for an entry with
/// these commands, or can't free any more.
pub(super) fn wait_for_room(writer: &mut MutexGuard<'_, Writer>, commands: &[Command]) {
    if !writer.shared.backend.is_far_from_blocking() {
        let shared = writer.shared.clone();
        // Without the lock, or compaction would get only one slice for each commit. The push reports an error.
        let _ = MutexGuard::unlocked(writer, || shared.backend.wait_for_room());
    }
    let deletion_bytes = writer.deletion_bytes(commands);
    while writer.is_ahead_of_compaction(deletion_bytes) {
        let compaction = writer.shared.compaction.clone();
        MutexGuard::unlocked(writer, || compaction.hurry());
    }
}

impl Writer {
    /// Whether the next entry must wait for the compacting thread.
    pub(super) fn is_ahead_of_compaction(&mut self, deletion_bytes: usize) -> bool {
        let used = self.shared.footprint.get().total();
        if !self.shared.compaction.is_busy() {
            self.bytes_before_compaction = used;
            return false;
        }
        let options = self.root.options.load();
        // Without this allowance, a member whose live state exceeds its quota would stop for each compaction.
        let allowed = self.bytes_before_compaction + options.state_bytes / 16;
        // A restart would load the versions that the walk has removed from the index but not from the file.
        let freed = self.walk.as_ref().map_or(0, |walk| walk.freed_bytes);
        let is_too_large = used + freed > options.state_bytes.max(allowed);
        let lacks_room_to_delete = used + deletion_bytes > options.deletion_ceiling().max(allowed);
        // Compaction stops on a full disk, and only later entries or the purge of the log can free space.
        (is_too_large || lacks_room_to_delete) && !self.shared.backend.is_stalled()
    }

    /// The memory that the deletion of ranges takes until it is committed. Counted only during a compaction.
    fn deletion_bytes(&self, commands: &[Command]) -> usize {
        let large = commands.iter().filter(|command| !is_quick(command));
        let counted = large.filter(|_| self.shared.compaction.is_busy());
        let demand = |command| {
            let root = self.root.clone();
            Store { root }.demand(command, self.root.options.load().deletion_ceiling())
        };
        counted.map(|command| demand(command).deletion).sum()
    }
}
