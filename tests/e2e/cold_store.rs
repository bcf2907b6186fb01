//! A member after a restart, whose values are not cached. With debug assertions it aborts if a connection's thread
//! reads the file.

use std::fs;

use quorate_kit::background::wait_for;
use quorate_kit::{cluster, requires, wait};
use quorate_types::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_types::proto::etcdserverpb::range_request::SortTarget;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{self as pb, RangeResponse, RangeStreamResponse, TxnResponse};
use quorate_types::proto::mvccpb::KeyValue;

use crate::quoratectl;
use crate::support::{self, RANGE, TXN, TestNode, get, noise, prefix, put_at};

const KEYS: usize = 1200;
const VALUE_BYTES: usize = 10_000;

fn key(number: usize) -> String {
    format!("pods/{number:04}")
}

fn value(number: usize) -> String {
    format!("{number:04}{}", noise(VALUE_BYTES))
}

fn compare_value(number: usize) -> pb::Compare {
    pb::Compare {
        key: key(number).into(),
        target: CompareTarget::Value as i32,
        target_union: Some(TargetUnion::Value(value(number).into())),
        ..Default::default()
    }
}

fn restarted() -> TestNode {
    let mut own = support::start_with(|config| config.flag("--memory-limit=128MiB").flag("--prefix-quotas=/a/=100"));
    let rpc = own.node.rpc();
    wait_for(async move {
        // The order of the file differs from that of the keys.
        let numbers = Vec::from_iter((0..KEYS).map(|nth| nth * 7919 % KEYS));
        for some in numbers.chunks(50) {
            futures_util::future::join_all(some.iter().map(|number| put_at(&rpc, key(*number), value(*number)))).await;
        }
    });
    own.node.terminate();
    own.node.restart();
    own
}

fn assert_has_all(pairs: impl IntoIterator<Item = KeyValue>) {
    let mut count = 0;
    for pair in pairs {
        assert_eq!(pair.key, key(count));
        assert!(pair.value == value(count), "value {count}");
        count += 1;
    }
    assert_eq!(count, KEYS);
}

#[test]
fn each_kind_of_read_gets_uncached_values() {
    let own = restarted();
    let rpc = own.node.rpc();
    wait_for(async move {
        assert_eq!(get(&rpc, key(1)).await.unwrap().kvs[0].value, value(1));
        let compares = pb::TxnRequest {
            compare: vec![compare_value(2)],
            ..Default::default()
        };
        let sorted = pb::RangeRequest {
            key: key(3).into(),
            sort_target: SortTarget::Value as i32,
            ..Default::default()
        };
        let sorts = pb::TxnRequest {
            success: vec![pb::RequestOp {
                request: Some(Request::RequestRange(sorted)),
            }],
            ..Default::default()
        };
        for txn in [compares, sorts] {
            let response: TxnResponse = rpc.unary(TXN, &txn).await.unwrap();
            assert!(response.succeeded);
        }
        // The member predicts this write's branch to explain the refusal.
        let exceeds_quota = pb::TxnRequest {
            compare: vec![compare_value(4)],
            success: vec![pb::RequestOp {
                request: Some(Request::RequestPut(pb::PutRequest {
                    key: "/a/1".into(),
                    value: noise(1000).into(),
                    ..Default::default()
                })),
            }],
            ..Default::default()
        };
        rpc.unary::<TxnResponse>(TXN, &exceeds_quota).await.unwrap_err();
        // The cache has room for a third, so cached and uncached pieces take turns.
        for _ in 0..2 {
            let listed: RangeResponse = rpc.unary(RANGE, &prefix("pods/")).await.unwrap();
            assert_has_all(listed.kvs);
            let streamed = rpc.collect("/etcdserverpb.KV/RangeStream", &prefix("pods/")).await;
            let streamed: Vec<RangeStreamResponse> = streamed.unwrap();
            assert_has_all(streamed.into_iter().flat_map(|part| part.range_response.unwrap().kvs));
        }
    });
}

/// The parts of such a response share pieces, except those that are too long for one.
#[test]
fn a_transaction_of_many_reads_gets_each_value_in_its_place() {
    let own = restarted();
    let rpc = own.node.rpc();
    wait_for(async move {
        let large = noise(700_000);
        put_at(&rpc, "large", large.clone()).await;
        let mut ranges = Vec::from_iter((0..100).map(|number| prefix(&key(number * 7))));
        for (at, keys) in [
            (10, "none"),
            (20, "large"),
            (30, "pods/001"),
            (40, "pods/01"),
            (41, "large"),
        ] {
            ranges.insert(at, prefix(keys));
        }
        let op = |range: &pb::RangeRequest| pb::RequestOp {
            request: Some(Request::RequestRange(range.clone())),
        };
        let txn = pb::TxnRequest {
            success: ranges.iter().map(op).collect(),
            ..Default::default()
        };
        let all = (0..KEYS).map(|number| (key(number), value(number)));
        let all = Vec::from_iter(all.chain([("large".to_owned(), large)]));
        // First from the file, and then mostly from the cache.
        for _ in 0..2 {
            let response: TxnResponse = rpc.unary(TXN, &txn).await.unwrap();
            assert_eq!(response.responses.len(), ranges.len());
            for (range, op) in ranges.iter().zip(response.responses) {
                let Some(pb::response_op::Response::ResponseRange(found)) = op.response else {
                    panic!("no response to {range:?}");
                };
                let wanted = all.iter().filter(|(key, _)| key.as_bytes().starts_with(&range.key));
                let wanted = wanted.map(|(key, value)| (key.as_bytes(), value.as_bytes()));
                let found = found.kvs.iter().map(|pair| (&pair.key[..], &pair.value[..]));
                assert!(found.eq(wanted), "{range:?}");
            }
        }
    });
}

/// A defragmentation reads the old file once. The new one is read too, in case the kernel has evicted it.
#[test]
fn a_member_warms_a_new_file_before_a_client_asks() {
    requires!(Procfs);
    let own = restarted();
    let counters = format!("/proc/{}/io", own.node.pid().as_raw_nonzero());
    let read_bytes = || -> usize {
        let counts = fs::read_to_string(&counters).unwrap();
        let read = counts.lines().find_map(|line| line.strip_prefix("rchar: "));
        read.unwrap().parse().unwrap()
    };
    wait::until("the start's warming to end", cluster::LIMIT, || {
        (own.node.threads_named("warm") == 0).then_some(())
    });
    let before = read_bytes();
    let endpoints = format!("--endpoints={}", own.node.config.client_url());
    // A defragmentation runs at low priority, so it can outlast the default of 5 s beside other tests.
    quoratectl::ok(&["defrag", &endpoints, "--command-timeout=60s"]);
    wait::until("the member to have read both files", cluster::LIMIT, || {
        (read_bytes() - before >= 2 * KEYS * VALUE_BYTES).then_some(())
    });
}
