//! A log without threads: the caller decides when the writer handles the next batch.
//!
//! ```text
//!  append, vote, … ──► queue ──► on_work ··► the caller's task ──► Stepper::step: one batch, written, synced, completed
//! ```
//!
//! Simulations run a whole cluster on one thread, and each run of a seed must be the same. Batches, faults and results
//! come from the code that the writer thread runs, too. But nothing waits here: `close` and the drop of the last handle
//! write what is still queued on their caller's thread.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::queue::Shared;
use crate::writer::Writer;

/// The writer, shared by the stepper and the handles of the log. `writer` is `None` once it has exited.
#[derive(Clone)]
pub(crate) struct SharedWriter {
    shared: Arc<Shared>,
    writer: Arc<Mutex<Option<Writer>>>,
}

impl SharedWriter {
    pub(crate) fn new(shared: Arc<Shared>, writer: Writer) -> Self {
        Self {
            shared,
            writer: Arc::new(Mutex::new(Some(writer))),
        }
    }

    /// Handles one batch, or the end of the log. Returns false if there was nothing to do, and `None` if a callback of
    /// the current batch is calling.
    fn take(&self) -> Option<bool> {
        let mut writer = self.writer.try_lock()?;
        let Some(running) = writer.as_mut() else {
            return Some(false);
        };
        let Some(taken) = self.shared.try_next() else {
            running.idle_work(); // retries the next segment: the disk may have space again
            return Some(false);
        };
        if !running.run_task(taken) {
            *writer = None;
        }
        Some(true)
    }

    /// Runs the writer to its end. The caller has already requested the stop.
    pub(crate) fn finish(&self) {
        loop {
            match self.take() {
                Some(true) => {}
                Some(false) => return,
                None => return self.shared.wake(),
            }
        }
    }
}

/// Runs the writer of a log that was opened with [`Wal::open_stepped`](crate::Wal::open_stepped).
///
/// Use the log and its stepper on one thread. If the stepper is dropped, queued operations wait until the log is closed
/// or dropped.
pub struct Stepper {
    shared_writer: SharedWriter,
}

impl Stepper {
    pub(crate) fn new(shared_writer: SharedWriter) -> Self {
        Self { shared_writer }
    }

    /// Writes, syncs and completes one batch of the queued operations. Returns true if there is more to do. Does
    /// nothing when called from a [`Done`](crate::Done) callback.
    pub fn step(&mut self) -> bool {
        self.shared_writer.take().is_some() && self.shared_writer.shared.has_work()
    }

    /// Simulates a killed process: queued operations are neither written nor completed, and the log is closed. The disk
    /// keeps what was written; a test may also cut its power, before or after this.
    pub fn kill(&mut self) {
        self.shared_writer.shared.kill();
        self.shared_writer.finish();
    }
}
