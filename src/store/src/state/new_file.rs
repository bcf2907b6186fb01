//! The new backend file that is being written beside the current one. There is at most one: a snapshot that is being
//! received, or the copy that a defragmentation makes. A new file replaces the current one only while its [`Slot`] is
//! held, so the two can't interfere with each other.

use std::sync::Arc;

use parking_lot::Mutex;

use super::Root;
use crate::backend::{self, disk::Disk};
use crate::error::Error;

/// The purpose of the new file.
#[derive(Debug, Default)]
pub(crate) struct NewFileState(Mutex<NewFileUse>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum NewFileUse {
    #[default]
    Nothing,
    Snapshot,
    Copy,
    /// A defragmentation that must give up its copy, because a snapshot was refused for its sake and will be sent
    /// again.
    AbortingCopy,
}

impl NewFileState {
    /// Whether the copy must be given up for a snapshot. The snapshot replaces the file that is being copied, so the
    /// copy is worthless.
    pub fn must_abort_copy(&self) -> bool {
        *self.0.lock() == NewFileUse::AbortingCopy
    }
}

/// The exclusive permit to write a new file. Dropping it deletes the file, unless the file has already replaced the
/// current one.
pub(crate) struct Slot {
    pub root: Arc<Root>,
}

impl Slot {
    pub fn for_snapshot(root: &Arc<Root>) -> Result<Self, Error> {
        let mut what = root.new_file.0.lock();
        match *what {
            NewFileUse::Nothing => *what = NewFileUse::Snapshot,
            NewFileUse::Snapshot => return Err(Error::Receiving),
            NewFileUse::Copy | NewFileUse::AbortingCopy => {
                *what = NewFileUse::AbortingCopy;
                return Err(Error::Defragmenting);
            }
        }
        Ok(Self { root: root.clone() })
    }

    pub fn for_copy(root: &Arc<Root>) -> Result<Self, Error> {
        let mut what = root.new_file.0.lock();
        match *what {
            NewFileUse::Nothing => *what = NewFileUse::Copy,
            NewFileUse::Snapshot => return Err(Error::SnapshotInProgress),
            NewFileUse::Copy | NewFileUse::AbortingCopy => return Err(Error::Defragmenting),
        }
        Ok(Self { root: root.clone() })
    }

    /// XFS needs some hundred KiB even for an empty file, so this may draw on the reserve.
    pub fn create(&self) -> Result<Arc<dyn Disk>, backend::Error> {
        let Root { location, current, .. } = &*self.root;
        match location.incoming() {
            Err(error) if error.is_no_space() && current.load().backend.release_reserve(0) => location.incoming(),
            created => created,
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.root.location.discard();
        *self.root.new_file.0.lock() = NewFileUse::Nothing;
    }
}
