//! Tells systemd that the member serves, so that units of type `notify` count it as started.

use tracing::{info, warn};

/// A unit of etcd usually allows 90 s for a start. A conversion that needs longer would be killed at every attempt.
pub(super) fn extend_start_timeout() {
    if let Err(error) = notify(b"EXTEND_TIMEOUT_USEC=3600000000") {
        warn!(%error, "failed to ask the init daemon for more time");
    }
}

/// Does nothing but log if `NOTIFY_SOCKET` is not set.
pub(super) fn ready() {
    info!("notifying init daemon");
    if let Err(error) = notify(b"READY=1") {
        warn!(%error, "failed to notify init daemon");
        return;
    }
    info!("successfully notified init daemon");
}

fn notify(message: &[u8]) -> std::io::Result<()> {
    match std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) {
        Some(socket) => quorate_os::systemd::notify(&socket, message),
        None => Ok(()),
    }
}
