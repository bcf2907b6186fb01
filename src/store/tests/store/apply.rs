//! Applying entries: exactly once, for any command that decodes, and under alarms.

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use prost::Message;
use quorate_store::backend::Applied;
use quorate_store::command::{self, Command, Reply};
use quorate_store::{Error, Origin};
use quorate_types::Error as ApiError;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::proto::quorate as wire;
use quorate_types::proto::quorate::auth_write::Change;

use crate::kit::node::{
    Node, checkpoint, compact, delete, delete_request, grant, leased, put, put_request, revoke, txn,
};
use crate::kit::seed;

/// One command of each kind.
fn every_kind() -> Vec<Command> {
    let member = pb::Member {
        id: 7,
        peer_ur_ls: vec!["http://one:2380".into()],
        ..Default::default()
    };
    vec![
        put("a", "1"),
        delete("a", ""),
        txn(vec![Request::RequestPut(put_request("b", "2"))]),
        compact(2),
        grant(3),
        revoke(3, 0),
        checkpoint(5, 3, 9),
        Command::ClusterInit(wire::ClusterInit {
            cluster_id: 1,
            members: vec![member],
            incarnations: Vec::new(),
        }),
        Command::MemberPublish(wire::MemberPublish {
            id: 7,
            name: "seven".into(),
            client_urls: vec!["http://one:2379".into()],
            incarnation: 77,
            level: 11,
        }),
        Command::MemberAdd(wire::MemberAdd {
            id: 8,
            peer_urls: vec!["http://two:2380".into()],
            is_learner: true,
            max_learners: 1,
            strict: true,
        }),
        Command::MemberUpdate(wire::MemberUpdate {
            id: 8,
            peer_urls: vec!["http://three:2380".into()],
        }),
        Command::MemberPromote(wire::MemberPromote { id: 8, strict: true }),
        Command::MemberRemove(wire::MemberRemove { id: 8, strict: true }),
        Command::AlarmSet(wire::AlarmSet {
            member_id: 7,
            alarm: 1,
            active: true,
            is_automatic: None,
        }),
        auth(Change::UserAdd(wire::AuthUserAdd {
            name: "root".into(),
            ..Default::default()
        })),
        auth(Change::TokenKey("key".into())),
    ]
}

fn auth(change: Change) -> Command {
    Command::AuthWrite(wire::AuthWrite { change: Some(change) })
}

/// After its leader has failed, a batch is proposed again, so the log may have it twice. It must be applied once, even
/// with other batches, a crash or a snapshot in between. A client that re-sent writes blindly lost updates in Jepsen's
/// tests of jetcd.
#[test]
fn a_batch_that_the_log_has_twice_is_applied_once() {
    let batch = |boot, sequence| Origin {
        member: 7,
        boot,
        sequence,
    };
    let mut node = Node::new();
    let apply = |node: &mut Node, origin: Origin, key: &'static str| {
        let at = Applied {
            index: node.index,
            term: 5,
        };
        node.index += 1;
        let mut outcomes = Vec::new();
        let fresh = node
            .applier
            .apply_once(at, origin, true, vec![put(key, "value")], &mut outcomes)
            .unwrap();
        assert_eq!(outcomes.len(), usize::from(fresh));
        assert_eq!(
            node.store.applied_index(),
            at.index,
            "the position advances in any case"
        );
        fresh
    };
    assert_eq!(node.store.origin(7), None);
    assert!(apply(&mut node, batch(3, 1), "a"));
    assert!(!apply(&mut node, batch(3, 1), "a"));
    assert!(apply(&mut node, batch(3, 4), "b"));
    assert!(apply(&mut node, batch(3, 3), "older, but not applied yet"));
    assert!(!apply(&mut node, batch(3, 3), "older, and already applied"));
    let revision = node.store.revision();
    node.store.flush().unwrap();
    node = node.crash();
    assert_eq!(node.store.origin(7), Some((3, 4)));
    assert!(!apply(&mut node, batch(3, 4), "b"));
    assert!(!apply(&mut node, batch(3, 3), "older, and already applied"));
    assert_eq!(node.store.revision(), revision, "nothing was applied twice");
    assert!(apply(&mut node, batch(4, 1), "c"));
    assert!(!apply(&mut node, batch(3, 5), "from before the restart"));
    let other = Origin {
        member: 8,
        ..batch(3, 4)
    };
    assert!(apply(&mut node, other, "d"), "members are counted separately");
    for _ in 0..2 {
        assert!(apply(&mut node, Origin::default(), "without a member"));
    }
    assert_eq!(node.store.origin(0), None);
    assert_eq!(node.store.revision().0, revision.0 + 4);
}

