//! Logging that can't block the node.
//!
//! ```text
//!  tracing macros ─► LogLayer ─ one encoded line ─┬─► Sink: bounded buffer ─► its thread ─► stderr
//!  Record (start-up, fatal) ──────────────────────┴─► Sink: bounded buffer ─► its thread ─► file
//! ```
//!
//! The thread that logs encodes the line once and copies it into the buffer of each output. Only the output's own
//! thread writes to the file descriptor. So a blocked pipe, a closed pipe or a full disk costs log lines, but never
//! delays a caller.
//!
//! Invariants:
//! - logging takes no lock that is held across a system call;
//! - an output holds at most [`sink::PENDING_BYTES_MAX`] of unwritten lines; further lines are dropped and counted;
//! - a line is written whole; if a write fails inside a line, a line break follows, so that a reader can parse the next
//!   one;
//! - outputs are independent: one that hangs does not silence the others.
//!
//! Lines have etcd's form: `level`, `ts`, optional `logger`, `caller`, `msg`, then fields.

pub mod audit;
mod journal;
mod layer;
mod record;
mod rotation;
mod sink;

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tracing::Subscriber;
use tracing_subscriber::Layer as _;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt;

pub use layer::LogLayer;
pub use record::Record;
pub use rotation::{Rotation, RotationError};
use sink::Sink;

/// How long an exiting process waits until its last lines are written.
pub const LOG_FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

/// Severity, named as in etcd. Only [`Record`]s have the last three.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Level {
    Debug,
    #[default]
    Info,
    Warn,
    Error,
    Dpanic,
    Panic,
    Fatal,
}

impl Level {
    const ALL: [Level; 7] = [
        Level::Debug,
        Level::Info,
        Level::Warn,
        Level::Error,
        Level::Dpanic,
        Level::Panic,
        Level::Fatal,
    ];

    /// Parses `--log-level`, in any case. Empty means `info`, and `warning` means `warn`.
    pub fn parse(text: &str) -> Option<Self> {
        if text.is_empty() {
            return Some(Level::Info);
        }
        if text.eq_ignore_ascii_case("warning") {
            return Some(Level::Warn);
        }
        Self::ALL
            .into_iter()
            .find(|level| level.name().eq_ignore_ascii_case(text))
    }

    pub fn name(self) -> &'static str {
        match self {
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
            Level::Dpanic => "dpanic",
            Level::Panic => "panic",
            Level::Fatal => "fatal",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Format {
    /// One JSON object per line.
    #[default]
    Json,
    /// Tab-separated columns, fields as a JSON object in the last one.
    Console,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Stderr,
    Stdout,
    /// Lines are appended. A new file gets mode 0600.
    File(PathBuf),
    /// systemd's journal.
    Journal,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    pub level: Level,
    pub format: Format,
    pub outputs: Vec<Output>,
    /// Rotation of log files. `None`: they grow without limit.
    pub rotation: Option<Rotation>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            level: Level::Info,
            format: Format::Json,
            outputs: vec![Output::Stderr],
            rotation: None,
        }
    }
}

/// An output that can't be opened. The text is etcd's.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("open sink {name:?}: open {name}: {}", plain_io_error(source))]
    Open {
        name: String,
        #[source]
        source: io::Error,
    },
    #[error("can't find journal (dial unixgram {path}: connect: {})", plain_io_error(source))]
    Journal {
        path: &'static str,
        #[source]
        source: io::Error,
    },
    #[error("start the thread that writes the log to {name}")]
    Thread {
        name: String,
        #[source]
        source: io::Error,
    },
    #[error("logging was already started in this process")]
    AlreadyStarted,
}

/// An I/O error as Go's programs print it: lower case, without the number.
pub fn plain_io_error(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    match letters.next() {
        Some(first) => first.to_lowercase().chain(letters).collect(),
        None => String::new(),
    }
}

/// The process's log. Clones share the same outputs.
#[derive(Clone, Debug)]
pub struct Telemetry {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// An index into [`Level::ALL`].
    level: AtomicU8,
    format: Format,
    sinks: Vec<Sink>,
    sampled_out: AtomicU64,
}

/// Counts of lines that never reached an output since the process started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Losses {
    /// Counted for each line and output: the buffer was full because the output was blocked, or a write failed.
    pub dropped: u64,
    /// Records left out on purpose, because the same call site logged too many in one second.
    pub sampled_out: u64,
}

impl Telemetry {
    /// Opens the outputs and starts a writer thread for each. `tracing` events are logged only after [`Self::install`].
    pub fn open(options: &Options) -> Result<Self, Error> {
        let mut sinks = Vec::with_capacity(options.outputs.len());
        for output in &options.outputs {
            let (name, out) = open_output(output, options)?;
            sinks.push(Sink::start(name, out, options.format)?);
        }
        Ok(Self::with_sinks(options, sinks))
    }

    fn with_sinks(options: &Options, sinks: Vec<Sink>) -> Self {
        let Options {
            level,
            format,
            outputs: _,
            rotation: _,
        } = *options;
        Self {
            shared: Arc::new(Shared {
                level: AtomicU8::new(level as u8),
                format,
                sinks,
                sampled_out: AtomicU64::new(0),
            }),
        }
    }

