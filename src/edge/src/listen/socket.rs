//! Bound sockets and accepted ones, TCP and unix alike.

use std::io::{self, IoSlice};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_runtime::logging::plain_io_error;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{Domain, Protocol, SockRef, Socket as RawSocket, TcpKeepalive, Type};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use super::url::{BindAddress, ListenUrl};

/// Length of the kernel's queue of connections that wait while all slots are taken.
pub(super) const BACKLOG: i32 = 4096;
/// After this much silence the kernel probes whether the peer is still connected, and repeats the probe at this
/// interval.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// The socket settings. `SO_REUSEADDR` is not among them, because it is always set. Go does that too, whatever
/// `--socket-reuse-address` says. Without it a restart would have to wait until old connections time out.
#[derive(Clone, Copy, Debug, Default)]
pub struct SocketOptions {
    /// `--socket-reuse-port`: other processes of the same user with this setting may bind the port as well. The kernel
    /// then distributes connections among them.
    pub reuse_port: bool,
}

/// The texts are those of Go's programs, because operators search for them.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error("listen tcp: lookup {host}: no such host")]
    NoAddress { host: String },
    #[error("listen unix {}: the file exists and is not a socket; remove it or choose another name", path.display())]
    NotASocket { path: PathBuf },
    /// `address` is the one that the host name resolved to.
    #[error("listen {network} {address}: {step}: {}", plain_io_error(cause))]
    Io {
        network: &'static str,
        address: String,
        step: &'static str,
        cause: io::Error,
    },
}

impl BindError {
    /// Whether binding failed because the kernel has no IPv6 or this process may not use it.
    fn is_ipv6_missing(&self) -> bool {
        use rustix::io::Errno;
        let Self::Io { step, cause, .. } = self else {
            return false;
        };
        match (*step, cause.raw_os_error().map(Errno::from_raw_os_error)) {
            ("socket", Some(error)) => !matches!(error, Errno::MFILE | Errno::NFILE),
            ("setsockopt", Some(error)) => matches!(error, Errno::NOPROTOOPT | Errno::INVAL | Errno::OPNOTSUPP),
            ("bind", Some(error)) => error == Errno::ADDRNOTAVAIL,
            _ => false,
        }
    }
}

/// A bound address and the schemes that it serves.
#[derive(Debug)]
pub struct Binding {
    address: String,
    plaintext: bool,
    tls: bool,
    listener: Listener,
}

#[derive(Debug)]
enum Listener {
    Tcp(TcpListener),
    Unix { listener: UnixListener, _file: SocketFile },
}

/// Removes the socket file when the listener is dropped, but only if it is still the file of this listener: a process
/// that takes over may already have bound its own socket under the same name.
#[derive(Debug)]
struct SocketFile {
    path: PathBuf,
    /// Device and inode number. `None` if the file was removed before its metadata could be read.
    id: Option<(u64, u64)>,
}

impl SocketFile {
    fn bound(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            id: Self::id(path),
        }
    }

    fn id(path: &Path) -> Option<(u64, u64)> {
        let meta = std::fs::symlink_metadata(path).ok()?;
        Some((meta.dev(), meta.ino()))
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if self.id.is_some() && Self::id(&self.path) == self.id {
            // An error means that the file was already removed.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// Binds each address once. `http` and `https` URLs with the same address share it. Must be called within a tokio
/// runtime.
pub fn bind(urls: &[ListenUrl], options: SocketOptions) -> Result<Vec<Binding>, BindError> {
    let all: Vec<_> = urls.iter().map(ListenUrl::bind_address).collect();
    let mut bindings = Vec::new();
    for (at, &address) in all.iter().enumerate() {
        if all[..at].contains(&address) {
            continue;
        }
        let listener = match address {
            BindAddress::Tcp { host, port } => Listener::Tcp(bind_tcp(host, *port, &all, options)?),
            BindAddress::File(path) => bind_unix(path)?,
        };
        let sharing = || urls.iter().filter(move |url| url.bind_address() == address);
        bindings.push(Binding {
            address: address.to_string(),
            plaintext: sharing().any(|url| !url.scheme().is_tls()),
            tls: sharing().any(|url| url.scheme().is_tls()),
            listener,
        });
    }
    Ok(bindings)
}

/// Binds as Go's `net.Listen` does for etcd, with one exception. `0.0.0.0` means all addresses of both families, unless
/// `others` has an IPv6 address with the same port. Then it means IPv4 only, so that both can be bound.
fn bind_tcp(host: &str, port: u16, others: &[&BindAddress], options: SocketOptions) -> Result<TcpListener, BindError> {
    if host.is_empty() {
        return listen_everywhere(port, &format!(":{port}"), options);
    }
    let no_address = || BindError::NoAddress { host: host.to_owned() };
    let addresses: Vec<SocketAddr> = (host, port).to_socket_addrs().map_err(|_| no_address())?.collect();
    // The first IPv4 address of the name, or its first address if it has none.
    let address = addresses.iter().find(|address| address.is_ipv4());
    let address = *address.or_else(|| addresses.first()).ok_or_else(no_address)?;
    let has_ipv6 = |bind_address: &&BindAddress| match bind_address {
        BindAddress::Tcp { host, port: other } => port != 0 && *other == port && host.contains(':'),
        BindAddress::File(_) => false,
    };
    let is_ipv4_only = address.is_ipv4() && others.iter().any(has_ipv6);
    if address.ip().is_unspecified() && !is_ipv4_only {
        return listen_everywhere(port, &address.to_string(), options);
    }
    listen_tcp(address, &address.to_string(), options)
}

/// Binds all addresses of both families. To Go, `0.0.0.0`, `[::]` and an empty host mean the same.
fn listen_everywhere(port: u16, shown: &str, options: SocketOptions) -> Result<TcpListener, BindError> {
    match listen_tcp(SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), shown, options) {
        Err(error) if error.is_ipv6_missing() => {
            listen_tcp(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)), shown, options)
        }
        other => other,
    }
}

