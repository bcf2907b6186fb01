//! Watchers in hard cases: compaction removes their history, they read too slowly, or they start at a future revision.

use std::time::Duration;

use quorate_kit::Rpc;
use quorate_kit::rpc::Bidi;
use quorate_types::proto::etcdserverpb::request_op::Request as Op;
use quorate_types::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_types::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, RequestOp, TxnRequest,
    TxnResponse, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use quorate_types::proto::mvccpb::event::EventType;

use crate::support::{COMPACT, TXN, WATCH, assert_serves, experimental, put_at, start, start_with};

const LIMIT: Duration = Duration::from_secs(10);

fn create(key: &str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        key: key.as_bytes().to_vec().into(),
        start_revision,
        ..WatchCreateRequest::default()
    }
}

fn request(create: WatchCreateRequest) -> WatchRequest {
    WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }
}

async fn next(stream: &mut Bidi) -> WatchResponse {
    stream.next(LIMIT).await.unwrap().expect("the stream goes on")
}

async fn compact(rpc: &Rpc, revision: i64) {
    let _: CompactionResponse = rpc
        .unary(
            COMPACT,
            &CompactionRequest {
                revision,
                physical: true,
            },
        )
        .await
        .unwrap();
}

async fn delete(rpc: &Rpc, key: &str) -> i64 {
    let request = DeleteRangeRequest {
        key: key.as_bytes().to_vec().into(),
        ..DeleteRangeRequest::default()
    };
    let gone: DeleteRangeResponse = rpc.unary("/etcdserverpb.KV/DeleteRange", &request).await.unwrap();
    gone.header.unwrap().revision
}

/// Clients such as the crate `etcd-client` write as soon as they have the headers of their watch call.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn headers_wait_for_the_first_response() {
    let own = start();
    let rpc = own.node.rpc();
    let without_response = WatchRequest { request_union: None };
    let headers = tokio::time::timeout(Duration::from_millis(500), rpc.bidi(WATCH, &without_response));
    assert!(headers.await.is_err(), "the headers came before any watcher existed");

    for round in 0..200 {
        let mut stream = rpc.bidi(WATCH, &request(create("key", 0))).await.unwrap();
        let revision = put_at(&rpc, "key", "value").await;
        let created = next(&mut stream).await;
        assert!(created.created);
        assert_eq!(created.header.unwrap().revision, revision - 1, "round {round}");
    }
}

/// A watcher that did not read for a while gets all events later. If compaction has removed some, its watch is
/// cancelled with the compact revision (etcd#17529).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starved_watch_loses_nothing_silently() {
    let own = start();
    let rpc = own.node.rpc();
    // The watch has its own connection, so that its flow-control window fills up.
    let mut stream = own.node.rpc().bidi(WATCH, &request(create("a", 0))).await.unwrap();
    assert!(next(&mut stream).await.created);
    let first = put_at(&rpc, "a", "first").await;
    let mut last = first;
    for _ in 0..300 {
        last = put_at(&rpc, "a", vec![b'x'; 64 << 10]).await;
    }
    compact(&rpc, last - 10).await;
    let last = put_at(&rpc, "a", "last").await;

    let mut expected = first;
    loop {
        let response = next(&mut stream).await;
        if response.canceled {
            assert!(
                response.compact_revision > expected,
                "cancelled at {expected} by {response:?}"
            );
            return;
        }
        for event in response.events {
            let revision = event.kv.unwrap().mod_revision;
            assert_eq!(revision, expected, "an event is missing without a cancellation");
            expected += 1;
        }
        if expected > last {
            return;
        }
    }
}

/// A watch that starts at the compaction revision gets the put at this revision and the delete after it (etcd#18089).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_on_delete_keeps_the_event() {
    let own = start();
    let rpc = own.node.rpc();
    put_at(&rpc, "a", "1").await;
    let put = put_at(&rpc, "a", "2").await;
    let deleted = delete(&rpc, "a").await;
    let after = put_at(&rpc, "b", "1").await;
    compact(&rpc, put).await;
    let mut stream = rpc.bidi(WATCH, &request(create("a", put))).await.unwrap();
    assert!(next(&mut stream).await.created);
    let mut seen = Vec::new();
    while seen.len() < 2 {
        seen.extend(
            next(&mut stream)
                .await
                .events
                .into_iter()
                .map(|e| (e.r#type(), e.kv.unwrap().mod_revision)),
        );
    }
    assert_eq!(seen, [(EventType::Put, put), (EventType::Delete, deleted)]);
    assert!(after > deleted);
}

/// A watch that starts at the compaction revision gets the delete at exactly this revision (etcd#19179).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_at_compaction_revision_sees_delete() {
    let own = start();
    let rpc = own.node.rpc();
    put_at(&rpc, "a", "1").await;
    let deleted = delete(&rpc, "a").await;
    let again = put_at(&rpc, "a", "2").await;
    compact(&rpc, deleted).await;
    let mut stream = rpc.bidi(WATCH, &request(create("a", deleted))).await.unwrap();
    assert!(next(&mut stream).await.created);
    let mut seen = Vec::new();
    while !seen.contains(&(EventType::Put, again)) {
        seen.extend(
            next(&mut stream)
                .await
                .events
                .into_iter()
                .map(|e| (e.r#type(), e.kv.unwrap().mod_revision)),
        );
    }
    assert_eq!(seen, [(EventType::Delete, deleted), (EventType::Put, again)]);
}

/// A watcher with a future start revision gets no progress notification, neither periodically nor on request
/// (etcd#20221).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn future_watch_gets_no_notice() {
    let own = start_with(|config| {
        let flag = experimental(&config.binary, "watch-progress-notify-interval=100ms");
        config.flag(&flag)
    });
    let rpc = own.node.rpc();
    let now = put_at(&rpc, "clock", "1").await;
    let mut future = create("a", now + 100);
    future.progress_notify = true;
    let mut stream = rpc.bidi(WATCH, &request(future)).await.unwrap();
    assert!(next(&mut stream).await.created);
    // A normal watcher on another stream shows that the server sends notifications.
    let mut present = create("a", 0);
    present.progress_notify = true;
    let mut clock = rpc.bidi(WATCH, &request(present)).await.unwrap();
    assert!(next(&mut clock).await.created);
    for _ in 0..4 {
        let notice = next(&mut clock).await;
        assert!(
            notice.events.is_empty() && notice.header.unwrap().revision == now,
            "not a notice"
        );
    }
    let query = WatchRequest {
        request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})),
    };
    assert!(stream.send(&query).await);
    for _ in 0..4 {
        next(&mut clock).await;
    }
    let received = stream.next::<WatchResponse>(Duration::from_millis(100)).await;
    assert!(
        received.as_ref().is_err_and(quorate_kit::rpc::is_timeout),
        "a watcher of a future revision got {received:?}"
    );
}

