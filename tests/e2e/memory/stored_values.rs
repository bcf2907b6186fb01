//! Short requests of many clients that each load large stored values. The values compress well, so the disk slows
//! nothing down.

use prost::Message;
use quorate_kit::raw::{Raw, Windows, frame};
use quorate_kit::rpc::LIMIT;
use quorate_kit::{Cluster, Rpc, requires};
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_types::proto::etcdserverpb::{self as pb};
use tokio::task::JoinSet;
use tonic::Code;

use super::Limited;
use crate::support::{self, DELETE, PUT, RANGE, TXN, TestNode, WATCH, get, prefix, put_at};

pub(super) fn start(limited: &Limited) -> TestNode {
    support::start_with(|mut config| {
        limited.hold(&mut config);
        config
    })
}

pub(super) fn delete_prefix(key: &str) -> pb::DeleteRangeRequest {
    let range = prefix(key);
    pb::DeleteRangeRequest {
        key: range.key,
        range_end: range.range_end,
        prev_kv: false,
    }
}

/// Watches a prefix with `prev_kv` until the revision `last`. Returns the number of events.
async fn count_events(rpc: Rpc, key: String, first: i64, last: i64) -> usize {
    let range = prefix(&key);
    let create = pb::WatchCreateRequest {
        key: range.key,
        range_end: range.range_end,
        start_revision: first,
        prev_kv: true,
        fragment: true,
        ..Default::default()
    };
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let mut stream = rpc.bidi(WATCH, &request).await.unwrap();
    let mut events = 0;
    loop {
        let response: pb::WatchResponse = stream.next(3 * LIMIT).await.unwrap().unwrap();
        assert!(!response.canceled, "{response:?}");
        events += response.events.len();
        let newest = response.events.last().and_then(|event| event.kv.as_ref());
        if !response.fragment && newest.is_some_and(|pair| pair.mod_revision == last) {
            return events;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine"]
async fn watches_of_one_large_deletion_take_turns() {
    const WATCHES: usize = 18;
    // With more, each response would defer its previous values.
    const KEYS: usize = 35;
    requires!(Procfs);
    let limited = Limited::to_mib(64);
    let mut own = start(&limited);
    let rpc = own.node.rpc();
    let mut written = 0;
    for number in 0..WATCHES * KEYS {
        written = put_at(&rpc, format!("a/{}/{number}", number % WATCHES), vec![1; 100_000]).await;
    }
    let deleted = written + 1;
    let watch = |part| count_events(own.node.rpc(), format!("a/{part}/"), deleted, deleted);
    let watches: JoinSet<_> = (0..WATCHES).map(watch).collect();
    let _: pb::DeleteRangeResponse = rpc.unary(DELETE, &delete_prefix("a/")).await.unwrap();
    assert_eq!(watches.join_all().await, [KEYS; WATCHES]);
    limited.check(&mut own.node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine"]
async fn many_watches_resume_in_a_history_of_large_values() {
    const PUTS: i64 = 60;
    requires!(Procfs);
    let limited = Limited::to_mib(64);
    let mut own = start(&limited);
    let rpc = own.node.rpc();
    let mut last = 0;
    for number in 0..PUTS {
        last = put_at(&rpc, format!("a/{}", number % 5), vec![1; 300_000]).await;
    }
    let mut watches = JoinSet::new();
    for missed in 1..=PUTS {
        let events = count_events(own.node.rpc(), "a/".to_owned(), last + 1 - missed, last);
        watches.spawn(async move { assert_eq!(events.await, missed as usize) });
    }
    watches.join_all().await;
    limited.check(&mut own.node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine"]
async fn requests_that_load_large_values_wait_or_are_refused() {
    const KEYS: usize = 100;
    const VALUE_BYTES: usize = 1_000_000;
    requires!(Procfs);
    let limited = Limited::to_mib(64);
    let mut own = start(&limited);
    let rpc = own.node.rpc();
    let key = |number| format!("a/{number}");
    for number in 0..KEYS {
        put_at(&rpc, key(number), vec![0; VALUE_BYTES]).await;
    }
    let keep = |number| pb::PutRequest {
        ignore_value: true,
        ..pb::PutRequest::new(key(number), "", 0)
    };

    let as_op = |put| pb::RequestOp {
        request: Some(Request::RequestPut(put)),
    };
    let keep_all = pb::TxnRequest {
        success: (0..KEYS).map(keep).map(as_op).collect(),
        ..Default::default()
    };
    let delete_all = pb::DeleteRangeRequest {
        prev_kv: true,
        ..delete_prefix("a/")
    };
    for refusal in [
        rpc.unary::<pb::TxnResponse>(TXN, &keep_all).await.unwrap_err(),
        rpc.unary::<pb::TxnResponse>(DELETE, &delete_all).await.unwrap_err(),
    ] {
        assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    }

    let clients = Vec::from_iter((0..KEYS).map(|number| (number, own.node.rpc())));
    let mut gets = JoinSet::new();
    for (number, rpc) in clients.clone() {
        gets.spawn(async move { get(&rpc, key(number)).await.unwrap().kvs[0].value.len() });
    }
    assert_eq!(gets.join_all().await, [VALUE_BYTES; KEYS]);

    let replace = |number| pb::PutRequest {
        prev_kv: true,
        ..pb::PutRequest::new(key(number), "short", 0)
    };
    for request in [&keep as &dyn Fn(usize) -> pb::PutRequest, &replace] {
        let mut puts = JoinSet::new();
        for (number, rpc) in clients.clone() {
            let request = request(number);
            puts.spawn(async move { drop(rpc.unary::<pb::PutResponse>(PUT, &request).await.unwrap()) });
        }
        puts.join_all().await;
    }
    limited.check(&mut own.node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_do_not_read_a_large_value_fail_no_other_get() {
    let own = support::start_with(|config| config.flag("--memory-limit=67108864"));
    let rpc = own.node.rpc();
    put_at(&rpc, "large", vec![0; 1_000_000]).await;
    let mut stalled = Vec::new();
    for _ in 0..12 {
        let windows = Windows {
            stream: 20_000,
            connection: 65_535,
        };
        let mut raw = Raw::connect(own.node.address(), windows).await.unwrap();
        let request = frame(&pb::RangeRequest::single("large").encode_to_vec());
        let (response, stream) = raw.start(RANGE, request, true).await.unwrap();
        stalled.push((raw, stream, response.await.unwrap()));
    }
    assert_eq!(get(&rpc, "large").await.unwrap().kvs.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_refuses_to_keep_more_values_than_a_smaller_peer_can_load() {
    let mut cluster = Cluster::of(&support::binary()).members(2).prepare();
    for (member, limit) in ["1Gi", "64Mi"].into_iter().enumerate() {
        cluster[member].config.extra.push(format!("--memory-limit={limit}"));
    }
    cluster.start_all();
    let rpc = cluster[0].rpc();
    let keep = |number| pb::RequestOp {
        request: Some(Request::RequestPut(pb::PutRequest {
            ignore_value: true,
            ..pb::PutRequest::new(format!("a/{number}"), "", 0)
        })),
    };
    let keep_first = |keys| pb::TxnRequest {
        success: (0..keys).map(keep).collect(),
        ..Default::default()
    };
    for number in 0..17 {
        put_at(&rpc, format!("a/{number}"), vec![0; 1_000_000]).await;
    }
    let refusal = rpc.unary::<pb::TxnResponse>(TXN, &keep_first(17)).await.unwrap_err();
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    rpc.unary::<pb::TxnResponse>(TXN, &keep_first(16)).await.unwrap();
}

/// Each of these watchers stalls on other events, so they share no memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine"]
async fn stalled_gateway_watchers_of_large_values_are_ended() {
    use std::io::Write;

    requires!(Procfs);
    let limited = Limited::to_mib(64);
    let mut own = start(&limited);
    let rpc = own.node.rpc();
    let mut stalled = Vec::new();
    for number in 0..80 {
        let revision = put_at(&rpc, format!("k{}", number % 20), support::noise(1_000_000)).await;
        let watch = format!(
            r#"{{"create_request":{{"key":"aw==","range_end":"bA==","prev_kv":true,"start_revision":{}}}}}"#,
            (revision - number % 7).max(2)
        );
        let mut client = std::net::TcpStream::connect(own.node.address()).unwrap();
        let head = format!(
            "POST /v3/watch HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {}",
            watch.len()
        );
        write!(client, "{head}\r\n\r\n{watch}").unwrap();
        stalled.push(client);
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
    limited.check(&mut own.node);
}
