//! Free loopback ports.
//!
//! Ports are below the kernel's ephemeral range, so that an outgoing connection of another test cannot take one between
//! the check here and the server's bind. A port is also unbound while its server restarts, so each test process reserves
//! whole blocks of ports, which no other test process uses.

use std::net::UdpSocket;
use std::sync::{Mutex, PoisonError};

use tokio::net::TcpSocket;

const FIRST: u16 = 10_000;
const BLOCK_PORTS: u16 = 250;
const BLOCKS: u16 = 80;
/// A process that has used this many blocks begins again with its first one.
const BLOCKS_PER_PROCESS: usize = 40;

static PORTS: Mutex<Ports> = Mutex::new(Ports::new());

/// A port on 127.0.0.1 that is free, and that this process has not returned in its last 10,000 attempts.
pub fn free() -> u16 {
    PORTS.lock().unwrap_or_else(PoisonError::into_inner).free()
}

struct Ports {
    blocks: Vec<Block>,
    attempts: usize,
}

impl Ports {
    const fn new() -> Self {
        Self {
            blocks: Vec::new(),
            attempts: 0,
        }
    }

    fn free(&mut self) -> u16 {
        let block_ports = usize::from(BLOCK_PORTS);
        for _ in 0..BLOCKS_PER_PROCESS * block_ports {
            let block = self.attempts / block_ports % BLOCKS_PER_PROCESS;
            let offset = self.attempts % block_ports;
            self.attempts += 1;
            if block == self.blocks.len() {
                self.blocks.push(Block::reserve());
            }
            let port = self.blocks[block].first + offset as u16;
            if probe(port).is_ok() {
                return port;
            }
        }
        panic!("all ports that this process has reserved on 127.0.0.1 are in use");
    }
}

/// Binds without listening. A child that another thread is spawning holds a copy of the socket until its `exec`, and a
/// listening copy would keep the server from binding.
fn probe(port: u16) -> std::io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(([127, 0, 0, 1], port).into())?;
    Ok(socket)
}

struct Block {
    first: u16,
    /// The UDP port with the block's first number is its lock, which the kernel releases when the process ends.
    _lock: UdpSocket,
}

impl Block {
    /// Processes begin at different blocks, because clients of a process that has just ended may still redial its ports.
    fn reserve() -> Self {
        let start = (std::process::id() % u32::from(BLOCKS)) as u16;
        let reserved = (0..BLOCKS).find_map(|step| {
            let first = FIRST + (start + step) % BLOCKS * BLOCK_PORTS;
            let lock = UdpSocket::bind(("127.0.0.1", first)).ok()?;
            Some(Self { first, _lock: lock })
        });
        reserved.expect("other test processes have reserved all ports")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::Ports;

    #[test]
    fn two_processes_never_get_the_same_port() {
        let mut processes = [Ports::new(), Ports::new()];
        let mut seen = HashSet::new();
        for turn in 0..1200 {
            let port = processes[turn % 2].free();
            assert!(seen.insert(port), "{port} was returned twice");
        }
    }
}