/// `shown` is the address that errors name.
fn listen_tcp(address: SocketAddr, shown: &str, options: SocketOptions) -> Result<TcpListener, BindError> {
    let at = |step| {
        move |cause| BindError::Io {
            network: "tcp",
            address: shown.to_owned(),
            step,
            cause,
        }
    };
    let socket =
        RawSocket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP)).map_err(at("socket"))?;
    let set = || -> io::Result<()> {
        if address.ip() == Ipv6Addr::UNSPECIFIED {
            socket.set_only_v6(false)?;
        }
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(options.reuse_port)?;
        socket.set_nonblocking(true)
    };
    set().map_err(at("setsockopt"))?;
    socket.bind(&address.into()).map_err(at("bind"))?;
    socket.listen(BACKLOG).map_err(at("listen"))?;
    TcpListener::from_std(socket.into()).map_err(at("register"))
}

/// Removes an existing socket file first. It is a leftover: the caller holds the lock of the data directory, so the
/// process that served the socket has ended.
fn bind_unix(path: &Path) -> Result<Listener, BindError> {
    let at = |step| {
        move |cause| BindError::Io {
            network: "unix",
            address: path.display().to_string(),
            step,
            cause,
        }
    };
    match std::fs::symlink_metadata(path) {
        Ok(meta) if meta.file_type().is_socket() => std::fs::remove_file(path).map_err(at("unlink"))?,
        Ok(_) => return Err(BindError::NotASocket { path: path.to_owned() }),
        Err(_) => {}
    }
    let listener = UnixListener::bind(path).map_err(at("bind"))?;
    SockRef::from(&listener).listen(BACKLOG).map_err(at("listen"))?;
    Ok(Listener::Unix {
        listener,
        _file: SocketFile::bound(path),
    })
}

impl Binding {
    /// `host:port` or the path of the socket file, as in the URL.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The bound address, with the port that the kernel chose for port 0. `None` for a unix socket.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        match &self.listener {
            Listener::Tcp(listener) => listener.local_addr().ok(),
            Listener::Unix { .. } => None,
        }
    }

    pub fn serves_plaintext(&self) -> bool {
        self.plaintext
    }

    pub fn serves_tls(&self) -> bool {
        self.tls
    }

    /// Whether a connection may wait to be accepted. This queries the kernel, because the runtime learns of it later.
    pub(super) fn has_backlog(&self) -> bool {
        let listener = match &self.listener {
            Listener::Tcp(listener) => PollFd::new(listener, PollFlags::IN),
            Listener::Unix { listener, .. } => PollFd::new(listener, PollFlags::IN),
        };
        poll(&mut [listener], Some(&Timespec::default())) != Ok(0)
    }

    pub(crate) async fn accept(&self) -> io::Result<(Socket, Option<SocketAddr>)> {
        match &self.listener {
            Listener::Tcp(listener) => {
                let (stream, address) = listener.accept().await?;
                // Replies are written whole, so Nagle's algorithm would only delay them. Setting an option fails only
                // on a connection that is already dead.
                let _ = stream.set_nodelay(true);
                let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive());
                // An IPv4 client on an IPv6 socket has a mapped address. Turn it into the IPv4 address.
                let address = SocketAddr::new(address.ip().to_canonical(), address.port());
                Ok((Socket::Tcp(stream), Some(address)))
            }
            Listener::Unix { listener, .. } => {
                let (stream, _) = listener.accept().await?;
                Ok((Socket::Unix(stream), None))
            }
        }
    }
}

