//! Exits before the member serves: what to print, what to log, and the exit code.

use std::fmt;
use std::io::Write as _;
use std::process::ExitCode;

use quorate_runtime::logging::{LOG_FLUSH_TIMEOUT, Level, Options, Record, Telemetry};
use quorate_types::redact;

/// A planned exit of the process. `--help` and `--version` use it, too, with code 0.
#[derive(Debug, Clone, PartialEq)]
pub struct Exit {
    pub code: u8,
    pub stdout: String,
    pub stderr: String,
    /// Log records in the order of their events. The last one has the reason for the exit.
    pub records: Vec<Record>,
    /// The configured logging, if it is known already.
    pub log: Box<Options>,
}

impl Exit {
    fn with_code(code: u8) -> Self {
        Self {
            code,
            stdout: String::new(),
            stderr: String::new(),
            records: Vec::new(),
            log: Box::default(),
        }
    }

    pub(super) fn success(stdout: String, stderr: String) -> Self {
        Self {
            stdout,
            stderr,
            ..Self::with_code(0)
        }
    }

    /// An invalid command line. Prints the reason and the usage.
    pub(super) fn usage(reason: &str) -> Self {
        Self {
            stderr: format!("{}\n{}", redact::secrets(reason), super::usage::synopsis()),
            ..Self::with_code(2)
        }
    }

    /// Prints a single line.
    pub(super) fn plain(line: &str) -> Self {
        Self {
            stderr: redact::secrets(line) + "\n",
            ..Self::with_code(1)
        }
    }

    /// A valid setting that can't be accepted.
    #[track_caller]
    pub fn refused(reason: impl fmt::Display) -> Self {
        Self::fatal(
            Record::new(Level::Warn, "failed to verify flags").field("error", redact::secrets(&reason.to_string())),
        )
    }

    /// Settings that are valid one by one but prevent the start. The message is etcd's, which calls all of them
    /// "discovery".
    #[track_caller]
    pub fn discovery_failed(reason: impl fmt::Display) -> Self {
        Self::fatal(Record::new(Level::Fatal, "discovery failed").field("error", redact::secrets(&reason.to_string())))
    }

    pub fn fatal(record: Record) -> Self {
        Self {
            records: vec![record],
            ..Self::with_code(1)
        }
    }

    /// The field `error` of the last record, if it has one.
    #[cfg(test)]
    pub fn error(&self) -> Option<&str> {
        self.records.last()?.get("error")?.as_str()
    }

    /// Why the process would exit, in one line.
    pub fn reason(&self) -> String {
        match self.records.last() {
            Some(record) => record.to_text(),
            None => self.stderr.lines().next().unwrap_or_default().to_owned(),
        }
    }

    pub(super) fn after(mut self, mut earlier: Vec<Record>) -> Self {
        earlier.append(&mut self.records);
        self.records = earlier;
        self
    }

    /// Logs as configured in `options` instead of as JSON on standard error.
    #[must_use]
    pub fn logged_with(mut self, options: &Options) -> Self {
        self.log = Box::new(options.clone());
        self
    }

    /// Prints and logs everything. Waits only briefly, even if an output is blocked.
    pub fn emit(&self) -> ExitCode {
        // If an output is closed, the process must still exit with the right code.
        let _ = std::io::stdout().write_all(self.stdout.as_bytes());
        let _ = std::io::stdout().flush();
        let _ = std::io::stderr().write_all(self.stderr.as_bytes());
        if !self.records.is_empty() {
            let telemetry = Telemetry::open(&self.log).or_else(|_| Telemetry::open(&Options::default()));
            if let (Ok(telemetry), Some((reason, before))) = (telemetry, self.records.split_last()) {
                before.iter().for_each(|record| telemetry.record(record));
                telemetry.record_always(reason);
                telemetry.flush(LOG_FLUSH_TIMEOUT);
            }
        }
        ExitCode::from(self.code)
    }
}
