//! Starts and stops the node, in a fixed order.
//!
//! ```text
//! settings ─► logging ─► TCP ports (silent) ─► cluster and ids ─► data directory, locked ─► unix sockets (silent)
//!                                                                                                   │
//!   ┌────────────────────────────────── serve ◄─ hub ◄─ log, store, consensus ◄──────────────────────┘
//!   └─ SIGTERM, SIGINT ─► ports closed ─► accepted requests finish ─► log and store closed ─► exit
//! ```
//!
//! No file is written before all settings are known to be valid.
//!
//! * [`start_frontend`], [`start_member`], [`serve`], [`shutdown`] — the four steps; [`stop_signals`], [`failure`] —
//!   what ends them;
//! * [`observers`] — registers the metrics;
//! * [`start_consensus`] — opens the files and starts consensus; [`pending_open`] — handles a stop while the files are
//!   being opened;
//! * [`start_handshake`] — connects the handshake to the data directory and the settings;
//! * [`bootstrap_client`] — the requests of a member before it has data;
//! * [`publish`] — publishes this member to the cluster; [`require_auth`] — enables authentication;
//! * [`watch_hub`] — starts the watch hub, drives its timers and logs its errors;
//! * [`ports`] — binds and serves the ports; [`connection_limits`], [`descriptors`] — how many connections fit;
//! * [`memory_limit`] — shares out the memory, also when its limit changes;
//! * [`stop_wait`] — waits until the others can do without this member;
//! * [`systemd`] — tells systemd that the member serves;
//! * [`reexec`] — lets the process restart: a removed member without its data, another one with a peer's copy, and
//!   one with corrupt data without opening them;
//! * [`force_new_cluster`] — lets one surviving member continue alone.

mod bootstrap_client;
mod connection_limits;
pub(crate) mod descriptors;
mod failure;
mod force_new_cluster;
mod memory_limit;
mod observers;
mod pending_open;
mod place_record;
mod ports;
mod publish;
mod reclaim_memory;
mod reexec;
pub(crate) mod require_auth;
mod serve;
mod shutdown;
mod start_consensus;
mod start_frontend;
mod start_handshake;
mod start_member;
mod stop_signals;
mod stop_wait;
mod systemd;
mod watch_hub;

use crate::integrity::quarantine;
use crate::rehearsal::Command;
use anyhow::Context;
use failure::Failure;
use pending_open::Opening;
use quorate_config::{self as config, ClusterState, Config, Exit, Loaded};
use quorate_datadir::open::stand_in;
use quorate_datadir::{DataDir, OpenError};
use quorate_runtime::error_chain::with_causes;
use quorate_runtime::logging::{LOG_FLUSH_TIMEOUT, Level, Record, Telemetry};
use reexec::StopSignal;
use shutdown::CLOSE_TIMEOUT;
use std::ops::ControlFlow;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use stop_signals::{Events, StopReason};
use tokio::runtime::Runtime;
use tracing::{info, warn};

