//! Slow readers and large reads: they see the right data, and they cost other requests little.

use std::time::{Duration, Instant};

use crate::kit::workload::{everything, options};
use bytes::Bytes;
use prost::Message;
use quorate_store::command::Command;
use quorate_store::testing::MemLocation;
use quorate_store::{Applied, Applier, Error, Options, ReadPace, Selection, Store};
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_types::proto::etcdserverpb::request_op::Request;

struct Node {
    store: Store,
    applier: Applier,
    index: u64,
}

impl Node {
    fn new(options: Options) -> Self {
        let (store, applier) = Store::open_in(Box::new(MemLocation::default()), options, Box::new(())).unwrap();
        Self {
            store,
            applier,
            index: 0,
        }
    }

    fn apply(&mut self, commands: Vec<Command>) {
        self.index += 1;
        let at = Applied {
            index: self.index,
            term: 1,
        };
        self.applier.apply(at, commands, &mut Vec::new()).unwrap();
    }

    /// Writes one value to this many keys.
    fn fill(&mut self, keys: usize, value: &[u8]) {
        let value = Bytes::copy_from_slice(value);
        self.apply(
            (0..keys)
                .map(|key| put(&format!("key{key:04}"), value.clone()))
                .collect(),
        );
    }

    /// Removes all history that no open read needs.
    fn compact(&mut self) {
        let revision = self.store.revision().0;
        self.apply(vec![Command::Compact(pb::CompactionRequest {
            revision,
            physical: false,
        })]);
        for _ in 0..20 {
            self.applier.compact_step(10_000).unwrap();
        }
        self.store.flush().unwrap();
    }
}

fn put(key: &str, value: Bytes) -> Command {
    Command::Put(pb::PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value,
        ..Default::default()
    })
}

fn by_value(limit: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        limit,
        sort_order: SortOrder::Ascend as i32,
        sort_target: SortTarget::Value as i32,
        ..everything(0)
    }
}

fn get_all() -> pb::RequestOp {
    pb::RequestOp {
        request: Some(Request::RequestRange(everything(0))),
    }
}

/// Rows written while a slow client reads stay in memory only until they are committed.
#[test]
fn a_slow_reader_pins_no_later_writes() {
    let mut node = Node::new(Options {
        value_cache_bytes: 0,
        ..options()
    });
    node.fill(200, &[1; 1000]);
    node.fill(20, &[2; 1000]);
    node.store.flush().unwrap();
    // Three results that must not hold a View: a large one, a small one for a slow client, and small ranges that are
    // large together.
    let mut large = node.store.range(&everything(0)).unwrap();
    let small = pb::RangeRequest {
        limit: 20,
        ..everything(0)
    };
    let Selection::Done(mut small) = node.store.select(&small, ReadPace::Streamed).unwrap() else {
        panic!("20 keys are one slice");
    };
    let txn = pb::TxnRequest {
        success: vec![get_all(); 3],
        ..Default::default()
    };
    let txn = node.store.read_txn(&txn).unwrap();
    for round in 3..40 {
        node.fill(200, &[round; 1000]);
        node.store.flush().unwrap();
    }
    node.compact();
    let start = Instant::now();
    while node.store.sizes().pending_bytes > 300 << 10 {
        let pinned = node.store.sizes().pending_bytes;
        assert!(start.elapsed() < Duration::from_secs(60), "{pinned} bytes stay pinned");
        std::thread::sleep(Duration::from_millis(10));
    }
    // All responses still have the old data.
    let right = |kvs: Vec<quorate_types::proto::mvccpb::KeyValue>, keys: usize| {
        assert_eq!(kvs.len(), keys);
        for (at, kv) in kvs.iter().enumerate() {
            assert_eq!(kv.value, vec![if at < 20 { 2 } else { 1 }; 1000]);
        }
    };
    let mut whole = Vec::new();
    while let Some(piece) = large.next_chunk(5000).unwrap() {
        whole.extend_from_slice(&piece);
    }
    right(pb::RangeResponse::decode(&whole[..]).unwrap().kvs, 200);
    let mut whole = Vec::new();
    while let Some(piece) = small.next_piece(3, usize::MAX) {
        whole.extend_from_slice(&small.encode(&piece).unwrap());
    }
    right(pb::RangeResponse::decode(&whole[..]).unwrap().kvs, 20);
    txn.ranges
        .into_iter()
        .for_each(|range| right(range.into_kvs().unwrap(), 200));
}

