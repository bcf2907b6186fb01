//! Responses that exceed the memory together, or even alone, are read from the store while their clients take them.

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use quorate_kit::http::{self, Exchange};
use quorate_kit::raw::{Raw, Windows, frame};
use quorate_kit::rpc::LIMIT;
use quorate_kit::{Rpc, requires};
use quorate_types::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::response_op::Response;
use quorate_types::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::proto::mvccpb::KeyValue;
use serde_json::Value;
use tokio::task::JoinSet;
use tonic::Code;

use super::Limited;
use super::stored_values::{delete_prefix, start};
use crate::support::{COMPACT, DELETE, PUT, RANGE, TXN, WATCH, get, prefix, put_at};

pub(super) fn txn(ops: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let op = |request| pb::RequestOp { request: Some(request) };
    pb::TxnRequest {
        success: ops.into_iter().map(op).collect(),
        ..Default::default()
    }
}

fn responses(txn: pb::TxnResponse) -> Vec<Response> {
    txn.responses.into_iter().filter_map(|op| op.response).collect()
}

fn replace(key: &str) -> pb::PutRequest {
    pb::PutRequest {
        prev_kv: true,
        ..pb::PutRequest::new(key.to_owned(), "new", 0)
    }
}

pub(super) async fn list(rpc: &Rpc, key: &str) -> Vec<KeyValue> {
    rpc.unary::<pb::RangeResponse>(RANGE, &prefix(key)).await.unwrap().kvs
}

