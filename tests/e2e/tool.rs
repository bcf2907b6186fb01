//! A process of `quoratectl` that runs beside the test, and prints to a file.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_kit::wait::until;
use rustix::process::{Pid, Signal, kill_process};

pub const TIMEOUT: Duration = Duration::from_secs(90);

pub fn unique(name: &str) -> String {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    format!("{name}-{}", COUNT.fetch_add(1, Ordering::Relaxed))
}

/// Dropping it kills the process.
pub struct Tool {
    pub child: Child,
    pub log: PathBuf,
}

impl Tool {
    pub fn spawn(dir: &Path, line: &str) -> Self {
        Self::spawn_with(dir, line, &[])
    }

    pub fn spawn_with(dir: &Path, line: &str, variables: &[(&str, String)]) -> Self {
        Self::spawn_program(
            quorate_kit::binary::program(env!("CARGO_BIN_EXE_quoratectl")),
            dir,
            line,
            variables,
        )
    }

    pub fn spawn_program(program: impl AsRef<Path>, dir: &Path, line: &str, variables: &[(&str, String)]) -> Self {
        let log = dir.join(unique("quoratectl.log"));
        let file = File::create(&log).unwrap();
        let mut command = Command::new(program.as_ref());
        command
            .args(line.split_whitespace())
            .envs(variables.iter().cloned())
            .current_dir(dir);
        let child = command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        Self { child, log }
    }

    pub fn printed(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap()).into_owned()
    }

    #[track_caller]
    pub fn wait_for(&mut self, text: &str) {
        until(&format!("quoratectl to print {text:?}"), TIMEOUT, || {
            let has_ended = self.child.try_wait().unwrap().is_some();
            let is_printed = self.printed().contains(text);
            assert!(
                is_printed || !has_ended,
                "it ended without {text:?}: {}",
                self.printed()
            );
            is_printed.then_some(())
        });
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    #[track_caller]
    pub fn ends(mut self, succeeds: bool) -> String {
        let status = until("quoratectl to end", TIMEOUT, || self.child.try_wait().unwrap());
        assert_eq!(status.success(), succeeds, "{}", self.printed());
        self.printed()
    }

    #[track_caller]
    pub fn stop(self) -> String {
        self.signal(Signal::TERM);
        self.ends(true)
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- quoratectl printed:\n{}", self.printed());
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