/// A transaction can write a key twice if it deletes a range with an open end, because the check for duplicate keys
/// ignores such ranges. After a compaction at its revision, the key has the value that the transaction wrote last.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_at_a_key_written_twice_keeps_the_last() {
    let mut own = start();
    let rpc = own.node.rpc();
    put_at(&rpc, "a", "1").await;
    let open_end = DeleteRangeRequest {
        key: "a".into(),
        range_end: b"\0".to_vec().into(),
        prev_kv: false,
    };
    let again = PutRequest {
        key: "a".into(),
        value: "2".into(),
        ..PutRequest::default()
    };
    let success = vec![
        RequestOp {
            request: Some(Op::RequestDeleteRange(open_end)),
        },
        RequestOp {
            request: Some(Op::RequestPut(again)),
        },
    ];
    let txn = TxnRequest {
        success,
        ..TxnRequest::default()
    };
    let twice: TxnResponse = rpc.unary(TXN, &txn).await.unwrap();
    let twice = twice.header.unwrap().revision;
    compact(&rpc, twice).await;

    let mut live = create("a", 0);
    live.prev_kv = true;
    let mut stream = rpc.bidi(WATCH, &request(live)).await.unwrap();
    assert!(next(&mut stream).await.created);
    put_at(&rpc, "a", "3").await;
    let event = next(&mut stream).await.events.remove(0);
    let before = event.prev_kv.expect("the pair before is not compacted");
    assert_eq!(
        (before.value.as_ref(), before.version, before.mod_revision),
        (b"2".as_slice(), 1, twice)
    );
    own.node.kill();
    own.node.restart();
    assert_serves(&mut own.node).await;
}

/// The deletion has no previous pair, and no compaction has taken one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_lives_within_one_transaction_cancels_no_watcher() {
    let own = start();
    let rpc = own.node.rpc();
    let watch = async |start_revision| {
        let mut with_prevs = create("a", start_revision);
        with_prevs.prev_kv = true;
        let mut stream = rpc.bidi(WATCH, &request(with_prevs)).await.unwrap();
        assert!(next(&mut stream).await.created);
        stream
    };
    let live = watch(0).await;
    let from_key = DeleteRangeRequest {
        key: "a".into(),
        range_end: "\0".into(),
        ..DeleteRangeRequest::default()
    };
    let ops = [
        Op::RequestPut(PutRequest::new("a", "1", 0)),
        Op::RequestDeleteRange(from_key),
    ];
    let txn = TxnRequest {
        success: ops.map(|op| RequestOp { request: Some(op) }).into(),
        ..TxnRequest::default()
    };
    let _: TxnResponse = rpc.unary(TXN, &txn).await.unwrap();
    for mut stream in [live, watch(1).await] {
        assert_eq!(next(&mut stream).await.events.len(), 2);
    }
}

/// A watcher with a future start revision gets no event from before that revision (etcd#20221).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn future_watch_gets_no_old_event() {
    let own = start();
    let rpc = own.node.rpc();
    let now = put_at(&rpc, "a", "0").await;
    let mut stream = rpc.bidi(WATCH, &request(create("a", now + 5))).await.unwrap();
    assert!(next(&mut stream).await.created);
    for n in 1..=8 {
        put_at(&rpc, "a", n.to_string()).await;
    }
    let mut seen = Vec::new();
    while seen.len() < 4 {
        seen.extend(
            next(&mut stream)
                .await
                .events
                .into_iter()
                .map(|event| event.kv.unwrap().mod_revision),
        );
    }
    assert_eq!(seen, [now + 5, now + 6, now + 7, now + 8]);
}

/// jetcd closes each watch in this way, and never ends its stream.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_half_closed_stream_ends_with_its_last_watcher() {
    let test = start();
    let rpc = test.node.rpc();
    let mut open = rpc.bidi(WATCH, &request(create("a", 0))).await.unwrap();
    next(&mut open).await;
    open.finish();

    let mut closed = rpc.bidi(WATCH, &request(create("a", 0))).await.unwrap();
    let watch_id = next(&mut closed).await.watch_id;
    let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id });
    closed
        .send(&WatchRequest {
            request_union: Some(cancel),
        })
        .await;
    closed.finish();
    assert!(next(&mut closed).await.canceled);
    assert_eq!(closed.next::<WatchResponse>(LIMIT).await.unwrap(), None);

    put_at(&rpc, "a", "1").await;
    assert_eq!(next(&mut open).await.events.len(), 1);
}
