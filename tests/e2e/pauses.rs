//! After a pause that is longer than the request timeout, a member executes no request that may have waited through it.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_kit::background::wait_for;
use quorate_kit::http::{self, Exchange};
use quorate_kit::raw::{self, Raw, Windows};
use quorate_kit::{Node, wait};
use quorate_types::proto::etcdserverpb::{LeaseKeepAliveRequest, PutRequest};

use crate::support::{PUT, TestNode, metric, start_with};

/// The request timeout of [`start`] is 5.2 seconds.
const LONG: Duration = Duration::from_secs(6);
const LIMIT: Duration = Duration::from_secs(30);
const TIMED_OUT: &str = "etcdserver: request timed out";
const PUT_JSON: &str = r#"{"key":"aw==","value":"b2xk"}"#;

fn start() -> TestNode {
    start_with(|config| config.flag("--heartbeat-interval=20").flag("--election-timeout=100"))
}

/// Sends the rest of a request.
type Begun = Box<dyn FnOnce() -> Sent>;
/// Reads the response, and returns its text.
type Sent = Box<dyn FnOnce() -> String>;

/// How many bytes of a request are sent with the connection.
#[derive(Clone, Copy)]
enum Early {
    Nothing,
    AllButOneByte,
}

impl Early {
    fn split(self, request: impl Into<Bytes>) -> (Bytes, Bytes) {
        let mut rest: Bytes = request.into();
        let at = match self {
            Self::Nothing => 0,
            Self::AllButOneByte => rest.len() - 1,
        };
        (rest.split_to(at), rest)
    }
}

fn grpc(address: SocketAddr, early: Early, path: &'static str, request: &impl Message) -> Begun {
    let (first, rest) = early.split(raw::frame(&request.encode_to_vec()));
    let (mut connection, call) = wait_for(async move {
        let mut connection = Raw::connect(address, Windows::default()).await.unwrap();
        let call = match early {
            Early::Nothing => None,
            Early::AllButOneByte => Some(connection.start(path, first, false).await.unwrap()),
        };
        (connection, call)
    });
    Box::new(move || {
        let (connection, response) = wait_for(async move {
            let response = match call {
                Some((response, mut body)) => body.send_data(rest, true).map(|()| response).unwrap(),
                None => connection.start(path, rest, true).await.unwrap().0,
            };
            (connection, response)
        });
        Box::new(move || {
            let ended = wait_for(raw::finish(response)).unwrap();
            drop(connection);
            ended.grpc_message.unwrap_or_default().replace("%20", " ")
        })
    })
}

fn http1(address: SocketAddr, early: Early, request: String) -> Begun {
    let (first, rest) = early.split(request);
    let mut exchange = Exchange::begin(address, &first);
    Box::new(move || {
        exchange.write(&rest);
        Box::new(move || {
            let head = exchange.head().1.to_lowercase();
            match head.lines().find_map(|line| line.strip_prefix("content-length: ")) {
                Some(length) => String::from_utf8(exchange.read(length.parse().unwrap())).unwrap(),
                None => exchange.line().unwrap(),
            }
        })
    })
}

