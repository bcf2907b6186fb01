//! Stops the member from the outside in, within a time limit.

use super::start_frontend::Frontend;
use super::stop_signals::StopReason;
use super::{exit_by_signal, fatal};
use crate::member::Member;
use quorate_runtime::logging::{LOG_FLUSH_TIMEOUT, Telemetry};
use signal_hook::consts::SIGTERM;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tracing::{info, warn};

/// How long running requests may take to finish after the signal. All timeouts together keep the shutdown below the
/// 1.5 s that etcd's own test suites allow.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a stopping leader waits for another voter to take over. [`Node::step_down`](quorate_raft::Node::step_down)
/// adds the time that the most distant voter needs.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_millis(400);
/// How long peer connections may take to close gracefully, so that peers see a regular end and no broken connection.
const PEER_CLOSE_TIMEOUT: Duration = Duration::from_millis(50);
/// Log and store are closed by this time after the signal.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_millis(1000);

/// The process exits at this time after the signal, whatever still runs. Acknowledged writes are in the log.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(1300);

/// The same before a restart in place, for which no supervisor waits. It may have to sync a peer's copy first.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn shut_down(
    member: &Member,
    frontend: &Frontend,
    ended: &StopReason,
    is_auto: bool,
    runtime: &Runtime,
    telemetry: &Telemetry,
) {
    let Frontend { ports, waiters, .. } = frontend;
    let started = Instant::now();
    start_shutdown_watchdog(telemetry, ended.clone(), is_auto);
    if let StopReason::Removed = ended {
        // Lets the MemberRemove calls return that wait for this member to leave.
        member.node.leave();
    }
    if let StopReason::Signal(number) = ended {
        let name = if *number == SIGTERM { "terminated" } else { "interrupt" };
        info!(signal = name, "received signal; shutting down");
        // Transfer leadership before the ports close, so that clients learn the new leader and pending writes complete
        // there.
        runtime.block_on(member.node.step_down(LEADER_TRANSFER_TIMEOUT));
    }
    if let StopReason::StoreLost(_) = ended {
        runtime.block_on(member.node.step_down(LEADER_TRANSFER_TIMEOUT));
    }
    // Clients that wait for a v2 key switch to another member.
    waiters.close();
    // HTTP/1.1 has no GOAWAY, so a stream of the gateway ends with an error line instead of a broken connection.
    frontend.stopping.cancel();
    // Pending client writes complete when this member applies them, so its peer ports serve until consensus has ended.
    runtime.block_on(ports.server.shutdown(DRAIN_TIMEOUT));
    let close_peers = async {
        // The connection of a peer that takes longer breaks.
        let _in_time = ports.peer_server.shutdown(PEER_CLOSE_TIMEOUT).await;
    };
    member
        .node
        .stop_then(CLOSE_TIMEOUT.saturating_sub(started.elapsed()), close_peers);
    member.hub.stop();
    member.activity.flush();
    member.latency.flush();
}

/// Exits the process at [`SHUTDOWN_TIMEOUT`] if it still runs then, because a call to a hanging disk cannot be
/// interrupted.
fn start_shutdown_watchdog(telemetry: &Telemetry, ended: StopReason, is_auto: bool) {
    let telemetry = telemetry.clone();
    let watch = move || {
        let restarts = matches!(ended, StopReason::Restart | StopReason::StoreLost(_));
        std::thread::sleep(if restarts { RESTART_TIMEOUT } else { SHUTDOWN_TIMEOUT });
        warn!("shutdown timed out; exiting now, recovery runs at the next start");
        if let StopReason::Fatal(reason) = &ended {
            fatal(&telemetry, "stopping after a fatal error", reason);
        }
        telemetry.flush(LOG_FLUSH_TIMEOUT / 2);
        match ended {
            StopReason::Signal(signal) => {
                let _ = exit_by_signal(signal);
                std::process::exit(0)
            }
            StopReason::Removed if !is_auto => std::process::exit(0),
            // Then a supervisor starts it again.
            StopReason::Removed
            | StopReason::Fatal(_)
            | StopReason::StoreLost(_)
            | StopReason::RolledBack
            | StopReason::Restart => std::process::exit(1),
        }
    };
    if let Err(error) = std::thread::Builder::new().name("end".into()).spawn(watch) {
        warn!(%error, "could not start the shutdown watchdog thread");
    }
}