/// Detects peers that vanished without closing an idle connection.
fn keepalive() -> TcpKeepalive {
    TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE)
}

/// An accepted connection.
#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

macro_rules! each {
    ($self:ident, $io:ident => $call:expr) => {
        match $self.get_mut() {
            Socket::Tcp(io) => {
                let $io = Pin::new(io);
                $call
            }
            Socket::Unix(io) => {
                let $io = Pin::new(io);
                $call
            }
        }
    };
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        each!(self, io => io.poll_read(cx, buf))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        each!(self, io => io.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        each!(self, io => io.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        each!(self, io => io.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        each!(self, io => io.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bind_one(url: &str) -> Result<Binding, BindError> {
        let url: ListenUrl = url.parse().unwrap();
        Ok(bind(&[url], SocketOptions::default())?.remove(0))
    }

    #[tokio::test]
    async fn a_taken_port_is_reported_in_gos_words() {
        let first = bind_one("http://127.0.0.1:0").unwrap();
        let port = first.local_addr().unwrap().port();
        for host in ["127.0.0.1", "localhost"] {
            let error = bind_one(&format!("http://{host}:{port}")).unwrap_err();
            let wanted = format!("listen tcp 127.0.0.1:{port}: bind: address already in use");
            assert_eq!(error.to_string(), wanted);
        }
        let error = bind_one(&format!("http://:{port}")).unwrap_err();
        let wanted = format!("listen tcp :{port}: bind: address already in use");
        assert_eq!(error.to_string(), wanted);
    }

    /// The address that the listener sees for a client of `to`, or `None` if the client can't connect.
    async fn connects(binding: &Binding, to: &str) -> Option<SocketAddr> {
        let port = binding.local_addr().unwrap().port();
        let _client = TcpStream::connect((to, port)).await.ok()?;
        binding.accept().await.unwrap().1
    }

    /// On a machine without IPv6, this only tests IPv4.
    #[tokio::test]
    async fn all_addresses_are_those_of_both_families() {
        let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
        for url in ["http://0.0.0.0:0", "http://[::]:0", "http://:0"] {
            let binding = bind_one(url).unwrap();
            let from = connects(&binding, "127.0.0.1").await.unwrap();
            assert_eq!(from.ip(), Ipv4Addr::LOCALHOST, "{url}");
            let from = connects(&binding, "::1").await;
            assert_eq!(from.is_some(), has_ipv6, "{url}");
        }
    }

    #[test]
    fn a_machine_without_ipv6_is_distinguished_from_a_taken_port() {
        use rustix::io::Errno;
        let is_for_want = |step, errno: Errno| {
            let error = BindError::Io {
                network: "tcp",
                address: String::new(),
                step,
                cause: errno.into(),
            };
            error.is_ipv6_missing()
        };
        assert!(is_for_want("socket", Errno::AFNOSUPPORT) && is_for_want("bind", Errno::ADDRNOTAVAIL));
        assert!(!is_for_want("bind", Errno::ADDRINUSE) && !is_for_want("bind", Errno::ACCESS));
        assert!(!is_for_want("socket", Errno::MFILE) && !is_for_want("listen", Errno::ADDRINUSE));
    }

    #[tokio::test]
    async fn an_ipv6_address_beside_all_of_ipv4_keeps_its_port() {
        if std::net::TcpListener::bind("[::1]:0").is_err() {
            return; // needs IPv6
        }
        let port = bind_one("http://[::]:0").unwrap().local_addr().unwrap().port();
        let urls = [format!("http://0.0.0.0:{port}"), format!("http://[::1]:{port}")];
        let urls = urls.map(|url| url.parse().unwrap());
        let bindings = bind(&urls, SocketOptions::default()).unwrap();
        assert!(connects(&bindings[0], "127.0.0.1").await.is_some());
        assert!(connects(&bindings[1], "::1").await.is_some());
    }

    #[tokio::test]
    async fn a_port_can_be_shared_if_both_say_so() {
        let share = |port: u16, reuse_port| {
            let url = format!("http://127.0.0.1:{port}").parse().unwrap();
            bind(&[url], SocketOptions { reuse_port })
        };
        let first = share(0, true).unwrap().remove(0);
        let port = first.local_addr().unwrap().port();
        assert!(share(port, false).is_err());
        assert_eq!(share(port, true).unwrap()[0].local_addr(), first.local_addr());
    }

    #[tokio::test]
    async fn a_socket_file_is_removed_by_its_own_process_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s.sock");
        let url = format!("unix://{}", path.display());
        let old = bind_one(&url).unwrap();
        let new = bind_one(&url).unwrap();
        drop(old);
        UnixStream::connect(&path).await.unwrap();
        drop(new);
        assert!(!path.exists());
    }
}
