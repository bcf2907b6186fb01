//! The sockets of systemd. The crate `sd-notify` lacks abstract sockets, which systemd and podman give to containers.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use crate::sys;

/// The socket on which journald listens. Connecting fails on a system without journald.
pub const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";

/// Sends `state` to the service manager. `socket` is a path, or on Linux `@` and the name of an abstract socket.
pub fn notify(socket: &OsStr, state: &[u8]) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => sys::abstract_address(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state, &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_of_sockets_are_notified() {
        let check = |listener: UnixDatagram, socket: &OsStr| {
            notify(socket, b"READY=1").unwrap();
            let mut received = [0; 16];
            let len = listener.recv(&mut received).unwrap();
            assert_eq!(&received[..len], b"READY=1");
        };
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        assert!(notify(path.as_os_str(), b"READY=1").is_err());
        check(UnixDatagram::bind(&path).unwrap(), path.as_os_str());

        let name = format!("@quorate-test-{}", std::process::id());
        match sys::abstract_address(&name.as_bytes()[1..]) {
            Ok(address) => check(UnixDatagram::bind_addr(&address).unwrap(), name.as_ref()),
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::Unsupported),
        }
    }
}
