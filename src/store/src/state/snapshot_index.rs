//! Builds the index of an incoming snapshot while its rows are being written.

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use parking_lot::Mutex;

use crate::backend::{Error, OnRows, StreamRow, decode_meta};
use crate::mvcc::index::Index;
use crate::mvcc::index_builder::IndexBuilder;

/// Commits whose rows may be queued for the indexing thread. Each has a few MiB.
const COMMITS: usize = 2;

/// The indexing thread. It starts with the first rows, because it then inherits the niceness of the thread that brings
/// them.
#[derive(Clone, Default)]
pub(super) struct IndexThread(Arc<Mutex<Option<Worker>>>);

struct Worker {
    rows: SyncSender<Vec<StreamRow>>,
    thread: JoinHandle<Result<Option<Index>, Error>>,
}

impl IndexThread {
    /// The thread gives up when the index takes more than `room` bytes.
    pub fn takes(self, state_bytes: usize, room: usize) -> OnRows {
        Box::new(move |rows| {
            if rows.is_empty() {
                return Ok(());
            }
            let mut worker = self.0.lock();
            let worker = match &mut *worker {
                Some(worker) => worker,
                none => none.insert(Worker::start(IndexBuilder::incremental(state_bytes), room)?),
            };
            // Sending fails only if the worker has given up or failed. `finish` reports that.
            let _ = worker.rows.send(rows);
            Ok(())
        })
    }

    /// Call this after the last rows. `None`: the index does not fit.
    pub fn finish(self) -> Result<Option<Index>, Error> {
        let Some(Worker { rows, thread }) = self.0.lock().take() else {
            return Ok(Some(Index::default()));
        };
        drop(rows);
        match thread.join() {
            Ok(index) => index,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    }
}

impl Worker {
    fn start(mut index: IndexBuilder, room: usize) -> Result<Self, Error> {
        let (rows, brought) = sync_channel::<Vec<StreamRow>>(COMMITS);
        let work = move || {
            for row in brought.iter().flatten() {
                index.add(&decode_meta(row.id, &row.meta)?);
                if index.heap_bytes() > room {
                    return Ok(None);
                }
            }
            Ok(Some(index.finish()))
        };
        let thread = std::thread::Builder::new().name("index".into()).spawn(work);
        let thread = thread.map_err(|source| Error::Disk {
            doing: "start a thread",
            source: Arc::new(source),
        })?;
        Ok(Self { rows, thread })
    }
}
