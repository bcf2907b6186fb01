//! Crowds of clients that stop reading large values at the same moment.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use quorate_kit::http::Exchange;
use quorate_kit::raw::{Raw, Windows, frame};
use quorate_kit::requires;
use quorate_types::proto::etcdserverpb::RangeRequest;

use super::Limited;
use super::stored_values::start;
use crate::support::{RANGE, noise, put_at};

const VALUE_BYTES: usize = 1_000_000;

/// A member that survives shows no event to wait for. This is enough for one without a bound to reach its limit.
const STALL: Duration = Duration::from_secs(4);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_survives_a_crowd_of_stalled_gets() {
    requires!(Procfs);
    let limited = Limited::to_mib(64);
    let mut own = start(&limited);
    // Short enough to be cached, so that the member serves the crowd quickly.
    put_at(&own.node.rpc(), "large", vec![1; VALUE_BYTES / 8]).await;
    let windows = Windows {
        stream: 20_000,
        connection: 65_535,
    };
    let mut clients = Vec::new();
    for _ in 0..200 {
        clients.push(Raw::connect(own.node.address(), windows).await.unwrap());
    }
    let request = frame(&RangeRequest::single("large").encode_to_vec());
    let mut calls = Vec::new();
    for client in &mut clients {
        for _ in 0..3 {
            // The member may have closed the connection.
            calls.push(client.start(RANGE, request.clone(), true).await);
        }
    }
    tokio::time::sleep(STALL).await;
    limited.check(&mut own.node);
}

/// The first watchers take the memory for lines. The others wait for it, each with an event of its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_survives_a_crowd_of_stalled_gateway_watchers() {
    const KEYS: usize = 60;
    requires!(Procfs);
    let limited = Limited::to_mib(64);
    let mut own = start(&limited);
    let rpc = own.node.rpc();
    let key = |number| format!("k{number}");
    for number in 0..KEYS {
        put_at(&rpc, key(number), vec![1; VALUE_BYTES]).await;
    }
    let stall = |key: &str, end: &str| {
        let [key, end] = [key, end].map(|text| BASE64_STANDARD.encode(text));
        let mut client = Exchange::post(own.node.address(), "/v3/watch");
        client.send(&format!(
            r#"{{"create_request":{{"key":"{key}","range_end":"{end}","start_revision":2}}}}"#
        ));
        client
    };
    let _first = [(); 5].map(|()| stall("k", "l"));
    tokio::time::sleep(Duration::from_millis(500)).await;
    let _others = Vec::from_iter((0..KEYS).map(|number| stall(&key(number), "")));
    tokio::time::sleep(STALL).await;
    limited.check(&mut own.node);
}

/// Each kind has memory of its own, and the process must hold all of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_survives_a_crowd_of_stalled_gateway_clients_of_several_kinds() {
    const KEYS: usize = 12;
    requires!(Procfs);
    let limited = Limited::to_mib(64);
    let mut own = start(&limited);
    let rpc = own.node.rpc();
    for number in 0..KEYS {
        put_at(&rpc, format!("k{number}"), noise(VALUE_BYTES)).await;
    }
    let stall = |number: usize| {
        let key = BASE64_STANDARD.encode(format!("k{}", number % KEYS));
        let all = r#""key":"aw==","range_end":"bA==""#;
        let (path, request) = match number % 4 {
            0 | 1 => ("/v3/kv/range", format!("{{{all}}}")),
            2 => (
                "/v3/watch",
                format!(r#"{{"create_request":{{{all},"start_revision":1,"prev_kv":true}}}}"#),
            ),
            _ if number < 80 => (
                "/v3/kv/put",
                format!(r#"{{"key":"{key}","ignore_value":true,"prev_kv":true}}"#),
            ),
            _ => ("/v3/maintenance/snapshot", "{}".to_owned()),
        };
        let mut client = Exchange::post(own.node.address(), path);
        client.send(&request);
        client
    };
    let _clients = Vec::from_iter((0..300).map(stall));
    tokio::time::sleep(STALL).await;
    limited.check(&mut own.node);
}