/// Each kind of command, and an entry without commands, commits the applied index together with its effects. In etcd
/// this was missing for authentication (etcd#11651).
#[test]
fn every_command_kind_saves_applied_index() {
    let mut node = Node::new();
    assert_eq!(node.applier.applied(), None);
    for command in every_kind() {
        let index = node.index;
        let _ = node.one(command);
        node = node.restart();
        assert_eq!(node.applier.applied(), Some(Applied { index, term: 5 }));
    }
    let entry = Applied { index: 90, term: 6 };
    let membership = Bytes::from_static(b"who votes");
    node.applier.apply_empty(entry, Some(membership.clone())).unwrap();
    node = node.restart();
    assert_eq!(node.applier.applied(), Some(entry));
    assert_eq!(node.applier.raft_membership(), Some(membership));
    assert_eq!(node.store.applied_index(), 90);
}

#[test]
fn an_entry_is_applied_once() {
    let mut node = Node::new();
    node.one(put("a", "1")).unwrap();
    let again = node
        .applier
        .apply(Applied { index: 0, term: 5 }, vec![put("a", "2")], &mut Vec::new());
    assert!(matches!(again, Err(Error::OutOfOrder { index: 0, applied: 0 })));
    let after = node
        .applier
        .apply(Applied { index: 1, term: 5 }, vec![put("a", "2")], &mut Vec::new());
    assert!(
        matches!(after, Err(Error::Poisoned)),
        "after an error nothing is applied"
    );
}

/// Odd numbers, missing parts, empty keys, inverted ranges.
#[test]
fn apply_accepts_any_decodable_command() {
    let odd_range = pb::RangeRequest {
        sort_order: 77,
        sort_target: -1,
        limit: i64::MIN,
        revision: i64::MIN,
        ..Default::default()
    };
    let odd_compare = pb::Compare {
        result: 99,
        target: 99,
        range_end: Bytes::from_static(b"\0"),
        ..Default::default()
    };
    let mut node = Node::new();
    node.apply(vec![put("a", "1"), grant(1), leased("b", 1)]);
    let commands = [
        Command::Put(pb::PutRequest::default()),
        Command::Put(pb::PutRequest {
            ignore_lease: true,
            ignore_value: true,
            lease: 9,
            ..put_request("a", "kept?")
        }),
        Command::DeleteRange(pb::DeleteRangeRequest::default()),
        delete("z", "a"),
        Command::Txn(pb::TxnRequest::default()),
        Command::Txn(pb::TxnRequest {
            compare: vec![odd_compare.clone(), pb::Compare::default()],
            success: vec![pb::RequestOp { request: None }],
            failure: vec![pb::RequestOp { request: None }],
        }),
        txn(vec![Request::RequestRange(odd_range)]),
        txn(vec![
            Request::RequestPut(put_request("same", "1")),
            Request::RequestPut(put_request("same", "2")),
            Request::RequestDeleteRange(delete_request("same", "")),
            Request::RequestPut(put_request("same", "3")),
        ]),
        txn(vec![
            Request::RequestDeleteRange(delete_request("a", "")),
            Request::RequestPut(pb::PutRequest {
                ignore_value: true,
                ..put_request("a", "")
            }),
        ]),
        compact(i64::MIN),
        compact(i64::MAX),
        grant(0),
        grant(i64::MIN),
        Command::LeaseGrant(wire::LeaseGrant {
            id: 5,
            ttl_secs: i64::MIN,
        }),
        revoke(0, 0),
        Command::LeaseCheckpoint(wire::LeaseCheckpoint::default()),
        Command::MemberAdd(wire::MemberAdd::default()),
        Command::MemberUpdate(wire::MemberUpdate::default()),
        Command::MemberPromote(wire::MemberPromote::default()),
        Command::MemberRemove(wire::MemberRemove::default()),
        Command::MemberPublish(wire::MemberPublish::default()),
        Command::ClusterInit(wire::ClusterInit::default()),
        Command::AlarmSet(wire::AlarmSet {
            member_id: 1,
            alarm: 99,
            active: true,
            is_automatic: None,
        }),
    ];
    for command in commands {
        let mut batch = BytesMut::new();
        command::encode_into(&mut batch, &command);
        let read = command::decode(batch.freeze()).unwrap();
        assert_eq!(node.apply(read.into_list()).len(), 1, "{command:?}");
    }
    let holds = Command::Txn(pb::TxnRequest {
        compare: vec![odd_compare],
        ..Default::default()
    });
    let Ok(Reply::Txn(response)) = node.one(holds) else {
        panic!("a txn has a response")
    };
    assert!(response.succeeded, "unknown numbers compare as equal, and hold");
    let node = node.restart();
    assert!(node.store.alarms().is_empty());
    node.all(0).unwrap();
}

