//! Resolves host names for async code.

use std::io;
use std::net::SocketAddr;

/// [`quorate_os::hosts::resolve`] on a thread that may block.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let host = host.to_owned();
    let found = tokio::task::spawn_blocking(move || quorate_os::hosts::resolve(&host, port)).await;
    Ok(found.map_err(io::Error::other)??)
}
