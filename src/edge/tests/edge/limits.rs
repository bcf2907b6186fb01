//! Limits for clients before they are authenticated: deadlines, and numbers of connections.

use std::time::{Duration, Instant};

use quorate_edge::listen::{Gate, ListenLimits, Service, bind};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::certificates::Authority;
use crate::kit::*;

fn short_deadlines() -> ListenLimits {
    ListenLimits {
        handshake_deadline: Duration::from_millis(200),
        header_deadline: Duration::from_millis(200),
        ..ListenLimits::default()
    }
}

/// Sends `bytes`, then the bytes of `drip` one by one, and its last byte for ever, so that only a deadline which new
/// bytes do not extend closes the connection. Returns the time until the server closed the connection.
async fn cut_off_after(edge: &Edge, bytes: &[u8], drip: &[u8]) -> Duration {
    let start = Instant::now();
    let mut io = TcpStream::connect(edge.addr).await.unwrap();
    io.write_all(bytes).await.unwrap();
    let (mut read, mut write) = io.into_split();
    let drip = drip.to_vec();
    let dripping = tokio::spawn(async move {
        for &byte in drip.iter().chain(drip.last().into_iter().cycle()) {
            tokio::time::sleep(Duration::from_millis(20)).await;
            if write.write_all(&[byte]).await.is_err() {
                break;
            }
        }
        std::future::pending::<()>().await;
        drop(write);
    });
    let (_, closed) = read_until_closed(&mut read, HANG_TIMEOUT).await;
    dripping.abort();
    assert!(closed, "{bytes:?} was left open");
    start.elapsed()
}

/// Connections without a TLS handshake must not use up the memory, as they did in etcd (CVE-2026-73500).
#[tokio::test]
async fn silent_connections_are_closed_and_bounded() {
    let ca = Authority::new();
    let setup = Setup {
        schemes: vec!["https"],
        tls: Some(ca.server_tls()),
        listen: ListenLimits {
            half_open_per_address: 4,
            ..short_deadlines()
        },
        ..Setup::default()
    };
    let edge = setup.start();
    // Open more connections than may be in the handshake at a time. The others queue, and must be closed as well.
    let mut silent = Vec::new();
    for _ in 0..20 {
        silent.push(TcpStream::connect(edge.addr).await.unwrap());
    }
    for mut io in silent {
        let (response, closed) = read_until_closed(&mut io, HANG_TIMEOUT).await;
        assert!(closed && response.is_empty());
    }
    // An incomplete handshake must be cut off, too. Its record of 16 KiB would take minutes to arrive.
    cut_off_after(&edge, &[0x16, 3, 1, 0x40, 0, 1, 0, 1], &[0]).await;
    let client = ca.h2(edge.addr).await;
    assert_eq!(&call(&client, PUT, b"ex").await.message()[..], b"x");
}

/// Request headers have a deadline, over plaintext as well; etcd got one in etcd#22143.
#[tokio::test]
async fn slow_headers_are_cut_off() {
    let setup = Setup {
        listen: short_deadlines(),
        ..Setup::default()
    };
    let edge = setup.start();
    for bytes in [
        &b""[..],
        b"G",
        b"GET /livez HTTP/1.1\r\nHost: ",
        b"P",
        b"PRI * HTTP/2.0\r\n\r\nSM",
    ] {
        let took = cut_off_after(&edge, bytes, if bytes.starts_with(b"GET") { b"x" } else { b"" }).await;
        assert!(took >= Duration::from_millis(150), "{took:?}");
    }
    // The deadline also applies to the second request on a connection.
    cut_off_after(
        &edge,
        b"GET /livez HTTP/1.1\r\nHost: edge\r\n\r\n",
        b"GET /livez HTTP/1.1\r\nHos",
    )
    .await;
}

