//! Transactions: events, isolation, compares and the limit of their responses.

use bytes::Bytes;
use quorate_store::backend::Applied;
use quorate_store::command::{Command, Outcome, Reply};
use quorate_store::{Options, Origin};
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::{Error as ApiError, KeyRange, Revision};

use crate::kit::node::{Node, compact, delete_request, everything, options, put, put_request, txn};

/// Each change causes one event. In etcd a cache duplicated an event of a transaction (etcd#17247).
#[test]
fn txn_delivers_each_event_once() {
    let mut node = Node::new();
    node.one(put("a", "1")).unwrap();
    node.events.0.lock().unwrap().clear();
    node.one(txn(vec![
        Request::RequestPut(put_request("b", "2")),
        Request::RequestDeleteRange(delete_request("a", "c")),
        Request::RequestRange(everything(0)),
        Request::RequestPut(put_request("c", "3")),
    ]))
    .unwrap();
    let events = node.events.0.lock().unwrap();
    assert_eq!(events.len(), 1);
    let keys: Vec<_> = events[0]
        .events
        .iter()
        .map(|event| (&event.key[..], event.prev))
        .collect();
    let want: [(&[u8], _); 4] = [
        (b"b", None),
        (b"a", Some(Revision(2))),
        // The previous pair is the one from before the transaction, as in etcd.
        (b"b", None),
        (b"c", None),
    ];
    assert_eq!(keys, want);
    let history = node.store.history(&KeyRange::all(), Revision(3), 10, 1 << 20).unwrap();
    assert_eq!(history.batches, [(*events[0]).clone()]);
}

/// In etcd a range in a transaction could miss a delete of that transaction (etcd#17230).
#[test]
fn txn_reads_its_own_deletes() {
    let mut node = Node::new();
    node.apply(vec![put("a", "1"), put("b", "2")]);
    let reply = node.one(txn(vec![
        Request::RequestDeleteRange(delete_request("a", "")),
        Request::RequestRange(everything(0)),
        Request::RequestPut(put_request("c", "3")),
        Request::RequestRange(everything(0)),
        Request::RequestRange(everything(2)),
    ]));
    let Ok(Reply::Txn(reply)) = reply else {
        panic!("{reply:?}")
    };
    let keys: Vec<Vec<&[u8]>> = reply
        .responses
        .iter()
        .filter_map(|op| match &op.response {
            Some(pb::response_op::Response::ResponseRange(range)) => {
                Some(range.kvs.iter().map(|kv| &kv.key[..]).collect())
            }
            _ => None,
        })
        .collect();
    assert_eq!(keys, [vec![&b"b"[..]], vec![b"b", b"c"], vec![b"a"]]);
}

/// A refused transaction leaves no trace in the state, the history, the events or the revision.
#[test]
fn aborted_txn_is_never_visible() {
    let mut node = Node::new();
    node.apply(vec![put("a", "1"), compact(2)]);
    node.events.0.lock().unwrap().clear();
    let past = |revision| Request::RequestRange(everything(revision));
    let no_lease = pb::PutRequest {
        lease: 99,
        ..put_request("b", "2")
    };
    let absent = pb::PutRequest {
        ignore_value: true,
        ..put_request("b", "")
    };
    for (last, error) in [
        (Request::RequestPut(no_lease), ApiError::LeaseNotFound),
        (Request::RequestPut(absent), ApiError::KeyNotFound),
        (past(1), ApiError::Compacted),
        (past(-1), ApiError::Compacted),
        (past(9), ApiError::FutureRevision),
    ] {
        let first = Request::RequestPut(put_request("a", "never"));
        let nested = Request::RequestTxn(match txn(vec![last]) {
            Command::Txn(txn) => txn,
            other => panic!("{other:?}"),
        });
        assert_eq!(node.one(txn(vec![first, nested])), Err(error));
    }
    assert_eq!(node.store.revision(), Revision(2));
    assert!(node.events.0.lock().unwrap().is_empty());
    assert_eq!(node.all(0).unwrap(), [("a".into(), "1".into(), 2)]);
    let node = node.restart();
    assert_eq!(node.all(0).unwrap(), [("a".into(), "1".into(), 2)]);
}

/// A compare of values must hold for every key of its range, even if the range takes several slices.
#[test]
fn value_guards_hold_for_every_key() {
    let guarded = |then: Vec<pb::RequestOp>| pb::TxnRequest {
        compare: vec![pb::Compare {
            result: 0,
            target: 3,
            key: Bytes::from_static(b"k"),
            range_end: Bytes::from_static(b"l"),
            target_union: Some(pb::compare::TargetUnion::Value(Bytes::from_static(b"same"))),
        }],
        success: then,
        failure: Vec::new(),
    };
    let mut node = Node::with(Options {
        value_cache_bytes: 0,
        ..options()
    });
    let keys: Vec<String> = (0..300).map(|number| format!("k{number:03}")).collect();
    node.apply(keys.iter().map(|key| put(key, "same")).collect());
    node.store.flush().unwrap();
    let holds = |node: &mut Node| {
        let read = node.store.read_txn(&guarded(Vec::new())).unwrap().succeeded;
        let write = pb::RequestOp {
            request: Some(Request::RequestPut(put_request("other", "1"))),
        };
        let Ok(Reply::Txn(applied)) = node.one(Command::Txn(guarded(vec![write]))) else {
            panic!("a transaction")
        };
        assert_eq!(applied.succeeded, read);
        read
    };
    assert!(holds(&mut node));
    for differs in [0, 63, 64, 299] {
        node.one(put(&keys[differs], "other")).unwrap();
        assert!(!holds(&mut node), "key {differs} differs");
        node.one(put(&keys[differs], "same")).unwrap();
    }
    assert!(holds(&mut node));
}

