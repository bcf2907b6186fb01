//! Clients that read slowly or not at all.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::net::TcpStream;

use crate::kit::*;

/// Sends `count` unary calls and keeps their responses unread.
async fn unread(client: &H2, count: usize, instruction: &[u8]) -> Vec<h2::client::ResponseFuture> {
    let mut responses = Vec::new();
    for _ in 0..count {
        let mut ready = client.clone().ready().await.unwrap();
        let (response, mut stream) = ready.send_request(request(RANGE), false).unwrap();
        stream.send_data(frame(instruction), true).unwrap();
        responses.push(response);
    }
    responses
}

/// Waits until a counter has stopped changing, and returns its value.
async fn settled(read: impl Fn() -> usize) -> usize {
    let mut last = read();
    let mut still = 0;
    while still < 20 {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        let now = read();
        still = if now == last { still + 1 } else { 0 };
        last = now;
    }
    last
}

/// Bodies are produced while the client reads them, and only a few at a time, so that unread responses don't fill the
/// memory.
#[tokio::test]
async fn unread_responses_are_bounded() {
    let edge = start();
    let client = h2(edge.addr).await;
    let responses = unread(&client, 1000, b"b1000000").await;
    let pieces = settled(|| edge.seen.pieces.load(Ordering::SeqCst)).await;
    // The 64 KiB of the window, and eight bodies with a piece of 16 KiB each.
    assert!(
        (1..=20).contains(&pieces),
        "{pieces} pieces of 16 KiB for a client that reads nothing"
    );
    // A client that reads gets everything. Cancelled responses free their memory for others.
    let mut responses = responses.into_iter();
    let first = responses.next().unwrap();
    drop(responses);
    let response = soon(async { collect(first.await.unwrap()).await.unwrap() }).await;
    assert_eq!(response.message().len(), 1_000_000);
}

