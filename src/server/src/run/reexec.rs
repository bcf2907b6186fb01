//! Re-executes the process with the same arguments.
//!
//! It replaces itself, so that its old threads can't touch the files of the new one. It keeps its id. If it exited
//! instead, Kubernetes would restart it with a growing backoff.

use super::exit_by_signal;
use quorate_config::Config;
use quorate_datadir::DataDir;
use quorate_os::exec;
use quorate_runtime::logging::{LOG_FLUSH_TIMEOUT, Telemetry};
use std::ffi::OsString;
use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tracing::{error, info, warn};

/// The variable that describes the corruption to the re-executed process. Without it, a start checks the data itself.
const CORRUPTION_VARIABLE: &str = "QUORATE_DAMAGED_DATA";

/// The same for a store that a peer's copy can replace.
const LOST_STORE_VARIABLE: &str = "QUORATE_DAMAGED_STORE";

/// The survivor of a recovery keeps this in its environment. Much later, it would let the member force a cluster again.
const SUSPEND_VARIABLE: &str = "ETCD_SUSPEND_START";

/// The corruption that the previous start found, if that caused the re-execution.
pub(super) fn corruption() -> Option<String> {
    std::env::var(CORRUPTION_VARIABLE).ok()
}

/// Why the previous start has given up its store, if that caused the re-execution.
pub(super) fn lost_store() -> Option<String> {
    std::env::var(LOST_STORE_VARIABLE).ok()
}

/// The last signal that requested a shutdown. The process must not restart after it, and nothing else remembers one
/// that arrives during the shutdown.
#[derive(Clone, Default)]
pub(super) struct StopSignal(Arc<AtomicUsize>);

impl StopSignal {
    pub fn watch(&self, signals: &[i32]) -> io::Result<()> {
        for signal in signals {
            let value = usize::try_from(*signal).unwrap_or_default();
            signal_hook::flag::register_usize(*signal, self.0.clone(), value)?;
        }
        // The start before this one may have left them blocked, see `replace`.
        exec::unblock_termination_signals()?;
        Ok(())
    }

    fn signal(&self) -> Option<i32> {
        let signal = i32::try_from(self.0.load(Ordering::SeqCst)).ok()?;
        (signal != 0).then_some(signal)
    }
}

/// Lets a removed member continue as one without data, for `--initial-cluster-state=auto`. Returns only if this process
/// can't be replaced, or has been signalled to exit. Then its next start does the same.
pub(super) fn without_data(config: &Config, telemetry: &Telemetry, stop_signal: &StopSignal) -> ExitCode {
    if let Err(error) = DataDir::mark_removed(&config.data_dir, None) {
        warn!(%error, "this member has been removed from the cluster, and can't start again by itself; stopping");
        telemetry.flush(LOG_FLUSH_TIMEOUT);
        return ExitCode::SUCCESS;
    }
    warn!("this member has been removed from the cluster; it moves its data aside and starts again without any");
    replace(None, telemetry, stop_signal).unwrap_or(ExitCode::SUCCESS)
}

/// Lets a member whose data are corrupt continue without opening them. Returns only if this process can't be replaced,
/// or has been signalled to exit.
pub(super) fn with_corrupt_data(telemetry: &Telemetry, stop_signal: &StopSignal, cause: &str) -> ExitCode {
    error!(
        error = cause,
        "this member's data are corrupt; it keeps them, and starts again without opening them"
    );
    replace(Some((CORRUPTION_VARIABLE, cause)), telemetry, stop_signal).unwrap_or(ExitCode::FAILURE)
}

/// Lets a member whose store is corrupt continue with its log. Returns only if this process can't be replaced, or has
/// been signalled to exit.
pub(super) fn without_store(telemetry: &Telemetry, stop_signal: &StopSignal, cause: &str) -> ExitCode {
    warn!(
        error = cause,
        "this member's store is corrupt; it starts again with its log, and takes a peer's copy"
    );
    replace(Some((LOST_STORE_VARIABLE, cause)), telemetry, stop_signal).unwrap_or(ExitCode::FAILURE)
}

/// Restarts with what the data directory holds now. Returns only if this process can't be replaced, or has been
/// signalled to exit.
pub(super) fn as_before(telemetry: &Telemetry, stop_signal: &StopSignal) -> ExitCode {
    replace(None, telemetry, stop_signal).unwrap_or(ExitCode::FAILURE)
}

/// Returns the exit code if the process was signalled to exit, and `None` if it can't be replaced.
fn replace(finding: Option<(&str, &str)>, telemetry: &Telemetry, stop_signal: &StopSignal) -> Option<ExitCode> {
    telemetry.flush(LOG_FLUSH_TIMEOUT);
    // From here on, these signals wait until the new program has its handlers. A container's first process has no
    // default action, so the kernel would drop them.
    let _ = exec::block_termination_signals();
    if let Some(signal) = stop_signal.signal() {
        let _ = exec::unblock_termination_signals();
        info!(signal, "stopped");
        telemetry.flush(LOG_FLUSH_TIMEOUT);
        return Some(exit_by_signal(signal));
    }
    let Err(error) = execute(finding);
    let _ = exec::unblock_termination_signals();
    warn!(%error, "this member can't start again by itself; stopping");
    telemetry.flush(LOG_FLUSH_TIMEOUT);
    None
}

/// Runs this program in place of this process, with the same arguments. `finding` is a variable for it, with its value.
fn execute(finding: Option<(&str, &str)>) -> io::Result<!> {
    let finding = finding.map(|(name, value)| (OsString::from(name), OsString::from(value)));
    let dropped = [CORRUPTION_VARIABLE, LOST_STORE_VARIABLE, SUSPEND_VARIABLE];
    let kept = std::env::vars_os().filter(|(name, _)| dropped.iter().all(|dropped| name != dropped));
    exec::reexec(kept.chain(finding))
}
