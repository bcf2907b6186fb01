//! Measures what a linearizable read costs without faults.

use crate::clients::CallResult;
use crate::leader_transfer::{settled, without_faults};
use crate::machine::ELECTION;
use crate::world::{World, in_world};
use quorate_raft::Node;
use quorate_store::command::Command;
use quorate_store::planted_bugs::{Bug, plant};
use quorate_types::proto::etcdserverpb::{PutRequest, RangeRequest};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

const READS: u64 = 100;

/// Counts appends and read-index requests for reads through the leader, and for reads through a follower.
async fn read(world: Arc<World>) -> [(u64, u64); 2] {
    let leader = settled(&world).await;
    let net = &world.env.net;
    let count = || {
        (
            net.appends.load(Ordering::Relaxed),
            net.read_indexes.load(Ordering::Relaxed),
        )
    };
    let mut counts = [(0, 0); 2];
    for (member, counted) in [leader, 1 + leader % 3].into_iter().zip(&mut counts) {
        let before = count();
        let pass = |_, node: Arc<Node>| async move {
            for _ in 0..READS {
                node.barrier().pass().await.unwrap();
            }
        };
        world.call(member, 20 * ELECTION, pass).await;
        let after = count();
        *counted = (after.0 - before.0, after.1 - before.1);
    }
    counts
}

/// A read costs one request to one member, and no appends to the followers.
#[test]
fn a_read_costs_one_round_trip() {
    for seed in 0..5 {
        for (appends, read_indexes) in in_world(seed, false, without_faults, read) {
            // Heartbeats are appends, too.
            assert!(appends < READS / 2, "seed {seed}: {appends} appends for {READS} reads");
            assert_eq!(read_indexes, READS, "seed {seed}");
        }
    }
}

/// Reads through a leader that was paused while another member was elected and accepted a write. The old leader cannot
/// reach the new one, and queries the other voter. Returns the revisions of the write and of the read, if the read
/// returns.
async fn read_through_the_old(world: Arc<World>) -> Option<(i64, i64)> {
    let old = settled(&world).await;
    let next = 1 + old % 3;
    world.env.net.cut(old, next, true);
    world.env.net.cut(next, old, true);
    let (instance, _) = world.serving(old)?;
    instance.process.stop();
    let new = loop {
        match world.leader() {
            Some(leader) if leader != old => break leader,
            _ => sleep(Duration::from_millis(1)).await,
        }
    };
    let put = Command::Put(PutRequest {
        key: "key".into(),
        ..Default::default()
    });
    let CallResult::Done(Ok((written, _))) = world.command(new, 20 * ELECTION, put).await else {
        panic!("{new} leads");
    };
    let get = RangeRequest {
        key: "key".into(),
        ..Default::default()
    };
    let resume = async {
        sleep(world.env.net.random.millis(0..5)).await;
        instance.process.resume();
    };
    let (read, ()) = tokio::join!(world.range(old, 4 * ELECTION, get), resume);
    match read {
        CallResult::Done((read, _)) => Some((written, read)),
        _ => None,
    }
}

/// Number of simulations in which such a read returns the state before the write.
fn stale_reads(bug: Option<Bug>) -> usize {
    plant(bug);
    let all = (0..100).map(|seed| in_world(seed, false, without_faults, read_through_the_old));
    let old = all.flatten().filter(|(written, read)| read < written).count();
    plant(None);
    old
}

#[test]
fn a_deposed_leader_serves_no_stale_read() {
    assert_eq!(stale_reads(None), 0);
    assert!(
        stale_reads(Some(Bug::OtherVoteCounted)) > 0,
        "the planted bug is not found"
    );
}
