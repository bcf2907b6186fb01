//! Free ports of the loopback interface, below the range from which the kernel takes the ports of outgoing connections.
//!
//! Members redial a stopped member many times a second. If its port were in that range, such a connection could occupy
//! the port when the member restarts, or even connect to itself.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::bail;

/// The tests use the ports below this one.
const FIRST: u32 = 30_000;
const COUNT: u32 = 2_700;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// An address on which nothing listens and that this process has not returned recently. Processes that run at the same
/// time begin their search at different ports.
pub fn free() -> anyhow::Result<SocketAddr> {
    let start = std::process::id().wrapping_mul(7919) % COUNT;
    for _ in 0..COUNT {
        let step = NEXT.fetch_add(1, Ordering::Relaxed) % COUNT;
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, (FIRST + (start + step) % COUNT) as u16));
        if TcpListener::bind(addr).is_ok() {
            return Ok(addr);
        }
    }
    bail!("no port of 127.0.0.1 between {FIRST} and {} is free", FIRST + COUNT)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_port_is_not_given_out_twice_in_a_row() {
        assert_ne!(super::free().unwrap(), super::free().unwrap());
    }
}