    /// Makes this the destination of all `tracing` events of the process, and of panics, which then abort it.
    pub fn install(&self) -> Result<(), Error> {
        self.install_subscriber(tracing_subscriber::registry().with(self.layer()))
    }

    /// Like [`Self::install`], but leaves out the events of a library whose texts may contain secrets.
    pub fn install_without(&self, library: &'static str) -> Result<(), Error> {
        let layer = self.layer();
        // A layer with a filter is not asked whether it wants an event.
        let wants = self.layer();
        let filter = filter_fn(move |metadata| wants.wants(metadata) && !metadata.target().starts_with(library));
        self.install_subscriber(tracing_subscriber::registry().with(layer.with_filter(filter)))
    }

    fn install_subscriber(&self, subscriber: impl Subscriber + Send + Sync) -> Result<(), Error> {
        tracing::subscriber::set_global_default(subscriber).map_err(|_| Error::AlreadyStarted)?;
        let telemetry = self.clone();
        std::panic::set_hook(Box::new(move |panic| telemetry.record_panic(panic)));
        crate::panics::abort_on_panic();
        Ok(())
    }

    /// The layer for a caller that builds its own subscriber. Others use [`Self::install`].
    pub fn layer(&self) -> LogLayer {
        LogLayer::new(self.clone())
    }

    pub fn level(&self) -> Level {
        Level::ALL[usize::from(self.shared.level.load(Ordering::Relaxed))]
    }

    pub fn set_level(&self, level: Level) {
        self.shared.level.store(level as u8, Ordering::Relaxed);
        tracing::callsite::rebuild_interest_cache();
    }

    /// Writes a record that did not come through `tracing`. It is never sampled, and may have the level `fatal`.
    pub fn record(&self, record: &Record) {
        if record.level >= self.level() {
            self.record_always(record);
        }
    }

    /// Writes a record whatever the configured level, so that an exiting process can always log why.
    pub fn record_always(&self, record: &Record) {
        let mut line = Vec::with_capacity(256);
        record.encode(self.shared.format, &mut line);
        self.push(&line);
    }

    /// Waits until all lines logged so far are written, at most for `timeout`. Returns whether all were written.
    pub fn flush(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        // The outputs are written in parallel, so all share one deadline.
        self.shared.sinks.iter().all(|sink| sink.wait_drained(deadline))
    }

    pub fn losses(&self) -> Losses {
        Losses {
            dropped: self.shared.sinks.iter().map(Sink::dropped).sum(),
            sampled_out: self.shared.sampled_out.load(Ordering::Relaxed),
        }
    }

    fn push(&self, line: &[u8]) {
        for sink in &self.shared.sinks {
            sink.push(line);
        }
    }

    fn record_panic(&self, panic: &std::panic::PanicHookInfo<'_>) {
        let payload = panic.payload();
        let text = payload.downcast_ref::<&str>().copied();
        let text = text
            .or_else(|| payload.downcast_ref::<String>().map(String::as_str))
            .unwrap_or("unknown payload");
        let mut record = Record::new(Level::Panic, "panicked")
            .field("error", text)
            .field("thread", std::thread::current().name().unwrap_or("unnamed"));
        if let Some(location) = panic.location() {
            record = record.at(location.file(), location.line());
        }
        self.record(&record);
        // The process aborts when this hook returns, so wait until the line is written.
        self.flush(LOG_FLUSH_TIMEOUT);
    }
}

fn open_output(output: &Output, options: &Options) -> Result<(String, Box<dyn Write + Send>), Error> {
    // Write to duplicated descriptors, because the standard library locks its own handles: a panic message or usage
    // text would wait behind a blocked log line.
    let copy = |fd: io::Result<OwnedFd>| fd.map(|fd| Box::new(File::from(fd)) as Box<dyn Write + Send>);
    let (name, out) = match output {
        Output::Stderr => ("stderr".to_owned(), copy(io::stderr().as_fd().try_clone_to_owned())),
        Output::Stdout => ("stdout".to_owned(), copy(io::stdout().as_fd().try_clone_to_owned())),
        Output::Journal => {
            let path = quorate_os::systemd::JOURNAL_SOCKET;
            let journal = journal::Journal::open(path, options.format);
            let journal = journal.map_err(|source| Error::Journal { path, source })?;
            return Ok(("systemd/journal".to_owned(), Box::new(journal)));
        }
        Output::File(path) => {
            let file = match &options.rotation {
                Some(rules) => rotation::RotatingFile::open(path, rules, options.format),
                None => copy(
                    OpenOptions::new()
                        .append(true)
                        .create(true)
                        .mode(0o600)
                        .open(path)
                        .map(OwnedFd::from),
                ),
            };
            (path.display().to_string(), file)
        }
    };
    match out {
        Ok(out) => Ok((name, out)),
        Err(source) => Err(Error::Open { name, source }),
    }
}

#[cfg(test)]
mod tests;
