//! When followers replace their leader without waiting for the election timeout, and when they must not.

use crate::faults::{reject, set_disk_speed};
use crate::leader_transfer::{settled, without_faults};
use crate::machine::{Crash, ELECTION, HANGING_DISK};
use crate::plan::Plan;
use crate::slow::put;
use crate::world::{World, in_world};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

fn of(members: u64) -> impl FnOnce(&mut Plan) {
    move |plan| {
        without_faults(plan);
        plan.members = members;
        plan.quiet = false;
        plan.slow = None;
    }
}

fn followers(world: &World, leader: u64) -> Vec<u64> {
    (1..=world.plan.members).filter(|id| *id != leader).collect()
}

fn terms(world: &World) -> usize {
    world.env.leaders.lock().len()
}

/// Crashes the leader during writes, so that the followers' logs may differ. Returns the time until the next write.
async fn gap(world: Arc<World>, how: Crash, restarts: bool) -> Duration {
    let leader = settled(&world).await;
    let writer = world.clone();
    tokio::spawn(async move {
        loop {
            put(&writer, leader).await;
        }
    });
    sleep(world.faults.millis(50..150)).await;
    world.crash(leader, how);
    if restarts {
        world.start(leader);
    }
    put(&world, followers(&world, leader)[0]).await
}

#[test]
fn a_leader_whose_process_ends_is_replaced_at_once() {
    for members in [3, 5] {
        for seed in 0..25 {
            let gap = in_world(seed, false, of(members), |world| gap(world, Crash::Kill, false));
            assert!(
                gap < Duration::from_millis(150),
                "{members} members, seed {seed}: {gap:?}"
            );
        }
    }
}

#[test]
fn a_voter_whose_disk_hangs_does_not_block_the_early_election() {
    for is_idle in [false, true] {
        let gap = in_world(0, false, of(5), async |world| {
            let leader = settled(&world).await;
            let followers = followers(&world, leader);
            // The highest id goes first.
            set_disk_speed(&world, followers[3], HANGING_DISK);
            if !is_idle {
                put(&world, leader).await;
                sleep(ELECTION / 2).await;
            }
            world.crash(leader, Crash::Kill);
            put(&world, followers[0]).await
        });
        assert!(gap < ELECTION / 2, "idle: {is_idle}, {gap:?}");
    }
}

/// After a power loss no dial is refused.
#[test]
fn a_leader_that_restarts_before_a_dial_is_refused_is_replaced_at_once() {
    for seed in 0..10 {
        let gap = in_world(seed, false, of(3), |world| gap(world, Crash::Power, true));
        assert!(gap < Duration::from_millis(150), "seed {seed}: {gap:?}");
    }
}

#[test]
fn silence_takes_an_election_timeout() {
    for seed in 0..5 {
        let gap = in_world(seed, false, of(3), |world| gap(world, Crash::Power, false));
        assert!(gap > ELECTION * 9 / 10, "seed {seed}: {gap:?}");
    }
}

#[test]
fn reset_links_cause_no_election() {
    in_world(0, false, of(3), async |world| {
        let leader = settled(&world).await;
        let before = terms(&world);
        for _ in 0..50 {
            for follower in followers(&world, leader) {
                world.env.net.reset(follower, leader);
                world.env.net.reset(leader, follower);
            }
            sleep(world.faults.millis(50..200)).await;
        }
        assert_eq!(terms(&world), before);
    });
}

/// Each follower in turn takes the leader for crashed. The first one has ended the lease by the second one's turn.
#[test]
fn one_follower_at_a_time_does_not_depose_the_leader() {
    for seed in 0..5 {
        in_world(seed, false, of(3), async |world| {
            let leader = settled(&world).await;
            let before = terms(&world);
            // Otherwise the leader would hand over to the follower that reaches both others.
            for follower in followers(&world, leader) {
                world.serving(follower).unwrap().1.quarantine();
            }
            for follower in followers(&world, leader) {
                reject(&world, leader, &[follower], true, true);
                sleep(3 * ELECTION).await;
                reject(&world, leader, &[follower], true, false);
                sleep(ELECTION).await;
            }
            assert_eq!(terms(&world), before, "seed {seed}");
        });
    }
}
