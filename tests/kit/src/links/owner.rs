//! Finds the process that opened a loopback connection, on Linux.
//!
//! `/proc/net/tcp` gives the inode of the dialler's socket. `/proc/PID/fd` shows whether a process has that inode open.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const ATTEMPTS: usize = 3;
const PAUSE: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// The number of the member.
    Member(usize),
    /// A process that is not a member.
    Other,
}

/// The process that connected from `dialler` to `port`, or `None` if that socket is closed already. Blocks for a few
/// reads of `/proc`.
pub(super) fn of(dialler: SocketAddr, port: u16, members: &[(usize, i32)]) -> Option<Owner> {
    let mut found = None;
    for attempt in 0..ATTEMPTS {
        // A member that has only just started may not show the socket yet, so no match counts only after all attempts.
        if attempt > 0 {
            std::thread::sleep(PAUSE);
        }
        let Some(inode) = inode(dialler.port(), port) else {
            found = None;
            continue;
        };
        let socket = format!("socket:[{inode}]");
        match members.iter().find(|(_, pid)| holds(*pid, &socket)) {
            Some((member, _)) => return Some(Owner::Member(*member)),
            None => found = Some(Owner::Other),
        }
    }
    found
}

/// The inode of the connected socket from `local` to `remote`, both on 127.0.0.1.
fn inode(local: u16, remote: u16) -> Option<u64> {
    let table = socket_table()?;
    let local = in_table(local);
    let remote = in_table(remote);
    table.lines().find_map(|line| {
        let mut columns = line.split_whitespace().skip(1);
        let matches = columns.next()? == local && columns.next()? == remote;
        // Skips the state, queues, timer, retransmissions, user and timeout columns.
        let inode = matches.then(|| columns.nth(6)).flatten()?;
        inode.parse().ok().filter(|inode| *inode != 0)
    })
}

/// `/proc/net/tcp` as of this call or later. Callers that wait at the same time share one read, because the kernel needs
/// about 20 ms for each. Five members of etcd dial faster than that while their connections time out.
fn socket_table() -> Option<Arc<str>> {
    static LAST: Mutex<Option<(Instant, Arc<str>)>> = Mutex::new(None);
    let called = Instant::now();
    let mut last = super::lock(&LAST);
    if last.as_ref().is_none_or(|(began, _)| *began <= called) {
        let began = Instant::now();
        *last = Some((began, std::fs::read_to_string("/proc/net/tcp").ok()?.into()));
    }
    last.as_ref().map(|(_, table)| Arc::clone(table))
}

/// An address on 127.0.0.1 as `/proc/net/tcp` shows it. The kernel prints the IP address as a number in the machine's
/// byte order.
fn in_table(port: u16) -> String {
    let address = u32::from_ne_bytes(Ipv4Addr::LOCALHOST.octets());
    format!("{address:08X}:{port:04X}")
}

fn holds(pid: i32, socket: &str) -> bool {
    let Ok(descriptors) = std::fs::read_dir(format!("/proc/{pid}/fd")) else {
        return false; // the process has exited
    };
    descriptors
        .flatten()
        .filter_map(|descriptor| std::fs::read_link(descriptor.path()).ok())
        .any(|target| target.as_os_str() == socket)
}