fn websocket(address: SocketAddr, early: Early, path: &str, message: &str) -> Begun {
    let head = format!(
        "GET {path} HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    // A text frame with a mask of zeros.
    let (first, rest) = early.split([&[0x81, 0x80 | message.len() as u8, 0, 0, 0, 0], message.as_bytes()].concat());
    let mut exchange = Exchange::begin(address, &[head.as_bytes(), &first].concat());
    Box::new(move || {
        exchange.write(&rest);
        Box::new(move || {
            assert_eq!(exchange.head().0, 101);
            let length = match exchange.read(2)[1] {
                126 => u16::from_be_bytes(exchange.read(2).try_into().unwrap()),
                length => length.into(),
            };
            String::from_utf8(exchange.read(length.into())).unwrap()
        })
    })
}

/// Opens a connection for each protocol and begins a request on it: four v3 puts, one v2 write, two renewals of lease
/// 1.
fn begin_requests(address: SocketAddr, early: Early) -> Vec<Begun> {
    let put = PutRequest {
        key: "k".into(),
        value: "old".into(),
        ..PutRequest::default()
    };
    let post = "POST /v3/kv/put HTTP/1.1\r\nHost: h\r\n";
    let length = PUT_JSON.len();
    let sized = format!("{post}Content-Length: {length}\r\n\r\n{PUT_JSON}");
    // This header makes the HTTP library serve the request.
    let unusual = format!("{post}Upgrade: none\r\nContent-Length: {length}\r\n\r\n{PUT_JSON}");
    let v2 = "POST /v2/keys/queue?value=old HTTP/1.1\r\nHost: h\r\n\r\n".to_owned();
    let renew = LeaseKeepAliveRequest { id: 1 };
    vec![
        grpc(address, early, PUT, &put),
        http1(address, early, sized),
        http1(address, early, unusual),
        websocket(address, early, "/v3/kv/put", PUT_JSON),
        http1(address, early, v2),
        grpc(address, early, "/etcdserverpb.Lease/LeaseKeepAlive", &renew),
        websocket(address, early, "/v3/lease/keepalive", r#"{"ID":1}"#),
    ]
}

fn post(node: &Node, path: &str, body: &str) -> serde_json::Value {
    let response = http::request(node.address(), "POST", path, &[], body.as_bytes()).unwrap();
    assert_eq!(response.status, 200, "{}", response.text());
    serde_json::from_slice(&response.body).unwrap()
}

/// The numbers of v3 puts, v2 writes and renewals that the member has executed.
fn executed(node: &Node) -> [usize; 3] {
    let range = post(node, "/v3/kv/range", r#"{"key":"aw=="}"#);
    let queue = http::get(node.address(), "/v2/keys/queue").unwrap().text();
    [
        range["kvs"][0]["version"].as_str().unwrap_or("0").parse().unwrap(),
        queue.matches("old").count(),
        metric(node, "etcd_debugging_lease_renewed_total") as usize,
    ]
}

/// Sends all requests three times: on open connections, begun before the pause, and on connections in the backlog.
fn responses_after_pause(node: &Node, idle: Duration, paused: Duration) -> Vec<String> {
    let mut begun = begin_requests(node.address(), Early::Nothing);
    begun.extend(begin_requests(node.address(), Early::AllButOneByte));
    sleep(idle);
    node.pause();
    begun.extend(begin_requests(node.address(), Early::Nothing));
    let sent: Vec<Sent> = begun.into_iter().map(|send| send()).collect();
    sleep(paused);
    node.resume();
    sent.into_iter().map(|read| read()).collect()
}

#[test]
fn no_request_that_waited_through_a_long_pause_is_executed() {
    let test = start();
    let node = &test.node;
    post(node, "/v3/lease/grant", r#"{"ID":1,"TTL":600}"#);
    let mut watch = Exchange::post(node.address(), "/v3/watch");
    watch.send(r#"{"create_request":{"key":"aw=="}}"#);
    watch.head();
    watch.line().unwrap();
    for _ in 0..2 {
        for response in responses_after_pause(node, Duration::from_millis(300), LONG) {
            assert!(response.contains(TIMED_OUT), "{response}");
        }
        assert_eq!(executed(node), [0; 3]);
    }
    assert_eq!(node.log().matches("the process was paused").count(), 2);
    post(node, "/v3/kv/put", r#"{"key":"aw==","value":"bmV3"}"#);
    assert!(watch.line().unwrap().contains("bmV3"), "a watch outlasts the pauses");
}

#[test]
fn a_long_idle_time_and_a_short_pause_refuse_nothing() {
    let test = start();
    post(&test.node, "/v3/lease/grant", r#"{"ID":1,"TTL":600}"#);
    let responses = responses_after_pause(&test.node, LONG, Duration::from_secs(1));
    assert_eq!(executed(&test.node), [12, 3, 6], "{responses:#?}");
}

#[test]
fn an_idle_connection_is_closed_so_that_its_next_request_does_not_fail() {
    let test = start();
    let mut idle = Exchange::begin(test.node.address(), b"OPTIONS /version HTTP/1.1\r\nHost: h\r\n\r\n");
    idle.head();
    let rpc = test.node.rpc();
    let put = || {
        let rpc = rpc.clone();
        wait_for(async move { crate::support::put_at(&rpc, "k", "v").await })
    };
    put();
    test.node.pause();
    sleep(LONG);
    test.node.resume();
    assert_eq!(idle.line(), None);
    // The gRPC client needs a moment to see that its connection is closed, too.
    sleep(Duration::from_secs(1));
    assert_eq!(put(), 3);
}

/// The member has admitted this request before the pause, and is still hashing its password.
#[test]
fn a_request_that_was_in_progress_is_not_proposed_after_a_long_pause() {
    let test = start_with(|config| {
        let config = config.flag("--heartbeat-interval=20").flag("--election-timeout=100");
        config.flag("--bcrypt-cost=14")
    });
    let mut add = Exchange::post(test.node.address(), "/v3/auth/user/add");
    add.send(r#"{"name":"late","password":"secret"}"#);
    add.finish();
    let started =
        r#"grpc_server_started_total{grpc_method="UserAdd",grpc_service="etcdserverpb.Auth",grpc_type="unary"}"#;
    wait::until("the call to start", LIMIT, || {
        (metric(&test.node, started) > 0.0).then_some(())
    });
    test.node.pause();
    sleep(LONG);
    test.node.resume();
    add.wait_up_to(Duration::from_secs(300));
    assert_eq!(add.head().0, 503);
    assert!(post(&test.node, "/v3/auth/user/list", "{}")["users"].is_null());
}
