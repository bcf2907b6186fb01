//! Connects to the first address of a host that responds, as Go's dialler does (RFC 8305).
//!
//! ```text
//! the family that the resolver names first   a1 ────────────► a2 ─────► a3      each gets its share of the time left
//! the other one                               └ 300 ms ─► b1 ────────► b2       at once if the first family failed
//! ```
//!
//! The first connection wins. So an address whose packets are dropped costs 300 ms, or its share of the time if all
//! addresses are of one family.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, sleep, timeout_at};

/// How long only the first address family is tried.
const HEAD_START: Duration = Duration::from_millis(300);
/// Minimum share of one address while that much time is left. It exceeds the round trip to any peer.
const SHARE_MIN: Duration = Duration::from_millis(500);

/// The source of a host's addresses.
#[derive(Clone, Debug, Default)]
pub enum Resolver {
    #[default]
    System,
    /// A fixed table, for tests.
    Table(Arc<HashMap<String, Vec<SocketAddr>>>),
}

impl Resolver {
    async fn addresses(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let found = match self {
            Self::System => quorate_runtime::hosts::resolve(host, port).await?,
            Self::Table(table) => table.get(host).cloned().unwrap_or_default(),
        };
        if found.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "no such host"));
        }
        Ok(found)
    }
}

/// What must be set before a connection opens.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The local address that the host sees, where it can.
    pub from: Option<IpAddr>,
    /// The most bytes of data in one packet, in both directions.
    pub segment_bytes_max: Option<u32>,
}

/// Connects to a host before `deadline`.
pub async fn connect(
    names: &Resolver,
    host: &str,
    port: u16,
    options: Options,
    deadline: Instant,
) -> io::Result<TcpStream> {
    let addresses = timeout_at(deadline, names.addresses(host, port)).await;
    let addresses = addresses.unwrap_or_else(|_| Err(timed_out()))?;
    race(addresses, options, HEAD_START, deadline).await
}

async fn open(address: SocketAddr, options: Options) -> io::Result<TcpStream> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if let Some(from) = options.from.filter(|from| from.is_ipv4() == address.is_ipv4()) {
        socket.bind(SocketAddr::new(from, 0))?;
    }
    if let Some(bytes) = options.segment_bytes_max {
        // Some systems refuse it before the connection is open. Then the kernel's size is better than no connection.
        let _ = SockRef::from(&socket).set_tcp_mss(bytes);
    }
    socket.connect(address).await
}

fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "timed out")
}

/// Tries both address families. If all addresses fail, returns the error of the first one, because users know that
/// address.
async fn race(
    addresses: Vec<SocketAddr>,
    options: Options,
    head_start: Duration,
    deadline: Instant,
) -> io::Result<TcpStream> {
    let family = addresses.first().map(SocketAddr::is_ipv4);
    let (first, other): (Vec<_>, Vec<_>) = addresses
        .into_iter()
        .partition(|address| Some(address.is_ipv4()) == family);
    if other.is_empty() {
        return connect_sequentially(&first, options, deadline).await;
    }
    let mut first = pin!(connect_sequentially(&first, options, deadline));
    let mut other = pin!(connect_sequentially(&other, options, deadline));
    let failed = tokio::select! {
        biased;
        connected = &mut first => Some(connected),
        () = sleep(head_start) => None,
    };
    let failed = match failed {
        Some(Ok(stream)) => return Ok(stream),
        Some(Err(error)) => error,
        None => tokio::select! {
            biased;
            connected = &mut first => match connected {
                Ok(stream) => return Ok(stream),
                Err(error) => error,
            },
            connected = &mut other => match connected {
                Ok(stream) => return Ok(stream),
                Err(_) => return first.await,
            },
        },
    };
    other.await.map_err(|_| failed)
}

async fn connect_sequentially(addresses: &[SocketAddr], options: Options, deadline: Instant) -> io::Result<TcpStream> {
    let mut failed = None;
    for (tried, address) in addresses.iter().enumerate() {
        let now = Instant::now();
        let left = deadline.saturating_duration_since(now);
        if left.is_zero() {
            break;
        }
        let untried = u32::try_from(addresses.len() - tried).unwrap_or(u32::MAX);
        let share = (left / untried).max(SHARE_MIN).min(left);
        let connected = timeout_at(now + share, open(*address, options)).await;
        match connected.unwrap_or_else(|_| Err(timed_out())) {
            Ok(stream) => return Ok(stream),
            Err(error) => failed = failed.or(Some(error)),
        }
    }
    Err(failed.unwrap_or_else(timed_out))
}