/// A response pins the data that it reads, so the server must end one that the client never reads.
#[tokio::test]
async fn a_response_that_is_never_read_is_aborted() {
    let mut setup = Setup::default();
    setup.rpc.stall_deadline = std::time::Duration::from_millis(200);
    let edge = setup.start();
    let client = h2(edge.addr).await;
    let _responses = unread(&client, 20, b"b1000000").await;
    let ended = async {
        while edge.seen.handled(quorate_types::Code::DeadlineExceeded) < 20 {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    soon(ended).await;
}

/// The server must also end a response that is read so slowly that it would last for days.
#[tokio::test]
async fn a_response_that_is_read_too_slowly_is_aborted() {
    let mut setup = Setup::default();
    setup.rpc.stall_deadline = std::time::Duration::from_secs(1);
    setup.rpc.body_bytes_per_sec_min = 1 << 20;
    let edge = setup.start();
    let client = h2(edge.addr).await;
    let response = unread(&client, 1, b"b4000000").await.remove(0);
    let mut body = soon(response).await.unwrap().into_body();
    let reading = async {
        // Read a few KiB at a time, with short pauses.
        while let Some(Ok(data)) = body.data().await {
            let _ = body.flow_control().release_capacity(data.len());
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    soon(reading).await;
    until("the call to end", || {
        edge.seen.handled(quorate_types::Code::DeadlineExceeded) == 1
    })
    .await;
}

/// A response that is a single message waits in memory as a whole, so calls are not started while too many bytes wait.
#[tokio::test]
async fn unread_messages_hold_back_further_calls() {
    let edge = start();
    let client = h2(edge.addr).await;
    let responses = unread(&client, 1000, b"m60000").await;
    let started = settled(|| edge.seen.started.load(Ordering::SeqCst)).await;
    assert!((2..=16).contains(&started), "{started} of 1000 calls started");
    // Read all responses at once. Reading them one by one would leave the window to the unread ones.
    let reading = responses
        .into_iter()
        .map(|response| async { collect(response.await.unwrap()).await.unwrap() });
    for reply in soon(futures_util::future::join_all(reading)).await {
        assert_eq!(reply.message().len(), 60_000);
    }
}

/// A client with unlimited windows that does not read from its socket must not fill the memory.
#[tokio::test]
async fn an_unread_socket_is_bounded_whatever_the_window() {
    let edge = start();
    let io = TcpStream::connect(edge.addr).await.unwrap();
    let mut builder = h2::client::Builder::new();
    builder
        .initial_window_size((1 << 31) - 1)
        .initial_connection_window_size((1 << 31) - 1);
    let (mut client, mut connection) = builder.handshake::<_, Bytes>(io).await.unwrap();
    // Drive the connection only until the requests are sent. After that it is not read any more.
    let mut responses = Vec::new();
    let sending = async {
        for _ in 0..200 {
            client = client.clone().ready().await.unwrap();
            let (response, mut stream) = client.send_request(request(SNAPSHOT), false).unwrap();
            stream.send_data(frame(b"100000 60000"), true).unwrap();
            responses.push(response);
        }
        until("all calls to start", || edge.seen.started.load(Ordering::SeqCst) == 200).await;
    };
    tokio::select! {
        () = sending => {}
        result = &mut connection => panic!("{result:?}"),
    }
    let pieces = settled(|| edge.seen.pieces.load(Ordering::SeqCst)).await;
    // The kernel's buffers take a few MiB and ours 512 KiB, which is far less than 200 × 100,000 messages.
    assert!(
        pieces < 500,
        "{pieces} messages of 60 KB were taken for a client that reads nothing"
    );
}

#[tokio::test]
async fn a_stalled_stream_does_not_stall_its_neighbours() {
    let edge = start();
    let io = TcpStream::connect(edge.addr).await.unwrap();
    let mut builder = h2::client::Builder::new();
    builder
        .initial_connection_window_size(8 << 20)
        .data_frame_budget(1 << 30);
    let client = h2_with(io, &builder).await;
    let mut ready = client.clone().ready().await.unwrap();
    let (response, mut stream) = ready.send_request(request(SNAPSHOT), false).unwrap();
    stream.send_data(frame(b"1000 60000"), true).unwrap();
    let stalled = soon(response).await.unwrap();
    settled(|| edge.seen.pieces.load(Ordering::SeqCst)).await;
    for len in [10, 100_000, 1_000_000] {
        for kind in ["m", "b"] {
            let reply = call(&client, RANGE, format!("{kind}{len}").as_bytes()).await;
            assert_eq!(reply.message().len(), len);
        }
    }
    let reply = soon(collect(stalled)).await.unwrap();
    assert_eq!(reply.data.len(), 1000 * 60_005);
    assert_eq!(reply.trailers["grpc-status"], "0");
}

/// The connection is not stalled, so it is not evicted.
#[tokio::test]
async fn a_stalled_response_on_a_busy_connection_gives_way_in_a_full_process() {
    let mut setup = Setup::default();
    setup.listen.admission.process_bytes = 1;
    setup.listen.admission.response_bytes = 0;
    let edge = setup.start();
    let mut builder = h2::client::Builder::new();
    builder.initial_connection_window_size(8 << 20);
    let busy = h2_with(TcpStream::connect(edge.addr).await.unwrap(), &builder).await;
    let stalled = soon(unread(&busy, 1, b"b1000000").await.remove(0)).await.unwrap();
    // The fourth piece exceeds the window.
    until("the stall", || edge.seen.pieces.load(Ordering::SeqCst) == 4).await;
    let other = h2(edge.addr).await;
    let mut waiting = std::pin::pin!(call(&other, RANGE, b"b50000"));
    let served = soon(async {
        loop {
            tokio::select! {
                reply = &mut waiting => break reply,
                () = tokio::time::sleep(std::time::Duration::from_millis(100)) => {}
            }
            call(&busy, RANGE, b"m20000").await;
        }
    });
    assert_eq!(served.await.message().len(), 50_000);
    let ended = soon(collect(stalled)).await.err().unwrap();
    assert_eq!(ended.reason(), Some(h2::Reason::REFUSED_STREAM));
    assert_eq!(call(&busy, RANGE, b"b50000").await.message().len(), 50_000);
}

/// All responses are read at once, with windows of 64 KiB. They exceed both the window and the connection's budget of
/// unwritten bytes. A response that holds one of the two while it waits for the other must not block the rest.
#[tokio::test]
async fn many_responses_share_a_small_window() {
    let edge = start();
    let client = h2(edge.addr).await;
    let read = async |path: &str, instruction: &str, len: usize| {
        let response = try_send(&client, request(path), frame(instruction.as_bytes()))
            .await
            .unwrap();
        assert_eq!(response.trailers["grpc-status"], "0");
        assert_eq!(response.data.len(), len);
    };
    for _ in 0..3 {
        soon(futures_util::future::join_all(
            (0..300).map(|_| read(RANGE, "m16000", 16_005)),
        ))
        .await;
    }
    let mixed = (0..300).map(async |n| match n % 30 {
        7 => read(RANGE, "m1000000", 1_000_005).await,
        8 => read(RANGE, "b1000000", 1_000_005).await,
        9 => read(SNAPSHOT, "20 60000", 20 * 60_005).await,
        _ => read(RANGE, "m16000", 16_005).await,
    });
    soon(futures_util::future::join_all(mixed)).await;
}

/// The state that produces a body needs memory, too, so calls are not started while many bodies wait.
#[tokio::test]
async fn unread_bodies_hold_back_further_calls() {
    let edge = start();
    let client = h2(edge.addr).await;
    let responses = unread(&client, 1000, b"b100000").await;
    let started = settled(|| edge.seen.started.load(Ordering::SeqCst)).await;
    assert!((2..=40).contains(&started), "{started} of 1000 calls started");
    let reading = responses
        .into_iter()
        .map(|response| async { collect(response.await.unwrap()).await.unwrap() });
    for reply in soon(futures_util::future::join_all(reading)).await {
        assert_eq!(reply.message().len(), 100_000);
    }
}

/// Calls whose messages come after all of them have started are not held back, so their replies count for the memory.
#[tokio::test]
async fn unread_replies_of_running_reads_are_bounded() {
    let mut setup = Setup::default();
    setup.listen.admission.overhead_bytes = 4_000_000;
    let edge = setup.start();
    let client = h2(edge.addr).await;
    let mut calls = Vec::new();
    for _ in 0..200 {
        let mut ready = client.clone().ready().await.unwrap();
        calls.push(ready.send_request(request("/etcdserverpb.KV/Range"), false).unwrap());
    }
    until("all to start", || edge.seen.started.load(Ordering::SeqCst) == 200).await;
    for (_, stream) in &mut calls {
        stream.send_data(frame(b"m100000"), true).unwrap();
    }
    let refused = || edge.seen.handled(quorate_types::Code::ResourceExhausted);
    until("most to be refused", || refused() >= 160).await;
}

/// Calls whose headers exceed the connection's limit are refused. Headers no longer count when their call ends.
#[tokio::test]
async fn headers_of_open_calls_are_bounded() {
    let edge = start();
    let client = h2(edge.addr).await;
    let large = vec![b'x'; 40_000];
    let mut open = Vec::new();
    for n in 0..300 {
        // Make all headers different, because HPACK sends a repeated one as a reference.
        let token = [&large[..], format!("{n}").as_bytes()].concat();
        let mut ready = client.clone().ready().await.unwrap();
        let call = with_header(request(PUT), "token", &token);
        let (response, mut stream) = ready.send_request(call, false).unwrap();
        stream.send_data(frame(b"h"), true).unwrap();
        open.push((response, stream));
    }
    let started = settled(|| edge.seen.started.load(Ordering::SeqCst)).await;
    assert!((150..=220).contains(&started), "{started} of 300 calls started");
    let (last, _stream) = open.pop().unwrap();
    let reply = soon(async { collect(last.await.unwrap()).await.unwrap() }).await;
    let text = "too many calls at a time on this connection, try again later";
    assert_eq!(reply.status(), (8, text.into()));
    drop(open);
    until("the calls to end", || edge.seen.running.load(Ordering::SeqCst) == 0).await;
    let reply = send(&client, with_header(request(PUT), "token", &large), frame(b"ex")).await;
    assert_eq!(&reply.message()[..], b"x");
}

/// An announced length takes no memory from other requests. Bytes that have arrived do, until their client has stalled.
#[tokio::test]
async fn partial_messages_are_bounded() {
    let mut setup = Setup::default();
    setup.listen.admission.body_bytes = 2_000_000;
    let edge = setup.start();
    let client = h2(edge.addr).await;
    let large = vec![b'e'; 1_000_000];
    let begin = async |sent: usize| {
        let mut ready = client.clone().ready().await.unwrap();
        let (response, mut stream) = ready.send_request(request(PUT), false).unwrap();
        stream.send_data(frame(&large).slice(..sent), false).unwrap();
        (response, stream)
    };
    let reserved = || edge.server.admission().reserved_bytes()[1].1;
    let _announced = [begin(6).await, begin(6).await, begin(6).await];
    assert_eq!(call(&client, PUT, &large).await.message().len(), 999_999);
    assert_eq!(reserved(), 0);

    let mut first = begin(900_000).await;
    let mut second = begin(900_000).await;
    until("both to be read", || reserved() > 1_800_000).await;
    assert_eq!(call(&client, PUT, &large).await.message().len(), 999_999);
    let (refused, _) = soon(futures_util::future::select(&mut first.0, &mut second.0))
        .await
        .factor_first();
    let (code, text) = collect(refused.unwrap()).await.unwrap().status();
    assert!(code == 8 && text.contains("too slowly"), "{text}");
}

/// The requests exceed their memory. Waiting ones must leave enough of the flow-control window for the
/// others to finish.
#[tokio::test]
async fn a_burst_of_large_requests_is_served() {
    let mut setup = Setup::default();
    setup.listen.admission.body_bytes = 4 << 20;
    let edge = setup.start();
    let client = h2(edge.addr).await;
    let large = frame(&vec![b'f'; 1_000_000]);
    let burst = (0..100).map(|_| try_send(&client, request("/etcdserverpb.KV/DeleteRange"), large.clone()));
    for response in soon(futures_util::future::join_all(burst)).await {
        // The fake handler fails with the text that it received.
        assert_eq!(response.unwrap().status().0, 2);
    }
}

/// A call with a single message has the same deadline for the message's start as for its rest. A streaming call may
/// stay silent.
#[tokio::test]
async fn a_message_that_never_comes_is_not_waited_for() {
    let mut setup = Setup::default();
    setup.listen.admission.body_deadline = std::time::Duration::from_millis(200);
    let edge = setup.start();
    let client = h2(edge.addr).await;
    let open = async |path: &str| {
        let mut ready = client.clone().ready().await.unwrap();
        ready.send_request(request(path), false).unwrap()
    };
    let (watch, mut watching) = open(WATCH).await;
    for path in [PUT, SNAPSHOT] {
        let (response, _stream) = open(path).await;
        let reply = soon(async { collect(response.await.unwrap()).await.unwrap() }).await;
        assert_eq!(reply.status(), (4, "context deadline exceeded".into()), "{path}");
    }
    watching.send_data(frame(b"still here"), true).unwrap();
    let reply = soon(async { collect(watch.await.unwrap()).await.unwrap() }).await;
    assert_eq!(reply.data, frame(b"still here"));
}

/// HTTP/2 requests other than gRPC are served a few at a time, because their responses are in memory as a whole until
/// they are sent.
#[tokio::test]
async fn unread_http_responses_are_bounded() {
    let ca = crate::certificates::Authority::new();
    let mut setup = Setup {
        schemes: vec!["https"],
        tls: Some(ca.server_tls()),
        ..Setup::default()
    };
    setup.rpc.stall_deadline = std::time::Duration::from_secs(3);
    let edge = setup.start();
    let client = ca.h2(edge.addr).await;
    let mut responses = Vec::new();
    for _ in 0..100 {
        let mut ready = client.clone().ready().await.unwrap();
        let get = http::Request::get("https://edge/large").body(()).unwrap();
        responses.push(ready.send_request(get, true).unwrap().0);
    }
    let started = settled(|| edge.seen.started.load(Ordering::SeqCst)).await;
    assert!((2..=10).contains(&started), "{started} of 100 requests are served");
    // Responses that are not read are aborted, so that the next requests are served.
    until("more to be served", || edge.seen.started.load(Ordering::SeqCst) > 12).await;
    drop(responses);
}
