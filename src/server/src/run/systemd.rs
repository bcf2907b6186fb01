//! Tells systemd that the member serves, so that units of type `notify` count it as started.

use tracing::{info, warn};

/// Does nothing but log if `NOTIFY_SOCKET` is not set.
pub(super) fn ready() {
    info!("notifying init daemon");
    if let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty())
        && let Err(error) = quorate_os::systemd::notify(&socket, b"READY=1")
    {
        warn!(%error, "failed to notify init daemon");
        return;
    }
    info!("successfully notified init daemon");
}