#[cfg(test)]
mod tests {
    use super::*;
    use socket2::{Domain, SockAddr, Socket, Type};
    use std::net::TcpListener;

    /// A loopback address that does not respond, because the queue of its listener is full.
    struct Silent {
        address: SocketAddr,
        _listener: Socket,
        _queued: Vec<Socket>,
    }

    fn silent(on: &str) -> Silent {
        let on: SocketAddr = on.parse().unwrap();
        let socket = || Socket::new(Domain::for_address(on), Type::STREAM, None).unwrap();
        let listener = socket();
        listener.bind(&on.into()).unwrap();
        listener.listen(0).unwrap();
        let address: SockAddr = listener.local_addr().unwrap();
        let queued = (0..8).map(|_| {
            let client = socket();
            client.set_nonblocking(true).unwrap();
            let _ = client.connect(&address); // still connecting
            client
        });
        Silent {
            _queued: queued.collect(),
            _listener: listener,
            address: address.as_socket().unwrap(),
        }
    }

    fn refusing(on: &str) -> SocketAddr {
        TcpListener::bind(on).unwrap().local_addr().unwrap()
    }

    async fn connect_to(addresses: &[SocketAddr], timeout: Duration) -> io::Result<SocketAddr> {
        let table = HashMap::from([("peer".to_owned(), addresses.to_vec())]);
        let names = Resolver::Table(Arc::new(table));
        let stream = connect(&names, "peer", 1, Options::default(), Instant::now() + timeout).await?;
        stream.peer_addr()
    }

    const LONG: Duration = Duration::from_secs(60);

    /// Tests with both address families are skipped without IPv6.
    fn has_ipv6() -> bool {
        TcpListener::bind("[::1]:0").is_ok()
    }

    #[tokio::test]
    async fn the_other_family_is_tried_while_the_first_hangs() {
        if !has_ipv6() {
            return quorate_kit::tools::skip("this machine has no IPv6");
        }
        let dropped = silent("127.0.0.1:0");
        let listener = TcpListener::bind("[::1]:0").unwrap();
        let good = listener.local_addr().unwrap();
        let begun = Instant::now();
        assert_eq!(connect_to(&[dropped.address, good], LONG).await.unwrap(), good);
        assert!(begun.elapsed() >= HEAD_START);
        // The same with IPv6 first.
        let dropped = silent("[::1]:0");
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let good = listener.local_addr().unwrap();
        assert_eq!(connect_to(&[dropped.address, good], LONG).await.unwrap(), good);
        // The second family starts at once if the first one has failed. This head start would use up all the time.
        let connected = race(
            vec![refusing("[::1]:0"), good],
            Options::default(),
            LONG,
            Instant::now() + LONG,
        )
        .await;
        assert_eq!(connected.unwrap().peer_addr().unwrap(), good);
    }

    #[tokio::test]
    async fn addresses_of_one_family_have_their_share_of_the_time() {
        let dropped = silent("127.0.0.1:0");
        let listener = TcpListener::bind("127.0.0.2:0").unwrap();
        let good = listener.local_addr().unwrap();
        let found = connect_to(&[refusing("127.0.0.1:0"), dropped.address, good], 3 * SHARE_MIN).await;
        assert_eq!(found.unwrap(), good);
    }

    #[tokio::test]
    async fn the_error_is_that_of_the_first_address() {
        let other = if has_ipv6() { "[::1]:0" } else { "127.0.0.2:0" };
        let refused = [refusing("127.0.0.1:0"), refusing(other)];
        let error = connect_to(&refused, LONG).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        let dropped = [silent("127.0.0.1:0"), silent(other)];
        let both = dropped.each_ref().map(|dropped| dropped.address);
        let error = connect_to(&both, 2 * HEAD_START).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        let error = connect_to(&[], LONG).await.unwrap_err();
        assert_eq!(error.to_string(), "no such host");
    }
}