/// Compaction must not remove values before a sort has read them.
#[test]
fn a_sort_by_value_survives_compaction() {
    let mut node = Node::new(Options {
        value_cache_bytes: 0,
        ..options()
    });
    node.apply(
        (0..10)
            .map(|key| put(&format!("k{key}"), vec![9 - key; 10].into()))
            .collect(),
    );
    node.store.flush().unwrap();
    for keys_only in [true, false] {
        let request = pb::RangeRequest {
            keys_only,
            ..by_value(0)
        };
        let Selection::Rest(rest) = node.store.select(&request, ReadPace::Immediate).unwrap() else {
            panic!("a sort is not done after its first slice");
        };
        node.apply(
            (0..10)
                .map(|key| put(&format!("k{key}"), vec![9 - key; 10].into()))
                .collect(),
        );
        node.compact();
        let response = rest
            .finish()
            .unwrap_or_else(|error| panic!("keys only {keys_only}: {error}"));
        let keys: Vec<Bytes> = response.into_kvs().unwrap().into_iter().map(|kv| kv.key).collect();
        let expected: Vec<Bytes> = (0..10).rev().map(|key| format!("k{key}").into()).collect();
        assert_eq!(keys, expected);
        node.compact();
    }
}

/// A sort drops large values as soon as they can't be in the result, and a transaction has one budget for all its
/// ranges.
#[test]
fn range_memory_stays_in_budget() {
    let mut node = Node::new(Options {
        range_bytes_max: 256 << 10,
        ..options()
    });
    for value in 0..10 {
        let key = |n: u8| format!("{value:02}{n:04}");
        node.apply(
            (0..20)
                .map(|n| put(&key(n), vec![200 - value - n; 20_000].into()))
                .collect(),
        );
    }
    let first = node.store.range(&by_value(2)).unwrap().into_kvs().unwrap();
    assert_eq!(
        first.iter().map(|kv| kv.value[0]).collect::<Vec<_>>(),
        [172, 173],
        "4 MB of values, sorted within 256 KiB"
    );
    let all = node.store.range(&by_value(0)).map(drop);
    assert!(matches!(all, Err(Error::Memory { .. })), "{all:?}");
    for key in 0..1000 {
        node.apply(vec![put(&format!("small{key:04}"), Bytes::new())]);
    }
    let sorted = pb::RequestOp {
        request: Some(Request::RequestRange(pb::RangeRequest {
            sort_order: SortOrder::Descend as i32,
            ..everything(0)
        })),
    };
    let txn = |count| pb::TxnRequest {
        success: vec![sorted.clone(); count],
        ..Default::default()
    };
    assert!(node.store.read_txn(&txn(1)).is_ok());
    let many = node.store.read_txn(&txn(128)).map(drop);
    assert!(
        matches!(many, Err(Error::Memory { budget }) if budget == 256 << 10),
        "{many:?}"
    );
}

/// A range with a limit still counts all its keys. The first call visits one slice, so that the caller can choose the
/// thread for the rest.
#[test]
fn the_first_look_at_a_range_is_short() {
    let mut node = Node::new(options());
    node.fill(2500, b"value");
    let one = pb::RangeRequest {
        limit: 1,
        ..everything(0)
    };
    assert!(
        matches!(node.store.select(&one, ReadPace::Immediate), Ok(Selection::Done(response)) if response.count == 2500),
        "keys that have not changed are counted without a visit"
    );
    let one = pb::RangeRequest {
        revision: node.store.revision().0,
        ..one
    };
    node.fill(2500, b"later");
    let Selection::Rest(rest) = node.store.select(&one, ReadPace::Immediate).unwrap() else {
        panic!("2500 keys in one slice");
    };
    node.fill(2500, b"last");
    let response = rest.finish().unwrap();
    assert_eq!((response.count, response.more), (2500, true));
    assert_eq!(response.into_kvs().unwrap()[0].value, "value");
    let few = pb::RangeRequest {
        range_end: Bytes::from_static(b"key0500"),
        ..one
    };
    assert!(
        matches!(node.store.select(&few, ReadPace::Immediate), Ok(Selection::Done(response)) if response.count == 500)
    );
}
