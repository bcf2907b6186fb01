//! The thread that writes the audit log.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use super::{LOSS_MESSAGE, Lost, Series, Shared, UNCHANGED_END};
use crate::logging::rotation::RotatingFile;
use crate::logging::sink::write_all;
use crate::logging::{Error, Format, Level, Options, Output, Record, Rotation, open_output, plain_io_error};

/// The pause after each write. Under load, waking this thread for a few lines would cost more than encoding them.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
/// A batch of this size is worth its wakeup, and a pause after it could let the queue overflow.
const FULL_BATCH_BYTES: usize = 256 << 10;
/// How often an idle log checks that its file is in place, and tries a failed output again.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Writer {
    shared: Arc<Shared>,
    out: Destination,
    server: String,
    /// The series whose first lines are written.
    series: Option<Series>,
    /// The last write, perhaps of an earlier process, ended inside a line.
    is_torn: bool,
}

enum Destination {
    File(RotatingFile),
    Stream(Box<dyn Write + Send>),
}

impl Writer {
    pub fn start(shared: Arc<Shared>, output: &Output, rotation: &Rotation, server: &str) -> Result<(), Error> {
        let out = match output {
            Output::File(path) if path.is_file() || !path.exists() => {
                let name = path.display().to_string();
                let file = RotatingFile::open_audit_log(path, rotation);
                Destination::File(file.map_err(|source| Error::Open { name, source })?)
            }
            _ => Destination::Stream(open_output(output, &Options::default())?.1),
        };
        let writer = Self {
            shared,
            is_torn: matches!(&out, Destination::File(file) if file.is_torn()),
            out,
            server: server.to_owned(),
            series: None,
        };
        // The thread is never joined, because it may be blocked in a write for as long as the process lives.
        let thread = std::thread::Builder::new()
            .name("audit-log".to_owned())
            .spawn(move || writer.run());
        let name = "--audit-log-output".to_owned();
        thread.map(drop).map_err(|source| Error::Thread { name, source })
    }

    fn run(mut self) {
        let mut batch = Vec::new();
        while self.next_batch(&mut batch) {
            self.add_series(&mut batch);
            match self.write(&batch) {
                Ok(()) => self.report_losses(),
                Err(_) if batch.is_empty() => {}
                Err((written, error)) => self.shared.lose(count_lost(&batch, written), &plain_io_error(&error)),
            }
            if batch.len() < FULL_BATCH_BYTES {
                std::thread::sleep(WRITE_INTERVAL);
            }
            batch.clear();
        }
    }

    /// Waits for lines, at most for [`IDLE_INTERVAL`]. Returns false if the log is closed and all is written.
    fn next_batch(&self, batch: &mut Vec<u8>) -> bool {
        let mut queue = self.shared.queue.lock();
        queue.is_writing = self.series.is_some();
        if queue.is_idle() {
            self.shared.drained.notify_all();
            if queue.is_closed {
                return false;
            }
            self.shared.work.wait_for(&mut queue, IDLE_INTERVAL);
        }
        std::mem::swap(&mut queue.pending, batch);
        queue.is_writing = true;
        true
    }

    /// Series get at least half of a batch, so that neither they nor the other lines can starve.
    fn add_series(&mut self, batch: &mut Vec<u8>) {
        let full = FULL_BATCH_BYTES.max(2 * batch.len());
        while batch.len() < full {
            if let Some(line) = self.series.as_mut().and_then(|series| series.lines.next()) {
                batch.extend_from_slice(&line);
                continue;
            }
            // Freed before the lock is taken, because it may be large.
            self.series = None;
            let mut queue = self.shared.queue.lock();
            let Some(next) = queue.series.pop_front() else { return };
            queue.series_bytes -= next.held_bytes;
            self.series = Some(next);
        }
    }

    /// `Err` holds the number of bytes written, and the cause.
    fn write(&mut self, lines: &[u8]) -> Result<(), (usize, io::Error)> {
        let out: &mut dyn Write = match &mut self.out {
            Destination::File(file) => {
                file.follow_path().map_err(|error| (0, error))?;
                file
            }
            Destination::Stream(stream) => stream,
        };
        if self.is_torn {
            write_all(out, b"\n")?;
            self.is_torn = false;
        }
        write_all(out, lines).inspect_err(|(written, _)| {
            self.is_torn = lines[..*written].last().is_some_and(|last| *last != b'\n');
        })
    }

    fn report_losses(&mut self) {
        let losses = self.shared.losses.lock();
        let total = losses.total;
        let reported = losses.reported;
        drop(losses);
        if total == reported {
            return;
        }
        let mut line = Vec::new();
        Record::new(Level::Warn, LOSS_MESSAGE)
            .field("server", self.server.as_str())
            .field("dropped", total.lines - reported.lines)
            .field("dropped-changes", total.changes - reported.changes)
            .field("dropped-total", total.lines)
            .encode(Format::Json, &mut line);
        if total.changes == reported.changes {
            // Otherwise the reports of lost reads would take the place of changes in old files.
            line.truncate(line.len() - b"}\n".len());
            line.extend_from_slice(UNCHANGED_END);
        }
        if self.write(&line).is_ok() {
            self.shared.losses.lock().reported = total;
        }
    }
}

fn count_lost(batch: &[u8], written: usize) -> Lost {
    let start = batch[..written]
        .iter()
        .rposition(|byte| *byte == b'\n')
        .map_or(0, |end| end + 1);
    let lines = || batch[start..].split_inclusive(|byte| *byte == b'\n');
    Lost {
        lines: lines().count() as u64,
        changes: lines().filter(|line| !line.ends_with(UNCHANGED_END)).count() as u64,
    }
}
