//! Receiving a snapshot and replacing the store with it.
//!
//! ```text
//!  pieces ─► Incoming: a new file beside the current one ─► Received: durable, checked, index and tables in memory
//!                                                               │ Applier::install
//!                                                               ▼
//!                              name of the file, then the pointer that all readers follow
//! ```
//!
//! Everything that can be wrong with a stream is found in [`Incoming`]. An error there costs only the transfer, because
//! the store still runs on its old file. The install itself only renames a file and replaces a pointer.
//!
//! If the old and the new state don't fit into memory together, the new one is not loaded. Then the install only
//! renames the file, and the process has to restart.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_types::Lineage;
use quorate_types::proto::quorate::peer::{AppliedEpochs, NewestBatch};

use super::load::{Restored, expected_bytes};
use super::new_file::Slot;
use super::snapshot_index::IndexThread;
use super::{Root, Shared};
use crate::backend::{Applied, Backend, Import};
use crate::error::Error;
use crate::simulation_hooks::Stopwatch;

/// Takes the stream of [`crate::Image::read`]. Dropping it deletes the partial file. Its methods write and sync, so
/// don't call them on async threads.
pub struct Incoming {
    // The fields are dropped in this order: the file must be closed before `slot` deletes it.
    import: Import,
    indexing: IndexThread,
    slot: Slot,
    /// The memory that the new state may take beside the current one.
    room: usize,
}

impl Incoming {
    /// See [`crate::Store::receive`].
    pub(crate) fn begin(root: &Arc<Root>) -> Result<Self, Error> {
        let limit = root.options.load().state_bytes;
        let used = root.current.load().footprint.get().total();
        // A restart would gain nothing if the current state is small.
        let room = if used < limit / 16 {
            usize::MAX
        } else {
            limit.saturating_sub(used)
        };
        Self::begin_with_room(root, room)
    }

    /// `room`: the memory that the new state may take. A larger one is not loaded.
    pub(crate) fn begin_with_room(root: &Arc<Root>, room: usize) -> Result<Self, Error> {
        let slot = Slot::for_snapshot(root)?;
        let options = root.options.load_full();
        let backend = &options.backend;
        let limit = root.options.load().state_bytes;
        let disk = slot.create()?;
        let indexing = IndexThread::default();
        let on_rows = indexing.clone().takes(limit, room);
        // Rows take several times their size until they are indexed, and several commits are in flight.
        let backend = crate::backend::Options {
            commit_bytes: backend.commit_bytes.min(limit / 128),
            cache_bytes: backend.cache_bytes.min(limit / 16),
            ..backend.clone()
        };
        let import = Import::new(disk, &backend, on_rows)?;
        Ok(Self {
            import,
            indexing,
            slot,
            room,
        })
    }

    pub(crate) fn commit_bytes(&self) -> usize {
        self.import.commit_bytes()
    }

    /// Takes the next bytes of the stream, which may be cut anywhere. After an error it accepts no more.
    pub fn push(&mut self, bytes: Bytes) -> Result<(), Error> {
        Ok(self.import.push(bytes)?)
    }

    /// Call this at the end of the stream. Checks that the stream was complete, makes the file durable, and loads its
    /// state into memory from what the disk then returns.
    pub fn finish(self) -> Result<Received, Error> {
        let Self {
            import,
            indexing,
            slot,
            room,
        } = self;
        let syncing = Stopwatch::start(slot.root.on_work.as_ref());
        let disk = import.finish()?;
        let sync_time = syncing.elapsed();
        let index = indexing.finish()?;
        let options = &slot.root.options.load_full();
        let opened = Backend::open_inactive(disk, options.backend.clone(), slot.root.on_work.clone())?;
        let compaction = slot.root.current.load().compaction.clone();
        let is_loaded = match &index {
            Some(index) => room == usize::MAX || expected_bytes(&opened.0.view()?, index)? <= room,
            None => false,
        };
        let index = index.filter(|_| is_loaded);
        let restored = Restored::with(opened, index, options, compaction)?;
        Ok(Received {
            restored,
            slot,
            is_loaded,
            sync_time,
        })
    }
}

impl std::fmt::Debug for Incoming {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Incoming").finish_non_exhaustive()
    }
}

/// A complete store, ready to replace the one that received it. Dropping it deletes its file.
pub struct Received {
    restored: Restored,
    slot: Slot,
    is_loaded: bool,
    sync_time: Duration,
}

impl Received {
    /// False if its state does not fit into memory beside the current one. See [`crate::Applier::install`].
    pub fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    /// Time that making the file durable took, after the last bytes had arrived.
    pub fn sync_time(&self) -> Duration {
        self.sync_time
    }

    /// The last entry whose effects are in the snapshot.
    pub fn applied(&self) -> Applied {
        self.restored.applied.unwrap_or_default()
    }

    /// The membership that raft had stored by that entry.
    pub fn raft_membership(&self) -> Option<Bytes> {
        self.restored.membership.clone()
    }

    pub fn revision(&self) -> i64 {
        self.restored.shared.revision()
    }

    /// See [`crate::Store::newest_batch`].
    pub fn newest_batch(&self, member: u64) -> Option<NewestBatch> {
        self.restored.shared.newest_batch(member)
    }

    /// See [`crate::Store::founding_lineage`].
    pub fn founding_lineage(&self) -> Option<Lineage> {
        self.restored.shared.tables.read().members.lineage()
    }

    pub fn applied_epochs(&self) -> AppliedEpochs {
        self.restored.shared.applied_epochs()
    }

    /// Gives the file the store's name, for the next process that opens the store. This one must have closed it:
    /// whatever it wrote since is not in the new file. The new name is durable when this returns.
    pub fn leave_for_next_start(self) -> Result<(), Error> {
        Ok(self.slot.root.location.adopt()?)
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.restored.shared
    }

    pub(crate) fn is_of(&self, root: &Arc<Root>) -> bool {
        Arc::ptr_eq(&self.slot.root, root)
    }

    /// Renames the file to the store's name. The rename is durable when this returns.
    pub(crate) fn replace_current(self) -> Result<Restored, Error> {
        let Self { restored, slot, .. } = self;
        slot.root.location.adopt()?;
        restored.shared.backend.activate();
        Ok(restored)
    }
}

impl std::fmt::Debug for Received {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Received")
            .field("applied", &self.applied())
            .field("revision", &self.revision())
            .finish_non_exhaustive()
    }
}
