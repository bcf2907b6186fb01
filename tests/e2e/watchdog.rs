//! Ends the run when a test hangs, and names that test. Otherwise the tests that wait for its permit would hide it.

use std::io::Write;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// Watches the current test until it is dropped.
#[derive(Debug)]
pub struct Watchdog {
    _running: mpsc::Sender<()>,
}

impl Watchdog {
    /// `None` unless `QUORATE_TEST_TIMEOUT_SECS` has a value, because a long search may take any time.
    pub fn start() -> Option<Self> {
        let seconds = std::env::var("QUORATE_TEST_TIMEOUT_SECS").ok();
        let seconds = seconds.filter(|seconds| !seconds.is_empty())?;
        let timeout = Duration::from_secs(seconds.parse().expect("QUORATE_TEST_TIMEOUT_SECS is a number"));
        let test = std::thread::current().name().unwrap_or("unnamed").to_owned();
        let (running, ended) = mpsc::channel();
        std::thread::spawn(move || {
            if ended.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout) {
                // The test harness would capture `eprintln!`, and never print it. `tests/run` looks for these words.
                let _ = writeln!(
                    std::io::stderr(),
                    "\nthread '{test}' panicked at the watchdog:\nit has not ended within {timeout:?}"
                );
                std::process::exit(101);
            }
        });
        Some(Self { _running: running })
    }
}
