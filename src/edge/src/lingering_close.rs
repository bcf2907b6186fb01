//! Closes a connection so that the other side can read the last bytes.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// Most bytes that are still read from the other side before the connection is closed.
const BYTES_MAX: usize = 64 * 1024;

/// Closes our side, and then reads until the other side closes too. If we closed the socket with unread bytes, the
/// kernel would reset the connection, and the other side could lose our last bytes before it has read them.
pub(crate) async fn close_gracefully(mut io: impl AsyncRead + AsyncWrite + Unpin, limit: Duration) {
    let drain = async {
        io.shutdown().await?;
        let mut left = BYTES_MAX;
        let mut buffer = [0; 1024];
        while left > 0 {
            match io.read(&mut buffer).await? {
                0 => break,
                n => left = left.saturating_sub(n),
            }
        }
        Ok::<_, io::Error>(())
    };
    // If the other side does not close in time, nothing more can be done.
    let _ = timeout(limit, drain).await;
}
