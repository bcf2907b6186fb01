//! Measures what a linearizable read costs without faults, and scripts the cases in which one could be stale.

use crate::clients::CallResult;
use crate::faults::set_disk_speed;
use crate::leader_transfer::{calm, led_by_first, settled, without_faults};
use crate::machine::{DiskSpeed, ELECTION, FAST_DISK};
use crate::operator::add;
use crate::plan::Plan;
use crate::slow::put;
use crate::world::{World, in_world};
use futures_util::future::join_all;
use quorate_raft::Node;
use quorate_store::command::Command;
use quorate_store::planted_bugs::{Bug, plant};
use quorate_types::proto::etcdserverpb::{PutRequest, RangeRequest};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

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

/// A distant follower of five needs two round trips: its own to the leader, and the leader's to a quorum.
#[test]
fn a_read_does_not_wait_for_the_round_trips_of_earlier_reads() {
    const ONE_WAY_MS: u64 = 40;
    in_world(0, false, calm(5), async |world| {
        led_by_first(&world).await;
        world.env.net.set_far(ONE_WAY_MS);
        let read = async |number: u64| {
            sleep(Duration::from_millis(7 * number)).await;
            let begun = Instant::now();
            let pass = |_, node: Arc<Node>| async move { node.barrier().pass().await.unwrap() };
            world.call(2 + number % 2, 4 * ELECTION, pass).await;
            begun.elapsed()
        };
        let longest = join_all((0..READS).map(read)).await.into_iter().max().unwrap();
        assert!(longest < Duration::from_millis(5 * ONE_WAY_MS), "{longest:?}");
    });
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

/// Writes through a member without a vote, and then reads through the only voter, which applies later.
async fn is_read_after_a_learners_write_stale(world: Arc<World>) -> bool {
    settled(&world).await;
    add(&world, 2, true, [1, 2].into()).await;
    world.start(2);
    put(&world, 2).await;
    sleep(ELECTION).await;
    let slow_apply = DiskSpeed {
        apply_ms: 100,
        ..FAST_DISK
    };
    set_disk_speed(&world, 1, slow_apply);
    put(&world, 2).await;
    let written = world.env.recorder.newest();
    let get = RangeRequest {
        key: "key".into(),
        ..Default::default()
    };
    let CallResult::Done((read, _)) = world.range(1, ELECTION, get).await else {
        panic!("the only voter serves no read");
    };
    read < written
}

#[test]
fn the_only_voter_reads_what_a_learner_has_acknowledged() {
    let alone = |plan: &mut Plan| {
        without_faults(plan);
        plan.members = 1;
    };
    let is_stale = || in_world(0, false, alone, is_read_after_a_learners_write_stale);
    assert!(!is_stale());
    plant(Some(Bug::ReadIgnoresLearner));
    assert!(is_stale(), "the planted bug is not found");
    plant(None);
}
