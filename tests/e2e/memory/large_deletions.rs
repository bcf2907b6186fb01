//! Watchers get the events of a transaction that has too many of them for the memory.

use std::ops::Range;

use quorate_kit::rpc::LIMIT;
use quorate_kit::{Rpc, requires};
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::watch_create_request::FilterType;
use quorate_types::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::proto::mvccpb::event::EventType;
use quorate_types::proto::mvccpb::{Event, KeyValue};

use super::Limited;
use super::large_responses::{list, txn};
use super::stored_values::{delete_prefix, start};
use crate::support::{COMPACT, TXN, TestNode, WATCH, prefix, put_at};

fn watch(key: &str, start_revision: i64, prev_kv: bool) -> pb::WatchCreateRequest {
    let range = prefix(key);
    pb::WatchCreateRequest {
        key: range.key,
        range_end: range.range_end,
        start_revision,
        prev_kv,
        ..Default::default()
    }
}

/// Creates the watcher. The returned future yields the events of its first response that has any.
async fn first_events(rpc: &Rpc, create: pb::WatchCreateRequest) -> impl Future<Output = Vec<Event>> + use<> {
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let mut stream = rpc.bidi(WATCH, &request).await.unwrap();
    assert!(stream.next::<pb::WatchResponse>(LIMIT).await.unwrap().unwrap().created);
    async move {
        let mut events = Vec::new();
        loop {
            let response: pb::WatchResponse = stream.next(3 * LIMIT).await.unwrap().unwrap();
            assert!(!response.canceled && !response.events.is_empty());
            events.extend(response.events);
            if !response.fragment {
                return events;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_of_a_deletion_of_many_keys_fit_the_limit() {
    const KEYS: usize = 60_000;
    requires!(Procfs);
    let watches = vec![
        (watch("a/", 0, true), 0..KEYS),
        (watch("a/", 0, false), 0..KEYS),
        (watch("a", 0, false), 0..KEYS + 1),
    ];
    let limited = Limited::to_mib(64);
    delete_while_watched(&limited, KEYS, watches).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_watcher_gets_its_part_of_a_large_transaction() {
    const KEYS: usize = 20_000;
    requires!(Procfs);
    let without = |filter: FilterType| pb::WatchCreateRequest {
        filters: vec![filter.into()],
        ..watch("a", 0, true)
    };
    let in_fragments = pb::WatchCreateRequest {
        fragment: true,
        ..watch("a", 0, true)
    };
    let mut watches = vec![
        (in_fragments, 0..KEYS + 1),
        (without(FilterType::Noput), 0..KEYS),
        (without(FilterType::Nodelete), KEYS..KEYS + 1),
    ];
    // With so many ranges, the hub first tries one read of history for all.
    watches.extend((0..9).map(|part| (watch(&format!("a/000{part}"), 0, true), part * 10..part * 10 + 10)));
    let limited = Limited::to_mib(64);
    let (own, revision) = delete_while_watched(&limited, KEYS, watches).await;

    // A watch may begin at the compacted revision, whose previous pairs are gone.
    let rpc = own.node.rpc();
    let physical = false;
    let compaction = pb::CompactionRequest { revision, physical };
    let _: pb::CompactionResponse = rpc.unary(COMPACT, &compaction).await.unwrap();
    let events = first_events(&rpc, watch("a", revision, true)).await.await;
    assert!(events.len() == KEYS + 1 && events.iter().all(|event| event.prev_kv.is_none()));
}

/// One transaction deletes the keys and replaces a further one. Each watch comes with the numbers of the keys whose
/// events it must get. Returns the member and the revision of that transaction.
async fn delete_while_watched(
    limited: &Limited,
    keys: usize,
    watches: Vec<(pb::WatchCreateRequest, Range<usize>)>,
) -> (TestNode, i64) {
    let mut own = start(limited);
    let rpc = own.node.rpc();
    let put = |key: String| Request::RequestPut(pb::PutRequest::new(key, "value", 0));
    for first in (0..keys).step_by(125) {
        let puts = (first..first + 125).map(|number| put(format!("a/{number:05}")));
        let _: pb::TxnResponse = rpc.unary(TXN, &txn(puts)).await.unwrap();
    }
    let revision = put_at(&rpc, "a~", "old").await + 1;
    let pairs = list(&rpc, "a").await;

    let mut watchers = Vec::new();
    for (create, changed) in watches {
        let prev_kv = create.prev_kv;
        let events = first_events(&own.node.rpc(), create).await;
        watchers.push((tokio::spawn(events), changed, prev_kv));
    }
    let change = txn([Request::RequestDeleteRange(delete_prefix("a/")), put("a~".to_owned())]);
    let _: pb::TxnResponse = rpc.unary(TXN, &change).await.unwrap();

    let written = list(&rpc, "a").await.remove(0);
    let event = |prev: &KeyValue, prev_kv: bool| {
        let deleted = KeyValue {
            key: prev.key.clone(),
            mod_revision: revision,
            ..Default::default()
        };
        let (kind, kv) = if prev.key == written.key {
            (EventType::Put, written.clone())
        } else {
            (EventType::Delete, deleted)
        };
        Event {
            r#type: kind.into(),
            kv: Some(kv),
            prev_kv: prev_kv.then(|| prev.clone()),
        }
    };
    for (events, changed, prev_kv) in watchers {
        let expected = pairs[changed.clone()].iter().map(|prev| event(prev, prev_kv));
        assert!(events.await.unwrap().into_iter().eq(expected), "{changed:?}");
    }
    limited.check(&mut own.node);
    (own, revision)
}
