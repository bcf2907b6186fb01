//! Shutdown: accepted calls are finished, and a deadline limits the wait.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_edge::listen::Gate;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::kit::*;

fn start_with_long_deadlines() -> Edge {
    let setup = Setup {
        listen: long_deadlines(),
        ..Setup::default()
    };
    setup.start()
}

#[tokio::test]
async fn accepted_calls_complete_on_stop() {
    let edge = start_with_long_deadlines();
    let client = h2(edge.addr).await;
    let slow = tokio::spawn({
        let client = client.clone();
        async move { call(&client, PUT, b"w300").await }
    });
    until("the call to run", || edge.seen.running.load(Ordering::SeqCst) == 1).await;
    assert!(edge.server.shutdown(HANG_TIMEOUT).await);
    assert_eq!(&slow.await.unwrap().message()[..], b"waited");
    assert!(TcpStream::connect(edge.addr).await.is_err(), "the port is closed");
    assert!(soon(try_send(&client, request(PUT), frame(b"ex"))).await.is_err());
}

/// A client may send requests while its connection is being closed. It must learn that they were not processed, because
/// it can only repeat requests if it knows that. So the connection stays open until the client has read the GOAWAY.
#[tokio::test]
async fn a_client_that_sends_during_shutdown_gets_the_goaway() {
    const GOAWAY: u8 = 7;
    const PING: u8 = 6;
    let edge = start_with_long_deadlines();
    let mut client = TcpStream::connect(edge.addr).await.unwrap();
    client.write_all(PREFACE).await.unwrap();
    client.write_all(SETTINGS).await.unwrap();
    // The server's SETTINGS. Its acknowledgement of ours follows.
    assert_eq!(next_frame(&mut client).await.0, 4);
    let requesting = async {
        let mut goaways = 0;
        while goaways < 2 {
            match next_frame(&mut client).await {
                (GOAWAY, _) => goaways += 1,
                (PING, payload) => client.write_all(&h2_frame(PING, 1, 0, &payload)).await.unwrap(),
                _ => {}
            }
        }
        for stream in [1, 3, 5] {
            let headers = h2_frame(1, 5, stream, &put_headers());
            client.write_all(&headers).await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        client.shutdown().await.unwrap();
        client.read_to_end(&mut Vec::new()).await.unwrap();
    };
    let (ended, ()) = tokio::join!(edge.server.shutdown(HANG_TIMEOUT), requesting);
    assert!(ended);
    assert_eq!(edge.seen.started.load(Ordering::SeqCst), 0);
}

/// tonic dials again at once, and sends its request before the server has said anything.
#[tokio::test]
async fn the_port_is_closed_before_a_client_gets_a_goaway() {
    const GOAWAY: u8 = 7;
    let edge = start_with_long_deadlines();
    let mut clients = Vec::new();
    // More tasks than the runtime polls before it looks at the sockets again.
    for _ in 0..200 {
        let mut client = TcpStream::connect(edge.addr).await.unwrap();
        client.write_all(&[PREFACE, SETTINGS].concat()).await.unwrap();
        next_frame(&mut client).await;
        clients.push(client);
    }
    let address = edge.addr;
    let redials = clients.into_iter().map(|mut client| async move {
        while next_frame(&mut client).await.0 != GOAWAY {}
        usize::from(std::net::TcpStream::connect(address).is_ok())
    });
    let (_, accepted) = tokio::join!(
        edge.server.shutdown(HANG_TIMEOUT),
        futures_util::future::join_all(redials)
    );
    assert_eq!(accepted.iter().sum::<usize>(), 0);
}

/// Clients that hang, watch or don't read must not delay the exit beyond the deadline.
#[tokio::test]
async fn exit_has_a_deadline() {
    let edge = start_with_long_deadlines();
    let mut kept = Vec::new();
    for i in 0..50 {
        let client = h2(edge.addr).await;
        let mut ready = client.clone().ready().await.unwrap();
        let (path, instruction) = match i % 3 {
            0 => (PUT, &b"h"[..]),
            1 => (WATCH, &b"hang"[..]),
            _ => (SNAPSHOT, &b"1000000 60000"[..]),
        };
        let (response, mut stream) = ready.send_request(request(path), false).unwrap();
        stream.send_data(frame(instruction), false).unwrap();
        kept.push((client, response, stream));
    }
    // Add some connections that never send anything.
    let silent: Vec<_> = futures_util::future::join_all((0..10).map(|_| TcpStream::connect(edge.addr))).await;
    until("handlers to run", || edge.seen.running.load(Ordering::SeqCst) == 50).await;
    assert!(!soon(edge.server.shutdown(Duration::from_millis(300))).await);
    until("handlers to be dropped", || {
        edge.seen.running.load(Ordering::SeqCst) == 0
    })
    .await;
    drop(silent);
}

#[tokio::test]
async fn idle_connections_do_not_delay_the_shutdown() {
    let edge = start_with_long_deadlines();
    let mut clients = Vec::new();
    for _ in 0..20 {
        let client = h2(edge.addr).await;
        call(&client, PUT, b"ex").await;
        clients.push(client);
    }
    let mut idle = TcpStream::connect(edge.addr).await.unwrap();
    tokio::io::AsyncWriteExt::write_all(&mut idle, b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    assert!(edge.server.shutdown(HANG_TIMEOUT).await);
}

#[tokio::test]
async fn a_member_that_never_got_ready_stops_at_once() {
    let (_key, gate) = Gate::closed();
    let setup = Setup {
        gate,
        listen: long_deadlines(),
        ..Setup::default()
    };
    let edge = setup.start();
    let _waiting = TcpStream::connect(edge.addr).await.unwrap();
    assert!(edge.server.shutdown(HANG_TIMEOUT).await);
}