/// Returns the pairs below the prefix.
async fn fill(rpc: &Rpc, key: &str, keys: u8, value_bytes: usize) -> Vec<KeyValue> {
    for number in 0..keys {
        put_at(rpc, format!("{key}{number:02}"), vec![number; value_bytes]).await;
    }
    list(rpc, key).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_operation_of_a_large_transaction_shows_its_own_moment() {
    requires!(Procfs);
    let own = start(&Limited::to_mib(64));
    let rpc = own.node.rpc();
    let a = fill(&rpc, "a/", 3, 300_000).await;
    let b = fill(&rpc, "b/", 3, 20_000).await;
    let newest_two = pb::RangeRequest {
        limit: 2,
        sort_target: SortTarget::Mod as i32,
        sort_order: SortOrder::Descend as i32,
        ..prefix("a/")
    };
    let delete = pb::DeleteRangeRequest {
        prev_kv: true,
        ..delete_prefix("b/")
    };
    let request = txn([
        Request::RequestRange(prefix("a/")),
        Request::RequestPut(replace("a/00")),
        Request::RequestTxn(txn([
            Request::RequestRange(newest_two),
            Request::RequestDeleteRange(delete),
        ])),
        Request::RequestPut(replace("a/01")),
        Request::RequestRange(prefix("b/")),
    ]);
    let response: pb::TxnResponse = rpc.unary(TXN, &request).await.unwrap();
    let after = list(&rpc, "a/").await;
    assert!(response.succeeded && response.header.unwrap().revision == after[0].mod_revision);
    let [
        Response::ResponseRange(before),
        Response::ResponsePut(first),
        Response::ResponseTxn(nested),
        Response::ResponsePut(second),
        Response::ResponseRange(emptied),
    ] = &responses(response)[..]
    else {
        panic!("other operations");
    };
    let [Response::ResponseRange(sorted), Response::ResponseDeleteRange(deleted)] = &responses(nested.clone())[..]
    else {
        panic!("other nested operations");
    };
    assert!(before.kvs == a && before.count == 3);
    assert!(first.prev_kv.as_ref() == Some(&a[0]) && second.prev_kv.as_ref() == Some(&a[1]));
    assert!(sorted.kvs == [after[0].clone(), a[2].clone()] && sorted.more && sorted.count == 3);
    assert!(deleted.prev_kvs == b && deleted.deleted == 3);
    assert!(emptied.kvs.is_empty());
    let replaced: pb::PutResponse = rpc.unary(PUT, &replace("a/02")).await.unwrap();
    assert!(replaced.prev_kv.as_ref() == Some(&a[2]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_return_large_ranges_fit_the_limit() {
    requires!(Procfs);
    let limited = Limited::to_mib(64);
    let mut own = start(&limited);
    let rpc = own.node.rpc();
    let pairs = fill(&rpc, "a/", 24, 500_000).await;
    let write_and = |range| txn([Request::RequestPut(replace("written")), Request::RequestRange(range)]);

    let by_value = pb::RangeRequest {
        sort_target: SortTarget::Value as i32,
        ..prefix("a/")
    };
    let refusal = rpc.unary::<pb::TxnResponse>(TXN, &write_and(by_value)).await;
    assert_eq!(refusal.map(drop).unwrap_err().code(), Code::ResourceExhausted);
    assert_eq!(get(&rpc, "written").await.unwrap().count, 0);

    let mut clients = JoinSet::new();
    for _ in 0..8 {
        let (rpc, request) = (own.node.rpc(), write_and(prefix("a/")));
        clients.spawn(async move { responses(rpc.unary(TXN, &request).await.unwrap()) });
    }
    for response in clients.join_all().await {
        assert!(matches!(&response[1], Response::ResponseRange(range) if range.kvs == pairs));
    }

    fill(&rpc, "a/more/", 12, 500_000).await;
    let delete = br#"{"key":"YS8=","range_end":"YTA=","prev_kv":true}"#;
    let deleted = http::request(own.node.address(), "POST", "/v3/kv/deleterange", &[], delete).unwrap();
    assert_eq!(deleted.status, 200);
    let deleted: Value = serde_json::from_str(&deleted.text()).unwrap();
    assert_eq!(deleted["prev_kvs"].as_array().unwrap().len(), 36);
    limited.check(&mut own.node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_pause_within_a_large_value_lose_its_memory_and_still_get_it() {
    requires!(Procfs);
    let limited = Limited::to_mib(64);
    let mut own = start(&limited);
    let rpc = own.node.rpc();
    let value = Vec::from_iter((0..1_400_000).map(|at: u32| (at / 1000) as u8));
    put_at(&rpc, "large", value.clone()).await;
    let mut paused = Vec::new();
    for _ in 0..60 {
        let windows = Windows {
            stream: 60_000,
            connection: 65_535,
        };
        let mut raw = Raw::connect(own.node.address(), windows).await.unwrap();
        let request = frame(&pb::RangeRequest::single("large").encode_to_vec());
        let (response, stream) = raw.start(RANGE, request, true).await.unwrap();
        let mut body = response.await.unwrap().into_body();
        // The first frame has only the response's header.
        let mut received = Vec::new();
        while received.len() < 1000 {
            received.extend_from_slice(&body.data().await.unwrap().unwrap());
        }
        paused.push((raw, stream, body, received));
    }
    assert!(get(&rpc, "large").await.unwrap().kvs[0].value == value);
    limited.check(&mut own.node);
    let (_, _, body, received) = &mut paused[0];
    body.flow_control().release_capacity(received.len()).unwrap();
    while let Some(data) = body.data().await.transpose().unwrap() {
        body.flow_control().release_capacity(data.len()).unwrap();
        received.extend_from_slice(&data);
    }
    assert!(pb::RangeResponse::decode(&received[5..]).unwrap().kvs[0].value == value);
}

/// The previous pairs of the transaction at `revision` and of the next one, and the number of their messages.
async fn watch_prevs(rpc: Rpc, revision: i64, fragment: bool) -> (Vec<KeyValue>, usize) {
    let range = prefix("a/");
    let create = pb::WatchCreateRequest {
        key: range.key,
        range_end: range.range_end,
        start_revision: revision,
        prev_kv: true,
        fragment,
        ..Default::default()
    };
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let mut stream = rpc.bidi(WATCH, &request).await.unwrap();
    let mut prevs = Vec::new();
    let mut messages = 0;
    loop {
        let response: pb::WatchResponse = stream.next(3 * LIMIT).await.unwrap().unwrap();
        assert!(!response.canceled);
        messages += usize::from(!response.events.is_empty());
        prevs.extend(response.events.iter().filter_map(|event| event.prev_kv.clone()));
        if !response.events.is_empty() && response.header.unwrap().revision > revision {
            return (prevs, messages);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_gets_the_previous_values_of_a_transaction_of_any_size() {
    requires!(Procfs);
    let limited = Limited::to_mib(64);
    let mut own = start(&limited);
    let rpc = own.node.rpc();
    fill(&rpc, "a/large/", 18, 1_000_000).await;
    fill(&rpc, "a/small/", 20, 5000).await;
    let pairs = list(&rpc, "a/").await;
    let revision = pairs.last().unwrap().mod_revision + 1;
    let mut gateway = Exchange::post(own.node.address(), "/v3/watch");
    gateway.send(r#"{"create_request":{"key":"YS8=","range_end":"YTA=","prev_kv":true}}"#);
    assert_eq!(gateway.head().0, 200);
    assert!(gateway.line().unwrap().contains("created"));
    let _: pb::DeleteRangeResponse = rpc.unary(DELETE, &delete_prefix("a/")).await.unwrap();
    put_at(&rpc, "a/next", "").await;

    let [whole, fragments] =
        [false, true].map(|fragment| tokio::spawn(watch_prevs(own.node.rpc(), revision, fragment)));
    let (prevs, messages) = whole.await.unwrap();
    assert!(prevs == pairs && messages == 2);
    let (prevs, messages) = fragments.await.unwrap();
    assert!(prevs == pairs && messages == 11, "{messages} messages");
    let line: Value = serde_json::from_str(&gateway.line().unwrap()).unwrap();
    let value = |event: &Value| {
        BASE64_STANDARD
            .decode(event["prev_kv"]["value"].as_str().unwrap())
            .unwrap()
    };
    let values = line["result"]["events"].as_array().unwrap().iter().map(value);
    assert!(values.eq(pairs.iter().map(|pair| pair.value.to_vec())));
    limited.check(&mut own.node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_is_cancelled_if_a_large_transaction_has_lost_its_previous_values() {
    requires!(Procfs);
    let own = start(&Limited::to_mib(64));
    let rpc = own.node.rpc();
    let ranges = ["a/1/", "a/2/", "a/3/", "a/4/"];
    for range in ranges {
        fill(&rpc, range, 9, 1_000_000).await;
    }
    let mut gateway = Exchange::post(own.node.address(), "/v3/watch");
    gateway.send(r#"{"create_request":{"key":"YS8=","range_end":"YTA=","prev_kv":true}}"#);
    assert_eq!(gateway.head().0, 200);
    assert!(gateway.line().unwrap().contains("created"));

    // The client does not read yet, and the gateway takes at most two responses in advance.
    let mut revision = 0;
    for range in ranges {
        let deleted: pb::DeleteRangeResponse = rpc.unary(DELETE, &delete_prefix(range)).await.unwrap();
        revision = deleted.header.unwrap().revision;
    }
    let physical = false;
    let compaction = pb::CompactionRequest { revision, physical };
    let _: pb::CompactionResponse = rpc.unary(COMPACT, &compaction).await.unwrap();

    let end = loop {
        let line: Value = serde_json::from_str(&gateway.line().unwrap()).unwrap();
        let Some(events) = line["result"]["events"].as_array() else {
            break line;
        };
        assert!(events.iter().all(|event| event["prev_kv"].is_object()));
    };
    assert_eq!(end["result"]["canceled"], true, "{end}");
}