/// Runs the process. A failure before the node serves is reported with etcd's texts and exit codes.
pub fn main() -> ExitCode {
    if let Some(check) = std::env::args_os().nth(1).and_then(|word| Command::named(&word)) {
        return check.main();
    }
    let Loaded { config, notices } = match config::load(std::env::args_os(), std::env::vars_os()) {
        Ok(loaded) => loaded,
        Err(exit) => return exit.emit(),
    };
    let telemetry = match Telemetry::open(&config.log).and_then(|telemetry| telemetry.install().map(|()| telemetry)) {
        Ok(telemetry) => telemetry,
        Err(error) => return Exit::refused(error).emit(),
    };
    notices.iter().for_each(|notice| telemetry.record(notice));
    // Raise the limit first, because the connection limits are computed from it.
    quorate_os::process::raise_open_files_limit();
    let opening = Arc::default();
    let stop_signal = StopSignal::default();
    let ended = run(&config, &telemetry, &opening, &stop_signal);
    let is_auto = config.initial_cluster_state == ClusterState::Auto;
    let can_copy = || reexec::lost_store().is_none() && stand_in::is_possible(&config.data_dir);
    match &ended {
        Ok(StopReason::Signal(signal)) => info!(signal, "stopped"),
        Ok(StopReason::StoreLost(cause)) if can_copy() => {
            return reexec::without_store(&telemetry, &stop_signal, cause);
        }
        Ok(StopReason::StoreLost(cause)) if is_auto => {
            return reexec::with_corrupt_data(&telemetry, &stop_signal, cause);
        }
        Ok(StopReason::StoreLost(cause)) => {
            fatal(&telemetry, "stopping after a fatal error", &with_check_advice(cause))
        }
        Ok(StopReason::Fatal(reason)) => fatal(&telemetry, "stopping after a fatal error", reason),
        Ok(StopReason::Removed) => match config.initial_cluster_state {
            ClusterState::Auto => return reexec::without_data(&config, &telemetry, &stop_signal),
            // The error is etcd's text, because Bitnami's entrypoint waits for it.
            _ => warn!(
                error = "the member has been permanently removed from the cluster",
                "this member has been removed from the cluster; stopping"
            ),
        },
        Ok(StopReason::RolledBack) => {
            let path = config.data_dir.clone();
            let cause = quorate_datadir::Error::RolledBack { path }.to_string();
            if is_auto {
                return reexec::with_corrupt_data(&telemetry, &stop_signal, &cause);
            }
            fatal(&telemetry, "stopping after a fatal error", &cause);
        }
        Ok(StopReason::Restart) => return reexec::as_before(&telemetry, &stop_signal),
        Err(Failure::DataDir(error)) if error.is_store_lost() && can_copy() => {
            return reexec::without_store(&telemetry, &stop_signal, &with_causes(error));
        }
        Err(Failure::DataDir(OpenError::Corrupt(cause))) if is_auto => {
            return reexec::with_corrupt_data(&telemetry, &stop_signal, &with_causes(cause));
        }
        Err(Failure::DataDir(error)) if error.is_store_lost() => {
            fatal(
                &telemetry,
                "failed to open the data directory",
                &with_check_advice(&with_causes(error)),
            );
        }
        Err(Failure::DataDir(error)) => fatal(&telemetry, "failed to open the data directory", &with_causes(error)),
        Err(Failure::Conversion(error)) => fatal(&telemetry, "failed to take over from etcd", &format!("{error:#}")),
        // etcd's message. It logs every other failure under it too, which sends the reader the wrong way.
        Err(failure) if failure.is_of_bootstrap() => fatal(&telemetry, "discovery failed", &with_causes(failure)),
        Err(failure) => fatal(&telemetry, "failed to start", &with_causes(failure)),
    }
    telemetry.flush(LOG_FLUSH_TIMEOUT);
    match ended {
        Ok(StopReason::Signal(signal)) => exit_by_signal(signal),
        Ok(StopReason::Removed) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

fn with_check_advice(cause: &str) -> String {
    format!("{cause}; no peer can send a copy: `quoratectl check` says what is lost, and what can be done")
}

fn fatal(telemetry: &Telemetry, msg: &'static str, error: &str) {
    telemetry.record(&Record::new(Level::Fatal, msg).field("error", error.to_owned()));
}

/// Terminates the process by the signal that it received, so that its parent sees the cause. Process 1 exits normally,
/// because the kernel does not apply a signal's default action to it.
fn exit_by_signal(signal: i32) -> ExitCode {
    if rustix::process::getpid().as_raw_nonzero().get() != 1 {
        let _ = signal_hook::low_level::emulate_default_handler(signal);
    }
    ExitCode::SUCCESS
}

fn run(
    config: &Config,
    telemetry: &Telemetry,
    opening: &Arc<Opening>,
    stop_signal: &StopSignal,
) -> Result<StopReason, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_name("serve")
        .on_thread_park(reclaim_memory::when_idle)
        // Only workers call this; the threads of the blocking pool may read.
        .on_thread_unpark(quorate_store::forbid_file_reads)
        .enable_all()
        .build()
        .context("start the runtime")?;
    let ended = start(config, telemetry, &runtime, opening, stop_signal);
    // Blocking reads may be cut off here, because they hold nothing that must be closed.
    runtime.shutdown_timeout(Duration::from_millis(100));
    ended
}

fn start(
    config: &Config,
    telemetry: &Telemetry,
    runtime: &Runtime,
    opening: &Arc<Opening>,
    stop_signal: &StopSignal,
) -> Result<StopReason, Failure> {
    telemetry.record(&config.start_record(DataDir::is_initialized(&config.data_dir)));
    let _in_runtime = runtime.enter();
    let mut events = Events::new()?;
    stop_signal.watch(&Events::SIGNALS).context("catch signals")?;
    let (frontend, starting) = start_frontend::bind(config, telemetry, events.reporter.clone())?;
    let copy = quarantine::PendingCopy::default();
    let opened = runtime.block_on(async {
        tokio::select! {
            opened = start_member::open(config, &frontend, starting, opening.clone(), &copy) => opened,
            never = start_member::answer_without_data(config, &frontend) => match never {},
            ended = events.next() => Ok(ControlFlow::Break(ended)),
        }
    });
    let member = opening.end();
    let ended = match opened {
        Ok(ControlFlow::Continue(member)) => {
            runtime.block_on(serve::serve(&member, config, &frontend, &mut events, copy.clone()))
        }
        Ok(ControlFlow::Break(ended)) => ended,
        Err(failure) => {
            if let Some(member) = member {
                member.node.stop(CLOSE_TIMEOUT);
            }
            return with_cause(failure, events.reported());
        }
    };
    // Without a member there is no leadership to transfer and no pending request. The next start recovers from the log.
    if let Some(member) = member {
        let is_auto = config.initial_cluster_state == ClusterState::Auto;
        shutdown::shut_down(&member, &frontend, &ended, is_auto, runtime, telemetry);
        if let Err(error) = copy.finish(&config.data_dir, member.node.log_first()) {
            warn!(
                error = format!("{error:#}"),
                "the copy of a peer's data can't be used; taking another one"
            );
        }
    }
    Ok(ended)
}

/// An event that was reported before the start failed is the cause of that failure.
fn with_cause(failure: Failure, reported: Option<StopReason>) -> Result<StopReason, Failure> {
    match (failure, reported) {
        (Failure::Other(error), Some(StopReason::Fatal(why))) => Err(error.context(why).into()),
        (failure, Some(StopReason::Fatal(_)) | None) => Err(failure),
        (_, Some(ended)) => Ok(ended),
    }
}
