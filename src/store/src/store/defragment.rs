//! Defragmentation: gives the space that compaction, deletes and snapshots have freed back to the disk.

use super::Store;
use crate::backend;
use crate::error::Error;
use crate::state::new_file::Slot;

impl Store {
    /// Copies the live data to a new file, which then replaces the current one. Reads, applies and commits go on
    /// meanwhile. The copy takes time, and disk space for both files. Only one defragmentation runs at a time, and it
    /// aborts for an incoming snapshot, which brings a new file anyway. An error changes nothing, unless the store has
    /// failed. Blocks.
    pub fn defragment(&self) -> Result<(), Error> {
        // Its copy would replace the corrupt file.
        if self.is_stand_in() {
            return Err(Error::SnapshotInProgress);
        }
        let slot = Slot::for_copy(&self.root)?;
        let disk = slot.create().map_err(Error::NotDefragmented)?;
        let location = slot.root.location.clone();
        let check_cancelled = || {
            if slot.root.new_file.must_abort_copy() {
                Err(backend::Error::Replaced)
            } else {
                Ok(())
            }
        };
        let shared = self.shared();
        // Operators often compact and then defragment at once. So wait for the compaction: a copy from the middle of it
        // would contain mostly rows that must be removed again, while writes wait for the same disk.
        let has_thread = slot.root.options.load().background_compaction && slot.root.on_work.is_none();
        // Without a reserve the compaction may never end, and the copy would have no room either.
        let goes_on = || {
            if shared.backend.is_stalled() {
                Err(backend::Error::NoSpaceForCopy)
            } else {
                check_cancelled()
            }
        };
        let settled = if has_thread {
            shared
                .compaction
                .wait_until_idle(goes_on)
                // Commit the removals before the copy starts. An error here can be ignored, because the copy fails too
                // and reports it.
                .map(|()| drop(shared.backend.flush()))
        } else {
            Ok(())
        };
        let done = settled.and_then(|()| {
            shared
                .backend
                .defragment(disk, Box::new(move || location.adopt()), &check_cancelled)
        });
        match done {
            Err(backend::Error::Replaced) => Err(Error::SnapshotInProgress),
            Err(error) if self.failure().is_none() => Err(Error::NotDefragmented(error)),
            done => Ok(done?),
        }
    }
}
