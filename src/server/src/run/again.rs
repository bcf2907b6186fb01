//! Lets the process start again, with the same arguments.
//!
//! It replaces itself, so that its old threads can't touch the files of the new one. It keeps its id. If it ended
//! instead, Kubernetes would start it again ever more slowly.

use super::exit_by_signal;
use crate::config::Config;
use nix::sys::signal::{SigSet, Signal};
use quorate_datadir::DataDir;
use quorate_runtime::telemetry::{LOG_FLUSH_TIMEOUT, Telemetry};
use std::convert::Infallible;
use std::ffi::{CString, OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tracing::{error, info, warn};

/// Names to the next start of this process what is damaged. A start without it looks for itself.
const DAMAGED: &str = "QUORATE_DAMAGED_DATA";

/// What the start before this one has found damaged, if this process goes on for that.
pub(super) fn damage() -> Option<String> {
    std::env::var(DAMAGED).ok()
}

/// The last signal that asked this process to end. The process must not start again after it, and nothing else remembers
/// one that arrives during the shutdown.
#[derive(Clone, Default)]
pub(super) struct Asked(Arc<AtomicUsize>);

impl Asked {
    pub fn watch(&self, signals: &[i32]) -> io::Result<()> {
        for signal in signals {
            let value = usize::try_from(*signal).unwrap_or_default();
            signal_hook::flag::register_usize(*signal, self.0.clone(), value)?;
        }
        // The start before this one may have left them blocked, see `replace`.
        endings().thread_unblock()?;
        Ok(())
    }

    fn signal(&self) -> Option<i32> {
        let signal = i32::try_from(self.0.load(Ordering::SeqCst)).ok()?;
        (signal != 0).then_some(signal)
    }
}

/// Lets a removed member go on as one without data, for `--initial-cluster-state=auto`. Returns only if this process
/// can't be replaced, or has been asked to end. Then its next start does the same.
pub(super) fn without_data(config: &Config, telemetry: &Telemetry, asked: &Asked) -> ExitCode {
    if let Err(error) = DataDir::mark_removed(&config.data_dir, None) {
        warn!(%error, "this member has been removed from the cluster, and can't start again by itself; stopping");
        telemetry.flush(LOG_FLUSH_TIMEOUT);
        return ExitCode::SUCCESS;
    }
    warn!("this member has been removed from the cluster; it moves its data aside and starts again without any");
    replace(None, telemetry, asked).unwrap_or(ExitCode::SUCCESS)
}

/// Lets a member whose data are damaged go on without opening them. Returns only if this process can't be replaced, or has
/// been asked to end.
pub(super) fn damaged(telemetry: &Telemetry, asked: &Asked, cause: &str) -> ExitCode {
    error!(
        error = cause,
        "this member's data are damaged; it keeps them, and starts again without opening them"
    );
    replace(Some(cause), telemetry, asked).unwrap_or(ExitCode::FAILURE)
}

/// Starts again with what the data directory holds now. Returns only if this process can't be replaced, or has been asked
/// to end.
pub(super) fn as_before(telemetry: &Telemetry, asked: &Asked) -> ExitCode {
    replace(None, telemetry, asked).unwrap_or(ExitCode::FAILURE)
}

/// The signals that end the process.
fn endings() -> SigSet {
    [Signal::SIGTERM, Signal::SIGINT].into_iter().collect()
}

/// Returns the exit code if the process was asked to end, and `None` if it can't be replaced.
fn replace(damage: Option<&str>, telemetry: &Telemetry, asked: &Asked) -> Option<ExitCode> {
    telemetry.flush(LOG_FLUSH_TIMEOUT);
    // From here on, these signals wait until the new program has its handlers. A container's first process has no default
    // action, so the kernel would drop them.
    let _ = endings().thread_block();
    if let Some(signal) = asked.signal() {
        let _ = endings().thread_unblock();
        info!(signal, "stopped");
        telemetry.flush(LOG_FLUSH_TIMEOUT);
        return Some(exit_by_signal(signal));
    }
    let Err(error) = execute(damage);
    let _ = endings().thread_unblock();
    warn!(%error, "this member can't start again by itself; stopping");
    telemetry.flush(LOG_FLUSH_TIMEOUT);
    None
}

/// Runs this program in place of this process, with the same arguments. [`std::process::Command`] would unblock all
/// signals.
fn execute(damage: Option<&str>) -> io::Result<Infallible> {
    // An upgrade may have replaced the file. The link still leads to the program that is running.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let program = program.unwrap_or_else(|| PathBuf::from("/proc/self/exe"));
    let args: Vec<CString> = std::env::args_os().map(|arg| text(&arg)).collect::<Result<_, _>>()?;
    let damage = damage.map(|damage| (OsString::from(DAMAGED), OsString::from(damage)));
    let kept = std::env::vars_os().filter(|(name, _)| name != DAMAGED);
    let pairs = kept.chain(damage).map(|(mut pair, value)| {
        pair.push("=");
        pair.push(value);
        text(&pair)
    });
    let variables: Vec<CString> = pairs.collect::<Result<_, _>>()?;
    Ok(nix::unistd::execve(&text(program.as_os_str())?, &args, &variables)?)
}

/// Without bytes of zero, which arguments can't have.
fn text(text: &OsStr) -> io::Result<CString> {
    let bytes: Vec<u8> = text.as_bytes().iter().copied().filter(|byte| *byte != 0).collect();
    Ok(CString::new(bytes)?)
}