#[tokio::test]
async fn idle_connections_stay() {
    let setup = Setup {
        listen: short_deadlines(),
        ..Setup::default()
    };
    let edge = setup.start();
    let mut io = TcpStream::connect(edge.addr).await.unwrap();
    let client = h2(edge.addr).await;
    let probe = b"GET /livez HTTP/1.1\r\nHost: edge\r\n\r\n";
    for _ in 0..2 {
        io.write_all(probe).await.unwrap();
        let mut buffer = [0; 1024];
        let n = soon(io.read(&mut buffer)).await.unwrap();
        assert!(buffer[..n].starts_with(b"HTTP/1.1 200"));
        assert_eq!(&call(&client, PUT, b"ex").await.message()[..], b"x");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Request bodies have a size limit on every route; one of etcd's peer routes had none (etcd#22147).
#[tokio::test]
async fn oversized_bodies_are_cut_off() {
    let edge = start();
    let post = async |head: &str, body: &[u8]| {
        let text = format!("POST /echo HTTP/1.1\r\nHost: edge\r\nConnection: close\r\n{head}\r\n");
        let response = raw(edge.addr, &[text.as_bytes(), body].concat(), HANG_TIMEOUT).await;
        String::from_utf8(response).unwrap()
    };
    let response = post("Content-Length: 5\r\n", b"hello").await;
    assert!(
        response.starts_with("HTTP/1.1 200") && response.ends_with("hello"),
        "{response}"
    );
    // An announced length above the limit is refused before the body is read.
    let response = post("Content-Length: 65537\r\n", b"x").await;
    assert!(response.starts_with("HTTP/1.1 413"), "{response}");
    // A body without an announced length is read up to the limit.
    let chunk = [b"4000\r\n".as_slice(), &[b'x'; 0x4000], b"\r\n"].concat();
    let response = post("Transfer-Encoding: chunked\r\n", &chunk.repeat(5)).await;
    assert!(response.starts_with("HTTP/1.1 413"), "{response}");
}

/// The number of connections is limited.
#[tokio::test]
async fn pre_auth_limits_hold() {
    let setup = Setup {
        listen: ListenLimits {
            connections_max: 3,
            ..long_deadlines()
        },
        ..Setup::default()
    };
    let edge = setup.start();
    let mut served = Vec::new();
    for _ in 0..3 {
        let client = h2(edge.addr).await;
        call(&client, PUT, b"ex").await;
        served.push(client);
    }
    // The fourth connection waits in the kernel's queue until one of the others is closed.
    let mut fourth = TcpStream::connect(edge.addr).await.unwrap();
    fourth
        .write_all(b"GET /livez HTTP/1.1\r\nHost: edge\r\nConnection: close\r\n\r\n")
        .await
        .unwrap();
    let (response, _) = read_until_closed(&mut fourth, Duration::from_millis(300)).await;
    assert!(response.is_empty());
    served.pop();
    let (response, closed) = read_until_closed(&mut fourth, HANG_TIMEOUT).await;
    assert!(closed && response.starts_with(b"HTTP/1.1 200"));
}

/// The limit applies to the connections of all ports together, because they share the process's file descriptors.
#[tokio::test]
async fn all_ports_share_the_slots_for_connections() {
    let setup = Setup {
        listen: ListenLimits {
            connections_max: 2,
            ..long_deadlines()
        },
        ..Setup::default()
    };
    let edge = setup.start();
    let second = bind(&["http://127.0.0.1:0".parse().unwrap()], Default::default())
        .unwrap()
        .remove(0);
    let second_addr = second.local_addr().unwrap();
    edge.server.serve(second, Service::metrics(http(&edge.seen), None));
    let mut served = Vec::new();
    for _ in 0..2 {
        let client = h2(edge.addr).await;
        call(&client, PUT, b"ex").await;
        served.push(client);
    }
    let mut third = TcpStream::connect(second_addr).await.unwrap();
    third
        .write_all(b"GET /livez HTTP/1.1\r\nHost: edge\r\nConnection: close\r\n\r\n")
        .await
        .unwrap();
    let (response, closed) = read_until_closed(&mut third, Duration::from_millis(300)).await;
    assert!(response.is_empty() && !closed);
    served.pop();
    let (response, closed) = read_until_closed(&mut third, HANG_TIMEOUT).await;
    assert!(closed && response.starts_with(b"HTTP/1.1 200"));
}

/// One address can't use up all connections.
#[tokio::test]
async fn one_address_does_not_get_all_slots() {
    let setup = Setup {
        listen: ListenLimits {
            connections_per_address: 2,
            ..long_deadlines()
        },
        ..Setup::default()
    };
    let edge = setup.start();
    let mut served = Vec::new();
    for _ in 0..2 {
        let client = h2(edge.addr).await;
        call(&client, PUT, b"ex").await;
        served.push(client);
    }
    let mut third = TcpStream::connect(edge.addr).await.unwrap();
    let (response, closed) = read_until_closed(&mut third, HANG_TIMEOUT).await;
    assert!(closed && response.is_empty());
    // The other connections still work, and a closed one makes room for a new one.
    assert_eq!(&call(&served[0], PUT, b"ex").await.message()[..], b"x");
    served.pop();
    let probe = b"GET /livez HTTP/1.1\r\nHost: edge\r\nConnection: close\r\n\r\n";
    soon(async { while !raw(edge.addr, probe, HANG_TIMEOUT).await.starts_with(b"HTTP/1.1 200") {} }).await;
}

#[tokio::test]
async fn nothing_is_sent_before_the_member_is_ready() {
    let (key, gate) = Gate::closed();
    let setup = Setup {
        gate,
        listen: short_deadlines(),
        ..Setup::default()
    };
    let edge = setup.start();
    let mut io = TcpStream::connect(edge.addr).await.unwrap();
    io.write_all(b"GET /livez HTTP/1.1\r\nHost: edge\r\nConnection: close\r\n\r\n")
        .await
        .unwrap();
    let mut silent = TcpStream::connect(edge.addr).await.unwrap();
    let addr = edge.addr;
    let grpc = tokio::spawn(async move { call(&h2(addr).await, PUT, b"ex").await.message() });
    // Wait longer than any deadline, because deadlines only start when the member serves.
    let (response, closed) = read_until_closed(&mut io, Duration::from_millis(600)).await;
    assert!(response.is_empty() && !closed);
    assert!(!grpc.is_finished());
    let early = b"GET /early HTTP/1.1\r\nHost: edge\r\nConnection: close\r\n\r\n";
    silent.write_all(early).await.unwrap();
    let (response, _) = read_until_closed(&mut silent, HANG_TIMEOUT).await;
    assert!(response.starts_with(b"HTTP/1.1 200"), "only this says something");
    key.open();
    let (response, _) = read_until_closed(&mut io, HANG_TIMEOUT).await;
    assert!(response.starts_with(b"HTTP/1.1 200"));
    assert_eq!(&soon(grpc).await.unwrap()[..], b"x");
}
