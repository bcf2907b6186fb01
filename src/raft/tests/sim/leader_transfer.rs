//! Measures how long a transfer of leadership takes when there are no faults.

use crate::machine::{ELECTION, HEARTBEAT};
use crate::plan::{Faults, Plan};
use crate::world::{World, in_world};
use quorate_raft::Node;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub fn without_faults(plan: &mut Plan) {
    plan.members = 3;
    plan.faults = Faults::default();
    plan.duplicates = 0;
}

/// Starts the members and returns the leader, long after its election.
pub async fn settled(world: &World) -> u64 {
    (1..=3).for_each(|member| world.start(member));
    while world.leader().is_none_or(|leader| world.followed(leader) < 3) {
        sleep(HEARTBEAT).await;
    }
    sleep(5 * ELECTION).await;
    world.leader().unwrap()
}

/// Transfers leadership. Returns the time until the next leader knows that it leads, and the time until all members do.
async fn transfer(world: Arc<World>) -> (Duration, Duration) {
    let leader = settled(&world).await;
    let target = 1 + leader % 3;
    let begun = Instant::now();
    let client = world.clone();
    tokio::spawn(async move {
        let transfer = move |_, node: Arc<Node>| async move { node.transfer(target, ELECTION).await };
        let _ = client.call(leader, ELECTION, transfer).await;
    });
    while world.leader() != Some(target) {
        sleep(Duration::from_millis(1)).await;
    }
    let led = begun.elapsed();
    while world.followed(target) < 3 {
        sleep(Duration::from_millis(1)).await;
    }
    (led, begun.elapsed())
}

/// Messages and syncs take some milliseconds of simulated time. No member has to wait for the next heartbeat to learn
/// of the new leader.
#[test]
fn a_leader_that_has_just_won_is_known_at_once() {
    for seed in 0..20 {
        let (led, followed) = in_world(seed, false, without_faults, transfer);
        assert!(
            followed < HEARTBEAT / 2,
            "seed {seed}: led after {led:?}, followed by all after {followed:?}"
        );
    }
}
