//! A log of JSON lines that the caller encodes, with an output of its own. Like the process's log, it never blocks.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use super::sink::{PENDING_BYTES_MAX, Sink};
use super::{Error, Format, Options, Output, Rotation, open_output};

/// The pause after each write. Under load, waking the writer thread for a few lines would cost more than encoding them.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
/// A batch of this size is worth its wakeup, and a pause after it could let the queue overflow.
const FULL_BATCH_BYTES: usize = PENDING_BYTES_MAX / 4;

#[derive(Debug)]
pub struct LineLog(Sink);

impl LineLog {
    pub fn open(output: &Output, rotation: Option<Rotation>) -> Result<Self, Error> {
        let options = Options {
            rotation,
            ..Options::default()
        };
        let (name, out) = open_output(output, &options)?;
        Sink::start(name, Box::new(Paced(out)), Format::Json).map(Self)
    }

    /// `line` ends with a line break.
    pub fn push(&self, line: &[u8]) {
        self.0.push(line);
    }

    pub fn dropped(&self) -> u64 {
        self.0.dropped()
    }

    /// Waits until all lines are written, at most for `timeout`.
    pub fn flush(&self, timeout: Duration) -> bool {
        self.0.wait_drained(Instant::now() + timeout)
    }
}

struct Paced(Box<dyn Write + Send>);

impl Write for Paced {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.0.write(bytes)?;
        if written == bytes.len() && written < FULL_BATCH_BYTES {
            std::thread::sleep(WRITE_INTERVAL);
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
