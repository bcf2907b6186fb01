//! The settings and surroundings of a running program, for a command that acts in its place. The caller must be root or
//! that program's user. The fallbacks return [`io::ErrorKind::Unsupported`].

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use crate::sys;

#[derive(Clone, Debug)]
pub struct Process {
    /// It begins with the program's name.
    pub arguments: Vec<OsString>,
    /// As the process itself names them.
    pub open_files: Vec<PathBuf>,
    /// The hard limit. `None`: there is none.
    pub open_files_max: Option<u64>,
    /// See [`crate::machine::cgroup_memory_bytes`].
    pub cgroup_memory_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TcpConnection {
    pub local: SocketAddr,
    pub remote: SocketAddr,
}

pub fn inspect(pid: u32) -> io::Result<Process> {
    sys::inspect_process(pid)
}

/// Gives this process the other one's environment, network, root and working directory, user and groups. It stays in
/// its own control groups, so that it takes none of the other one's memory. It must have a single thread.
pub fn imitate(pid: u32) -> io::Result<()> {
    sys::imitate_process(pid)
}

/// The established connections in the network of a process.
pub fn tcp_connections(pid: u32) -> io::Result<Vec<TcpConnection>> {
    sys::tcp_connections(pid)
}
