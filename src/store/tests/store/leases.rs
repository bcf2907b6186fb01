//! Leases across terms and restarts.

use quorate_store::command::Reply;
use quorate_store::event::EventKind;
use quorate_types::{LeaseId, Revision};

use crate::kit::node::{Node, checkpoint, grant, leased, revoke};

/// In etcd a deposed leader could revoke leases that were renewed elsewhere (etcd#12528). Here its revocation has no
/// effect, while those of its successor and of clients do.
#[test]
fn deposed_leader_revokes_nothing() {
    let mut node = Node::new();
    node.apply(vec![grant(1), leased("b", 1), leased("a", 1)]);
    assert_eq!(node.one(revoke(1, 4)), Ok(Reply::Done));
    assert_eq!(node.store.lease_keys(LeaseId(1)), ["a", "b"]);
    node.events.0.lock().unwrap().clear();
    assert_eq!(node.one(revoke(1, 5)), Ok(Reply::LeaseRevoke));
    assert_eq!(node.store.lease(LeaseId(1)), None);
    assert_eq!(node.store.revision(), Revision(4), "one revision for all keys");
    let events = node.events.0.lock().unwrap();
    let keys: Vec<_> = events[0].events.iter().map(|event| event.key.clone()).collect();
    assert_eq!(keys, ["a", "b"], "in byte order");
    assert!(events[0].events.iter().all(|event| event.kind == EventKind::Delete));
}

/// After a restart, leases have their keys and the remaining time that a leader has checkpointed (etcd#9395).
#[test]
fn leases_come_back_with_keys_and_remainder() {
    let mut node = Node::new();
    node.apply(vec![
        grant(-4),
        grant(2),
        leased("a", 2),
        leased("a", -4),
        leased("b", -4),
        checkpoint(5, -4, 17),
    ]);
    let before = node.store.leases();
    let node = node.restart();
    assert_eq!(node.store.leases(), before);
    assert_eq!(node.store.lease(LeaseId(-4)).unwrap().remaining_secs, Some(17));
    assert_eq!(node.store.lease_keys(LeaseId(-4)), ["a", "b"]);
    assert!(node.store.lease_keys(LeaseId(2)).is_empty());
}

/// A checkpoint from another term is ignored, because leases may have been renewed since.
#[test]
fn a_stale_checkpoint_shortens_nothing() {
    let mut node = Node::new();
    node.apply(vec![grant(1)]);
    let left = |node: &Node| node.store.lease(LeaseId(1)).unwrap().remaining_secs;
    for stale in [4, 6, 0] {
        assert_eq!(node.one(checkpoint(stale, 1, 17)), Ok(Reply::Done));
        assert_eq!(left(&node), None);
    }
    node.one(checkpoint(5, 1, 17)).unwrap();
    node.one(checkpoint(4, 1, 0)).unwrap();
    assert_eq!(left(&node), Some(17));
    node.one(checkpoint(5, 1, 0)).unwrap();
    assert_eq!(left(&node), None, "renewed");
    node.one(checkpoint(5, 2, 17)).unwrap();
    assert!(node.store.lease(LeaseId(2)).is_none(), "a checkpoint creates no lease");
}
