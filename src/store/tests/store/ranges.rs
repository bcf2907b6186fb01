//! Sorted and large ranges, and large deletes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use prost::Message;
use quorate_store::command::{Command, Reply};
use quorate_store::{Error, Options};
use quorate_types::Error as ApiError;
use quorate_types::proto::etcdserverpb::{self as pb};

use crate::kit::node::{Node, compact, delete_request, everything, options, put};

/// In etcd an unknown sort target caused a panic (etcd#13555).
#[test]
fn unknown_sort_target_is_an_error() {
    let node = Node::new();
    for (sort_order, sort_target) in [(0, 5), (3, 0), (-1, -1)] {
        let request = pb::RangeRequest {
            sort_order,
            sort_target,
            ..everything(0)
        };
        let response = node.store.range(&request).map(drop);
        assert!(matches!(response, Err(Error::Refused(ApiError::InvalidSortOption))));
    }
}

/// Large responses are read from the index and not copied. They show one revision while the store changes.
#[test]
fn large_ranges_stand_still_while_the_store_moves() {
    const KEYS: i64 = 5000;
    let mut node = Node::with(Options {
        background_compaction: true,
        value_cache_bytes: 1 << 20,
        ..options()
    });
    let key = |n: i64| format!("key{n:06}");
    // Revision r wrote key (r − 2) mod KEYS, with the value r.
    let batch = move |from: i64| -> Vec<Command> {
        (from..from + 500)
            .map(|r| put(&key((r - 2) % KEYS), &r.to_string()))
            .collect()
    };
    let mut next = 2;
    for _ in 0..20 {
        node.apply(batch(next));
        next += 500;
    }
    let stop = AtomicBool::new(false);
    let store = node.store.clone();
    std::thread::scope(|scope| {
        let reader = |chunk: usize| {
            let store = &store;
            let stop = &stop;
            move || {
                let mut rounds = 0;
                while !stop.load(Ordering::Relaxed) || rounds < 3 {
                    let mut response = store.range(&everything(0)).unwrap();
                    let at = response.revision.0;
                    assert!(response.memory() < 64 << 10, "{} bytes held", response.memory());
                    assert_eq!((response.count, response.pairs_left()), (KEYS, KEYS as usize));
                    let len = response.encoded_len();
                    let mut whole = Vec::new();
                    while let Some(piece) = response.next_chunk(chunk).unwrap() {
                        assert!(piece.len() <= chunk.max(64));
                        whole.extend_from_slice(&piece);
                    }
                    assert_eq!(whole.len(), len);
                    let kvs = pb::RangeResponse::decode(&whole[..]).unwrap().kvs;
                    for (n, kv) in (0..KEYS).zip(kvs) {
                        let written = at - (at - 2 - n).rem_euclid(KEYS);
                        assert_eq!((&kv.key[..], kv.mod_revision), (key(n).as_bytes(), written), "at {at}");
                        assert_eq!(kv.value, written.to_string());
                    }
                    rounds += 1;
                }
            }
        };
        scope.spawn(reader(1 << 20));
        scope.spawn(reader(5000));
        for round in 0..60 {
            node.apply(batch(next));
            next += 500;
            if round % 3 == 0 {
                node.one(compact(next - 1 - 700)).unwrap();
            }
        }
        stop.store(true, Ordering::Relaxed);
    });
    // Everything below the last compaction is removed once no read needs it.
    let (done, waits) = mpsc::channel();
    store.on_compacted(store.compacted(), move |result| done.send(result).unwrap());
    waits.recv_timeout(Duration::from_secs(30)).unwrap().unwrap();
    let hash = store.hash_kv(0).unwrap();
    drop(store);
    let node = node.crash();
    assert_eq!(node.store.hash_kv(0).unwrap().compacted, hash.compacted);
}

/// A sort with a limit holds about that many keys. One without a limit is refused when it exceeds the budget.
#[test]
fn range_memory_stays_in_budget() {
    let mut node = Node::with(Options {
        range_bytes_max: 256 << 10,
        ..options()
    });
    for batch in 0..20 {
        node.apply((0..1000).map(|n| put(&format!("{batch:02}{n:04}"), "value")).collect());
    }
    let sorted = |limit, sort_target| pb::RangeRequest {
        limit,
        sort_order: 2,
        sort_target,
        ..everything(0)
    };
    for target in 0..5 {
        let response = node.store.range(&sorted(1, target)).unwrap();
        assert!(
            response.memory() < 8 << 10,
            "{} bytes held for one key",
            response.memory()
        );
        assert!(response.more && response.count == 20_000);
        let kvs = response.into_kvs().unwrap();
        assert_eq!(kvs.len(), 1);
        let last = node.store.range(&sorted(0, target)).map(drop);
        assert!(matches!(last, Err(Error::Memory { .. })));
    }
    let newest = node.store.range(&sorted(1, 3)).unwrap().into_kvs().unwrap();
    assert_eq!(newest[0].mod_revision, 20_001);
    let filtered = pb::RangeRequest {
        min_mod_revision: i64::MAX,
        ..everything(0)
    };
    let response = node.store.range(&filtered).unwrap();
    assert!(response.memory() < 8 << 10 && response.encoded_len() == 0 && response.count == 20_000);
}

/// Deleting a huge prefix is one revision. Its cost depends on how many keys it deletes.
#[test]
fn a_huge_delete_is_one_revision() {
    let mut node = Node::new();
    for batch in 0..20 {
        node.apply((0..1000).map(|n| put(&format!("{batch:02}{n:04}"), "value")).collect());
    }
    let reply = node.one(Command::DeleteRange(pb::DeleteRangeRequest {
        prev_kv: true,
        ..delete_request("\0", "\0")
    }));
    let Ok(Reply::DeleteRange(reply)) = reply else {
        panic!("{reply:?}")
    };
    assert_eq!((reply.deleted, reply.prev_kvs.len()), (20_000, 20_000));
    assert!(reply.prev_kvs.is_sorted_by_key(|kv| kv.key.clone()));
    assert!(reply.prev_kvs.iter().all(|kv| kv.value == "value"));
    assert_eq!((node.store.revision().0, node.store.live_keys()), (20_002, 0));
    node.one(compact(20_002)).unwrap();
    node.compact_all();
    node.apply(vec![put("new", "1"), compact(20_003)]);
    node.compact_all();
    let node = node.restart();
    assert_eq!(node.all(0).unwrap(), [("new".into(), "1".into(), 20_003)]);
    assert!(node.store.memory().index_bytes < 4 << 10);
}
