//! The physical part of compaction: a walk over the index that removes versions which no read can see any more, in
//! slices between the entries. Which versions those are was decided when the command was applied. How far the walk has
//! come only shows in the size of the file.
//!
//! Before anything is removed, the compacted versions are hashed, because the hash of this revision will be requested
//! later (see [`crate::state::hash_kv`]).
//!
//! The progress of a walk is not stored. After a restart the index has all rows of the file again, and the walk starts
//! over. A walk removes nothing that the oldest open read needs; a later walk removes that when the read has ended.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};

use super::Writer;
use super::compacted_rows::Removal;
use crate::backend;
use crate::error::Error;
use crate::mvcc::SLICE_KEYS;
use crate::mvcc::index::Resume;
use crate::simulation_hooks::Stopwatch;
use crate::state::Shared;
use crate::state::compaction_progress::Progress;

/// A walk in progress.
#[derive(Debug)]
pub(crate) struct Walk {
    /// The position in the index at which to continue. `None` after its end.
    from: Option<Resume>,
    removal: Removal,
    /// The lowest limit that a slice of this walk had. The whole index is compacted at least up to this revision.
    floor: i64,
    /// The memory that this walk has freed in the index.
    pub(super) freed_bytes: usize,
    begun: Stopwatch,
}

impl Writer {
    /// Runs one slice of the walk: either removes versions from the index, or hands rows to the backend.
    pub(super) fn compact_slice(&mut self, keys_max: usize) -> Result<Progress, Error> {
        let shared = self.shared.clone();
        let watch = || shared.compaction.stopwatch();
        let begun = watch();
        // Before the first entry there is nothing to compact.
        let Some(applied) = self.applied else {
            return Ok(Progress::Idle);
        };
        let walk = match &mut self.walk {
            Some(walk) => walk,
            none => {
                let reachable = floor(&shared, shared.mvcc.read().compacted);
                let progress = shared.compaction.begin_walk(reachable);
                if progress != Progress::More {
                    return Ok(progress);
                }
                none.insert(Walk {
                    from: Some(Resume::Start),
                    removal: Removal::default(),
                    floor: i64::MAX,
                    freed_bytes: 0,
                    begun,
                })
            }
        };
        let mut slice = backend::CompactionSlice::default();
        match &walk.from {
            Some(from) => {
                let mut removed = Vec::new();
                let index_begun = watch();
                let mut mvcc = shared.mvcc.write();
                let floor = floor(&shared, mvcc.compacted);
                walk.floor = walk.floor.min(floor);
                let bytes_before = mvcc.index.heap_bytes();
                let history_before = mvcc.index.total().history_bytes;
                walk.from = mvcc.index.compact(from, floor, keys_max, &mut removed);
                // Under the index's lock, so that these rows count as history without a break.
                let taken_bytes = history_before - mvcc.index.total().history_bytes;
                shared.backend.expect_removals(taken_bytes);
                walk.freed_bytes += bytes_before.saturating_sub(mvcc.index.heap_bytes());
                shared.footprint.set_index(&mvcc.index);
                drop(mvcc);
                slice.index_took = index_begun.elapsed();
                removed.iter().for_each(|id| shared.values.remove(*id));
                walk.removal.add(&removed);
            }
            None => {
                // Limited to what fits into one commit in the worst case, in which each row has a neighbour that stays.
                let commit_bytes = self.root.options.load().backend.commit_bytes;
                let removed = walk
                    .removal
                    .take(keys_max.min(commit_bytes / backend::REMOVAL_BYTES_MAX).max(1));
                slice.rows = removed.len();
                if !removed.is_empty() {
                    self.push_without_revision(applied, removed, Vec::new())?;
                }
            }
        }
        let ended = self.walk.take_if(|walk| walk.from.is_none() && walk.removal.is_empty());
        let observer = &self.root.options.load().backend.observer;
        slice.took = begun.elapsed();
        observer.compacted(slice);
        let Some(walk) = ended else {
            return Ok(Progress::More);
        };
        shared.backend.end_removals();
        observer.compaction_ended(walk.begun.elapsed());
        let compacted = shared.mvcc.read().compacted;
        Ok(shared.compaction.end_walk(walk.floor, compacted))
    }
}

/// The revision up to which versions may be removed. Must be called with the index locked, because reads register under
/// that lock.
fn floor(shared: &Shared, compacted: i64) -> i64 {
    shared.reads.oldest().map_or(compacted, |open| open.min(compacted))
}

/// Starts the compacting thread.
pub(super) fn spawn(writer: Arc<Mutex<Writer>>) -> Result<JoinHandle<()>, Error> {
    let thread = std::thread::Builder::new()
        .name("compaction".into())
        .spawn(move || run(&writer));
    thread.map_err(|source| {
        Error::from(backend::Error::File {
            doing: "start the compacting thread",
            path: std::path::PathBuf::new(),
            source: Arc::new(source),
        })
    })
}

fn run(writer: &Mutex<Writer>) {
    let compaction = &*writer.lock().shared.compaction.clone();
    while compaction.wait_for_work() {
        loop {
            let shared = writer.lock().shared.clone();
            // Versions can't be removed before they are hashed. Hashes and removals take turns all the same, because
            // nothing would ever be removed if compactions came faster than their hashes.
            let begun = Instant::now();
            let hashes = shared.hash_step() && !compaction.pause(begun.elapsed());
            drop(shared);
            let mut guard = writer.lock();
            let progress = guard.run(|writer| writer.compact_slice(SLICE_KEYS));
            let shared = guard.shared.clone();
            // A fair unlock: with an ordinary one this thread would lock the writer again before a waiting apply wakes
            // up.
            MutexGuard::unlock_fair(guard);
            compaction.notify_waiters(&shared);
            compaction.let_commit(&shared);
            drop(shared);
            match progress {
                Ok(Progress::More) if compaction.is_stopped() => break,
                Ok(Progress::More) => {}
                Ok(_) if hashes => {}
                Ok(progress) => {
                    compaction.mark_idle(progress);
                    break;
                }
                Err(error) => {
                    // The next apply gets an error too and reports it. Stop before failing the waiting callers: a
                    // caller that comes later is then notified at once and not forgotten.
                    compaction.stop();
                    compaction.fail_all(&error);
                    return;
                }
            }
        }
    }
    compaction.fail_all(&backend::Error::Closed.into());
}
