//! One output of the log: a bounded buffer and the one thread that writes it.
//!
//! Loggers append whole lines under a short lock. The writer thread swaps the buffer for an empty one, releases the
//! lock and writes. While a write is blocked the buffer fills up, and further lines are dropped. When the output
//! accepts bytes again, an extra line says how many were dropped.

use std::io::{ErrorKind, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::{Error, Format, Level, Record};

/// Unwritten bytes in the buffer of an output. The writer thread may hold as many again.
pub(super) const PENDING_BYTES_MAX: usize = 1 << 20;
/// The wait before the next attempt when a non-blocking descriptor is full.
const WOULD_BLOCK_RETRY_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(super) struct Sink {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    work: Condvar,
    drained: Condvar,
    dropped: AtomicU64,
    format: Format,
}

#[derive(Debug, Default)]
struct State {
    pending: Vec<u8>,
    /// The writer thread is writing a batch, without the lock.
    writing: bool,
    /// The [`Sink`] was dropped. The writer thread exits when the buffer is empty.
    closed: bool,
}

impl Sink {
    pub fn start(name: String, out: Box<dyn Write + Send>, format: Format) -> Result<Self, Error> {
        let shared = Arc::new(Shared {
            state: Mutex::default(),
            work: Condvar::new(),
            drained: Condvar::new(),
            dropped: AtomicU64::new(0),
            format,
        });
        let writer = Writer {
            shared: shared.clone(),
            out,
            losses_reported: 0,
            torn: false,
        };
        // The thread is never joined, because it may be blocked in a write for as long as the process lives.
        let thread = std::thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || writer.run());
        match thread {
            Ok(_) => Ok(Self { shared }),
            Err(source) => Err(Error::Thread { name, source }),
        }
    }

    /// Appends the line, or drops it if the buffer is full. Never blocks on the output.
    pub fn push(&self, line: &[u8]) {
        let mut state = self.shared.state.lock();
        if state.pending.len() + line.len() > PENDING_BYTES_MAX {
            drop(state);
            self.shared.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let wake = state.pending.is_empty() && !state.writing;
        state.pending.extend_from_slice(line);
        drop(state);
        if wake {
            self.shared.work.notify_one();
        }
    }

    pub fn wait_drained(&self, deadline: Instant) -> bool {
        let mut state = self.shared.state.lock();
        while state.writing || !state.pending.is_empty() {
            if self.shared.drained.wait_until(&mut state, deadline).timed_out() {
                return !state.writing && state.pending.is_empty();
            }
        }
        true
    }

    pub fn dropped(&self) -> u64 {
        self.shared.dropped.load(Ordering::Relaxed)
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        self.shared.state.lock().closed = true;
        self.shared.work.notify_one();
    }
}

struct Writer {
    shared: Arc<Shared>,
    out: Box<dyn Write + Send>,
    /// How many dropped lines have been reported in the output.
    losses_reported: u64,
    /// The last write ended inside a line.
    torn: bool,
}

impl Writer {
    fn run(mut self) {
        let mut batch = Vec::new();
        while self.next_batch(&mut batch) {
            let ok = self.write_counted(&batch);
            batch.clear();
            if ok {
                self.report_losses();
            }
        }
    }

    /// Marks the last batch as written and waits for the next one. Returns false if the sink is closed and all is
    /// written.
    fn next_batch(&self, batch: &mut Vec<u8>) -> bool {
        let mut state = self.shared.state.lock();
        state.writing = false;
        while state.pending.is_empty() {
            self.shared.drained.notify_all();
            if state.closed {
                return false;
            }
            self.shared.work.wait(&mut state);
        }
        std::mem::swap(&mut state.pending, batch);
        state.writing = true;
        true
    }

    /// Writes a batch and returns whether all of it was written. Lines that were not count as dropped.
    fn write_counted(&mut self, batch: &[u8]) -> bool {
        if self.torn {
            match write_all(&mut *self.out, b"\n") {
                Ok(()) => self.torn = false,
                Err(_) => {
                    self.lost(batch);
                    return false;
                }
            }
        }
        match write_all(&mut *self.out, batch) {
            Ok(()) => true,
            Err((written, _)) => {
                let (done, rest) = batch.split_at(written);
                self.torn = done.last().is_some_and(|last| *last != b'\n');
                self.lost(rest);
                false
            }
        }
    }

    fn lost(&self, rest: &[u8]) {
        let lines = rest.iter().filter(|byte| **byte == b'\n').count() as u64;
        self.shared.dropped.fetch_add(lines, Ordering::Relaxed);
    }

    fn report_losses(&mut self) {
        let total = self.shared.dropped.load(Ordering::Relaxed);
        if total == self.losses_reported {
            return;
        }
        let mut line = Vec::new();
        Record::new(Level::Warn, "log records dropped")
            .field("dropped", total - self.losses_reported)
            .field("dropped-total", total)
            .encode(self.shared.format, &mut line);
        if write_all(&mut *self.out, &line).is_ok() {
            self.losses_reported = total;
        }
    }
}

/// `Err` holds the number of bytes written, and the cause. After a closed pipe, a full disk or a vanished volume the next
/// batch is tried all the same.
pub(super) fn write_all(out: &mut dyn Write, bytes: &[u8]) -> Result<(), (usize, std::io::Error)> {
    let mut written = 0;
    while written < bytes.len() {
        match out.write(&bytes[written..]) {
            Ok(0) => return Err((written, ErrorKind::WriteZero.into())),
            Ok(taken) => written += taken,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(WOULD_BLOCK_RETRY_INTERVAL),
            Err(error) => return Err((written, error)),
        }
    }
    Ok(())
}
