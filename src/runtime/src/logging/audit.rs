//! The output of the audit log. The caller encodes the lines. Like the process's log, it never blocks.
//!
//! ```text
//! push ───────► pending bytes ─────────────────────────┬─► thread "audit-log" (`writer`) ─► file or stream
//! push_series ► lines that are encoded when it is time ┘
//! ```
//!
//! Invariants: only changes can fill the buffer for changes. Each lost line is counted, and reported in the ordinary
//! log, by [`AuditLog::error`], and in the output as soon as that works again.

mod writer;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use self::writer::Writer;
use super::{Error, Output, Rotation};

/// The end of each line whose operation has changed nothing.
pub const UNCHANGED_END: &[u8] = b",\"unchanged\":true}\n";
/// The `msg` of the line that reports lost lines.
pub const LOSS_MESSAGE: &str = "log records dropped";

/// No further series is accepted while the waiting ones hold this much.
const SERIES_BYTES_MAX: usize = 16 << 20;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// How long a loss is shown at least, so that one who polls the status sees it.
const ERROR_DURATION: Duration = Duration::from_secs(10);
const TOO_SLOW: &str = "the output is blocked or too slow";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// A read, or a write that has failed.
    Read,
    Denial,
    /// It has changed something, or may have.
    Change,
}

impl Priority {
    /// How full such a line may make the buffer. The writer thread may hold as much again.
    fn pending_bytes_max(self) -> usize {
        match self {
            Self::Read => 1 << 20,
            Self::Denial => 2 << 20,
            Self::Change => 4 << 20,
        }
    }
}

/// The lines of one change, of which there may be more than any buffer holds.
pub struct Series {
    pub lines: Box<dyn ExactSizeIterator<Item = Vec<u8>> + Send>,
    /// The memory that `lines` keeps, roughly.
    pub held_bytes: usize,
}

pub struct AuditLog(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    work: Condvar,
    drained: Condvar,
    losses: Mutex<Losses>,
}

#[derive(Default)]
struct Queue {
    pending: Vec<u8>,
    series: VecDeque<Series>,
    series_bytes: usize,
    /// The writer thread has lines, and looks at the queue again without being woken.
    is_writing: bool,
    is_closed: bool,
}

impl Queue {
    fn is_idle(&self) -> bool {
        !self.is_writing && self.pending.is_empty() && self.series.is_empty()
    }
}

#[derive(Default)]
struct Losses {
    total: Lost,
    /// What the output has been told.
    reported: Lost,
    cause: String,
    last: Option<Instant>,
    warned: Option<Instant>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Lost {
    lines: u64,
    changes: u64,
}

impl AuditLog {
    /// `server` is the name of the member, for the lines that report losses.
    pub fn open(output: &Output, rotation: &Rotation, server: &str) -> Result<Self, Error> {
        let shared = Arc::<Shared>::default();
        Writer::start(shared.clone(), output, rotation, server)?;
        Ok(Self(shared))
    }

    /// `line` ends with a line break, and with [`UNCHANGED_END`] unless it is a change.
    pub fn push(&self, line: &[u8], priority: Priority) {
        let mut queue = self.0.queue.lock();
        if queue.pending.len() + line.len() > priority.pending_bytes_max() {
            drop(queue);
            let changes = u64::from(priority == Priority::Change);
            return self.0.lose(Lost { lines: 1, changes }, TOO_SLOW);
        }
        queue.pending.extend_from_slice(line);
        self.0.work.notify_one();
    }

    pub fn push_series(&self, series: Series) {
        let mut queue = self.0.queue.lock();
        if queue.series_bytes > SERIES_BYTES_MAX {
            drop(queue);
            let lines = series.lines.len() as u64;
            return self.0.lose(Lost { lines, changes: lines }, TOO_SLOW);
        }
        queue.series_bytes += series.held_bytes;
        queue.series.push_back(series);
        self.0.work.notify_one();
    }

    pub fn dropped(&self) -> u64 {
        self.0.losses.lock().total.lines
    }

    /// Why lines are being lost. The text has no path and nothing of a line.
    pub fn error(&self) -> Option<String> {
        let losses = self.0.losses.lock();
        let is_current = losses.last?.elapsed() < ERROR_DURATION || losses.total != losses.reported;
        is_current.then(|| losses.cause.clone())
    }

    /// Waits until all lines are written, at most for `timeout`.
    pub fn flush(&self, timeout: Duration) {
        let mut queue = self.0.queue.lock();
        let waited = self
            .0
            .drained
            .wait_while_for(&mut queue, |queue| !queue.is_idle(), timeout);
        drop(queue);
        if waited.timed_out() {
            tracing::warn!("the audit log may lack its last lines");
        }
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        self.0.queue.lock().is_closed = true;
        self.0.work.notify_one();
    }
}

impl Shared {
    /// The thread that loses a line warns, because the writer thread may be blocked.
    fn lose(&self, lost: Lost, cause: &str) {
        let now = Instant::now();
        let mut losses = self.losses.lock();
        losses.total.lines += lost.lines;
        losses.total.changes += lost.changes;
        losses.last = Some(now);
        cause.clone_into(&mut losses.cause);
        if losses.warned.is_none_or(|warned| now - warned >= WARNING_INTERVAL) {
            losses.warned = Some(now);
            tracing::warn!(
                error = cause,
                "dropped-total" = losses.total.lines,
                "the audit log is losing lines"
            );
        }
    }
}
