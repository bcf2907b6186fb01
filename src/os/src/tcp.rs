//! Options of TCP sockets.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

/// Ends the connection with `TimedOut` once sent bytes have not been acknowledged for `limit`. Without Linux this fails,
/// and the kernel's own limit of several minutes applies.
pub fn limit_unacknowledged_time(socket: &impl AsFd, limit: Duration) -> io::Result<()> {
    crate::sys::limit_unacknowledged_time(socket.as_fd(), limit)
}