/// A small transaction can read the whole store many times. If the response is too large, all members refuse the
/// transaction before it changes anything.
#[test]
fn responses_that_do_not_fit_are_refused_everywhere() {
    const VALUE: usize = 1 << 20;
    let large = |key: &str| {
        Command::Put(pb::PutRequest {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: vec![b'v'; VALUE].into(),
            ..Default::default()
        })
    };
    let ranges = |count: usize, range: &pb::RangeRequest| vec![Request::RequestRange(range.clone()); count];
    let delete_all = |prev_kv| pb::DeleteRangeRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        prev_kv,
    };
    let write_and = |ops: Vec<Request>| {
        let mut all = vec![Request::RequestPut(put_request("w", "1"))];
        all.extend(ops);
        txn(all)
    };
    let first = pb::RangeRequest {
        limit: 1,
        ..everything(0)
    };
    let by_value = pb::RangeRequest {
        limit: 1,
        sort_target: 4,
        sort_order: 1,
        ..everything(0)
    };
    let newest = pb::RangeRequest {
        sort_target: 3,
        sort_order: 2,
        ..first.clone()
    };
    let keys_only = pb::RangeRequest {
        keys_only: true,
        ..everything(0)
    };
    let count_only = pb::RangeRequest {
        count_only: true,
        ..everything(0)
    };
    // Four values of 1 MiB, and a small one before them.
    let refused = [
        write_and(ranges(127, &everything(0))),
        write_and(ranges(17, &everything(6))),
        write_and(ranges(17, &by_value)),
        // The response contains what the transaction has written before.
        txn([
            vec![Request::RequestPut(pb::PutRequest {
                key: Bytes::from_static(b"0"),
                value: vec![b'v'; VALUE].into(),
                ..Default::default()
            })],
            ranges(70, &first),
        ]
        .concat()),
        // The delete brings a large value within the limit of the ranges.
        txn([
            vec![Request::RequestDeleteRange(delete_request("a", ""))],
            ranges(70, &first),
        ]
        .concat()),
        write_and(vec![Request::RequestTxn(pb::TxnRequest {
            success: ranges(40, &everything(0))
                .into_iter()
                .map(|request| pb::RequestOp { request: Some(request) })
                .collect(),
            ..Default::default()
        })]),
    ];
    let fine = [
        write_and(ranges(15, &everything(0))),
        write_and(ranges(127, &first)),
        write_and(ranges(10, &newest)),
        write_and(ranges(127, &keys_only)),
        write_and(ranges(127, &count_only)),
        write_and(vec![Request::RequestDeleteRange(delete_all(true))]),
    ];
    let mut node = Node::new();
    let mut without_waiter = Node::new();
    let setup = || vec![put("a", "1"), large("b"), large("c"), large("d"), large("e")];
    node.apply(setup());
    without_waiter.apply(setup());
    let mut both = |commands: Vec<Command>| {
        let entry = Applied {
            index: node.index,
            term: 5,
        };
        let outcomes = node.apply(commands.clone());
        let mut others = Vec::new();
        let no_origin = Origin::default();
        without_waiter
            .applier
            .apply_once(entry, no_origin, false, commands, &mut others)
            .unwrap();
        without_waiter.index += 1;
        let summary = |outcome: &Outcome| (outcome.revision, outcome.result.as_ref().err().copied());
        assert_eq!(
            outcomes.iter().map(summary).collect::<Vec<_>>(),
            others.iter().map(summary).collect::<Vec<_>>()
        );
        let hash = node.store.hash_kv(0).unwrap();
        assert_eq!(without_waiter.store.hash_kv(0).unwrap(), hash);
        (outcomes, hash)
    };
    let (_, mut before) = both(vec![put("a", "2")]);
    for (number, command) in refused.into_iter().enumerate() {
        let (outcomes, after) = both(vec![command]);
        assert_eq!(outcomes[0].result, Err(ApiError::ResponseTooLarge), "refused {number}");
        assert_eq!(after, before, "nothing was changed by {number}");
        before = after;
    }
    for (number, command) in fine.into_iter().enumerate() {
        let (outcomes, after) = both(vec![command]);
        outcomes[0]
            .result
            .as_ref()
            .unwrap_or_else(|error| panic!("{number}: {error}"));
        assert_eq!(after.revision.0, before.revision.0 + 1);
        before = after;
    }

    // The responses of one entry share a budget. Large ones are refused when it runs low, while small ones still fit.
    both(setup());
    let half = || write_and(ranges(8, &everything(0)));
    let mut crowd: Vec<Command> = (0..20).map(|_| half()).collect();
    crowd.push(Command::Put(pb::PutRequest {
        prev_kv: true,
        ..put_request("b", "small again")
    }));
    let (outcomes, _) = both(crowd);
    let refused = outcomes
        .iter()
        .filter(|outcome| outcome.result == Err(ApiError::ResponseTooLarge));
    assert_eq!(refused.count(), 16);
    assert!(outcomes[20].result.is_ok());
    let responses = outcomes.iter().filter(|outcome| outcome.result.is_ok()).count();
    assert_eq!(responses, 5);

    // A delete that requests the previous pairs of everything.
    both((0..70).map(|number| large(&format!("x{number}"))).collect());
    let (outcomes, _) = both(vec![Command::DeleteRange(delete_all(true))]);
    assert_eq!(outcomes[0].result, Err(ApiError::ResponseTooLarge));
    let (outcomes, _) = both(vec![Command::DeleteRange(delete_all(false))]);
    assert!(matches!(&outcomes[0].result, Ok(Reply::DeleteRange(deleted)) if deleted.deleted > 70));
}
