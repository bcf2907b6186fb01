//! Clusters with long round trips, slow syncs, or a member that cannot keep up with the writes.

use crate::clients::CallResult;
use crate::lasting::longest_wait;
use crate::leader_transfer::settled;
use crate::machine::Crash;
use crate::plan::{Faults, Plan, Slow};
use crate::world::{World, in_world};
use quorate_store::command::Command;
use quorate_types::proto::etcdserverpb::PutRequest;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

fn without_faults(slow: Slow) -> impl FnOnce(&mut Plan) {
    move |plan| {
        plan.quiet = false;
        plan.members = 3;
        plan.faults = Faults::default();
        plan.duplicates = 0;
        plan.snapshots_cut = 0;
        plan.priorities.clear();
        plan.unsynced_bytes = 1 << 20;
        plan.apply_window = 4096;
        plan.snapshot_count = 20;
        plan.catchup_entries = 10;
        plan.slow = Some(slow);
    }
}

/// Writes through a member, and returns the time until that succeeds.
pub async fn put(world: &Arc<World>, member: u64) -> Duration {
    let begun = Instant::now();
    loop {
        let put = Command::Put(PutRequest {
            key: "key".into(),
            ..Default::default()
        });
        if let CallResult::Done(Ok(_)) = world.command(member, Duration::from_secs(5), put).await {
            return begun.elapsed();
        }
        sleep(Duration::from_millis(10)).await;
    }
}

/// Returns the time until all members serve, and the time until another one accepts a write after the leader has
/// crashed. `writes` are made in between.
async fn lose_a_leader(world: Arc<World>, writes: usize) -> (Duration, Duration) {
    world.slow_down();
    let begun = Instant::now();
    (1..=3).for_each(|member| world.start(member));
    for member in 1..=3 {
        put(&world, member).await;
    }
    let served = begun.elapsed();
    for _ in 0..writes {
        put(&world, 1).await;
    }
    let leader = loop {
        match world.leader() {
            Some(leader) => break leader,
            None => sleep(Duration::from_millis(10)).await,
        }
    };
    world.crash(leader, Crash::Power);
    (served, put(&world, 1 + leader % 3).await)
}

/// With the server's default election timeout of one second.
#[test]
fn members_elect_and_write_whatever_links_and_disks_take() {
    for (links, syncs) in [(60, 0), (150, 0), (200, 0), (0, 400), (0, 1000), (200, 1000)] {
        let slow = Slow {
            links,
            syncs,
            one: false,
        };
        let lose = |world| lose_a_leader(world, 0);
        let mut all: Vec<(Duration, Duration)> = (0..10)
            .map(|seed| in_world(seed, false, without_faults(slow), lose))
            .collect();
        println!("{slow:?}: {all:?}");
        all.sort_unstable_by_key(|(_, again)| *again);
        // An election timeout, and twice the time of each step of an election.
        let steps = Duration::from_millis(10 * links + 5 * syncs);
        let median = all[all.len() / 2].1;
        assert!(median < Duration::from_millis(1500) + steps, "{slow:?}: {all:?}");
        let (served, _) = all.iter().max().unwrap();
        assert!(*served < Duration::from_secs(30), "{slow:?}: {all:?}");
    }
}

/// Five trips: the leader's first append, the forwarded batch, its append, the acknowledgement, and the commit.
#[test]
fn a_new_leader_accepts_the_first_batch_of_a_follower() {
    let slow = Slow {
        links: 100,
        ..Slow::default()
    };
    for seed in 0..10 {
        in_world(seed, false, without_faults(slow), async |world| {
            world.slow_down();
            let old = settled(&world).await;
            world.crash(old, Crash::Power);
            let new = loop {
                match world.leader() {
                    Some(leader) => break leader,
                    None => sleep(Duration::from_millis(1)).await,
                }
            };
            let follower = (1..=3).find(|id| ![old, new].contains(id)).unwrap();
            let took = put(&world, follower).await;
            assert!(took < Duration::from_millis(6 * slow.links), "seed {seed}: {took:?}");
        });
    }
}

/// The first entry commits after later ones were appended, and from then on some are always on their way.
#[test]
fn a_new_leader_renews_leases_during_steady_writes() {
    let slow = Slow {
        links: 100,
        syncs: 300,
        one: false,
    };
    for seed in 0..3 {
        in_world(seed, false, without_faults(slow), async |world| {
            world.slow_down();
            let old = settled(&world).await;
            world.crash(old, Crash::Power);
            let new = loop {
                match world.leader() {
                    Some(leader) => break leader,
                    None => sleep(Duration::from_millis(1)).await,
                }
            };
            let write_steadily = async {
                loop {
                    let world = world.clone();
                    tokio::spawn(async move { put(&world, new).await });
                    sleep(Duration::from_millis(70)).await;
                }
            };
            let waited = tokio::select! {
                biased;
                waited = longest_wait(&world, new, Duration::from_secs(8)) => waited,
                () = write_steadily => unreachable!(),
            };
            assert!(waited < Duration::from_secs(3), "seed {seed}: {waited:?}");
        });
    }
}

/// A follower's conflict tells a new leader which entries it has. Otherwise the leader would need a round trip for each
/// half of the log to find out.
#[test]
fn a_long_log_does_not_hold_up_the_next_leader() {
    let links = 50;
    let slow = Slow {
        links,
        syncs: 0,
        one: false,
    };
    let long = |plan: &mut Plan| {
        without_faults(slow)(plan);
        plan.snapshot_count = 10_000;
        plan.catchup_entries = 5_000;
    };
    let median = |writes| {
        let lose = |world| lose_a_leader(world, writes);
        let mut all: Vec<Duration> = (0..5).map(|seed| in_world(seed, false, long, lose).1).collect();
        all.sort_unstable();
        all[all.len() / 2]
    };
    let short = median(0);
    let long = median(1000);
    println!("after no writes {short:?}, after many {long:?}");
    assert!(long < short + Duration::from_millis(2 * links), "{short:?}, {long:?}");
}

/// Most entries in the leader's log while one member cannot keep up, and the number of snapshots sent to it.
async fn longest_log(world: Arc<World>) -> (u64, u64) {
    world.slow_down();
    (1..=3).for_each(|member| world.start(member));
    put(&world, 1).await;
    let mut longest = 0;
    for _ in 0..6000 {
        put(&world, 1).await;
        if let Some((_, node)) = world.leader().and_then(|leader| world.serving(leader)) {
            longest = longest.max(node.store().applied_index().saturating_sub(node.log_first()));
        }
    }
    (longest, world.env.net.snapshots())
}

#[test]
fn the_log_does_not_wait_for_a_slow_member() {
    let slow = Slow {
        links: 0,
        syncs: 1000,
        one: true,
    };
    for seed in 0..3 {
        let (longest, snapshots) = in_world(seed, false, without_faults(slow), longest_log);
        println!("seed {seed}: up to {longest} entries in the log, {snapshots} snapshots");
        // The entries that are written during the transfer of a snapshot stay in the log.
        assert!(longest < 3000, "seed {seed}: {longest} entries");
        assert!(snapshots > 0, "seed {seed}");
    }
}