proptest! {
    #![proptest_config(seed::config(256))]
    /// Whatever command the bytes decode to, two stores apply it with equal results, and neither panics.
    #[test]
    fn bytes_that_decode_apply(seed in prop::collection::vec(any::<u8>(), 0..24), which in 0..16usize, at in any::<prop::sample::Index>()) {
        let kind = Some(every_kind().swap_remove(which));
        let mut bytes = wire::Command { kind, principal: None }.encode_to_vec();
        let at = at.index(bytes.len() + 1);
        bytes.splice(at..bytes.len().min(at + seed.len() / 2), seed);
        if let Ok(wire::Command { kind: Some(command), .. }) = wire::Command::decode(Bytes::from(bytes)) {
            let mut batch = BytesMut::new();
            command::encode_into(&mut batch, &command);
            let Ok(commands) = command::decode(batch.freeze()) else {
                // A change of users without content is of a newer version.
                prop_assert!(matches!(command, Command::AuthWrite(_)));
                return Ok(());
            };
            let commands = commands.into_list();
            let run = || {
                let mut node = Node::new();
                node.apply(vec![put("a", "1"), grant(3), leased("b", 3)]);
                (node.apply(commands.clone()), node.all(0).unwrap(), node.store.members())
            };
            prop_assert_eq!(run(), run());
        }
    }
}

/// The alarm NOSPACE forbids only growth, so that compaction and deletes can free space. CORRUPT forbids all changes.
#[test]
fn alarms_forbid_what_makes_things_worse() {
    let alarm = |alarm, active| {
        Command::AlarmSet(wire::AlarmSet {
            member_id: 1,
            alarm,
            active,
            is_automatic: None,
        })
    };
    let mut node = Node::new();
    node.apply(vec![put("a", "1"), grant(1), alarm(1, true)]);
    for refused in [
        put("b", "2"),
        grant(2),
        txn(vec![Request::RequestPut(put_request("b", "2"))]),
    ] {
        assert_eq!(node.one(refused), Err(ApiError::NoSpace));
    }
    for fine in [
        txn(vec![Request::RequestDeleteRange(delete_request("x", ""))]),
        revoke(1, 0),
        delete("a", ""),
        compact(2),
    ] {
        node.one(fine).unwrap();
    }
    node = node.restart();
    node.one(alarm(1, false)).unwrap();
    node.apply(vec![put("a", "1"), grant(1), alarm(2, true)]);
    for refused in [
        put("b", "2"),
        grant(2),
        txn(Vec::new()),
        revoke(1, 0),
        delete("a", ""),
        compact(3),
    ] {
        assert_eq!(node.one(refused), Err(ApiError::Corrupt));
    }
    assert_eq!(node.all(0).unwrap().len(), 1, "reads go on");
    node.one(alarm(2, false)).unwrap();
    node.one(put("b", "2")).unwrap();
}

/// Events have no unused capacity, because they stay in memory as long as the slowest watcher needs them.
#[test]
fn events_take_the_room_they_need() {
    let mut node = Node::new();
    let puts = ["a", "b", "c"].map(|key| Request::RequestPut(put_request(key, "1")));
    node.apply(vec![
        put("a", "1"),
        txn(puts.to_vec()),
        delete("a", ""),
        delete("\0", "\0"),
    ]);
    for batch in node.events.0.lock().unwrap().iter() {
        assert_eq!(batch.events.capacity(), batch.events.len());
    }
}
