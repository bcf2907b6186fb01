//! Measures how long a transfer of leadership takes when there are no faults, and checks what a slow one reports.

use crate::clients::CallResult;
use crate::faults::set_disk_speed;
use crate::machine::{ELECTION, FAST_DISK, HANGING_DISK, HEARTBEAT};
use crate::net::Event;
use crate::operator::remove;
use crate::plan::{Faults, Plan};
use crate::world::{World, in_world};
use quorate_raft::Node;
use quorate_store::command::Command;
use quorate_types::proto::etcdserverpb::PutRequest;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub fn without_faults(plan: &mut Plan) {
    plan.members = 3;
    plan.faults = Faults::default();
    plan.duplicates = 0;
    plan.priorities.clear();
}

/// Starts the members and returns the leader, long after its election.
pub async fn settled(world: &World) -> u64 {
    let members = world.plan.members;
    (1..=members).for_each(|member| world.start(member));
    while world
        .leader()
        .is_none_or(|leader| world.followed(leader) < members as usize)
    {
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

/// Transfers leadership while all disks hang for a moment during the election. Returns whether the
/// transfer has reported success, and whether the target leads in the end.
async fn transfer_with_a_slow_election(world: Arc<World>) -> (bool, bool) {
    let leader = settled(&world).await;
    let target = 1 + leader % 3;
    let hang = async {
        world.env.net.next_event(Event::VoteRequested).await.unwrap();
        (1..=3).for_each(|member| set_disk_speed(&world, member, HANGING_DISK));
        sleep(ELECTION * 3 / 5).await;
        (1..=3).for_each(|member| set_disk_speed(&world, member, FAST_DISK));
    };
    let transfer = move |_, node: Arc<Node>| async move { node.transfer(target, 10 * ELECTION).await };
    let (result, ()) = tokio::join!(world.call(leader, 20 * ELECTION, transfer), hang);
    sleep(ELECTION).await;
    (
        matches!(result, CallResult::Done(Ok(()))),
        world.leader() == Some(target),
    )
}

#[test]
fn a_transfer_whose_election_is_slow_reports_its_true_result() {
    let results: Vec<_> = (0..10)
        .map(|seed| in_world(seed, false, without_faults, transfer_with_a_slow_election))
        .collect();
    assert!(results.iter().all(|(reported, leads)| reported == leads), "{results:?}");
    assert!(results.contains(&(true, true)), "{results:?}");
}

/// Removes the leader's last peer, and asks the leader to step down after `delay`. Checks that writes go on. Returns
/// true if the leader has begun a new term although its peer never led.
async fn step_down_during_a_removal(world: Arc<World>, delay: Duration) -> bool {
    let leader = settled(&world).await;
    let first_peer = 1 + leader % 3;
    let last_peer = 1 + first_peer % 3;
    remove(&world, first_peer).await;
    sleep(4 * ELECTION).await;
    let term = async || {
        let read = |_, node: Arc<Node>| async move { node.leadership().borrow().term };
        match world.call(leader, ELECTION, read).await {
            CallResult::Done(term) => term,
            _ => panic!("the leader has ended"),
        }
    };
    let term_before = term().await;
    let step_down = async {
        sleep(delay).await;
        let step_down = |_, node: Arc<Node>| async move { node.step_down(ELECTION).await };
        let _ = world.call(leader, 4 * ELECTION, step_down).await;
    };
    let peer_has_led = async {
        let begun = Instant::now();
        while begun.elapsed() < 4 * ELECTION {
            if world.leader() == Some(last_peer) {
                return true;
            }
            sleep(Duration::from_millis(1)).await;
        }
        false
    };
    let ((), (), peer_has_led) = tokio::join!(remove(&world, last_peer), step_down, peer_has_led);
    let put = Command::Put(PutRequest {
        key: "after".into(),
        ..Default::default()
    });
    let written = world.command(leader, 10 * ELECTION, put).await;
    assert!(matches!(written, CallResult::Done(Ok(_))), "no write after {delay:?}");
    !peer_has_led && term().await > term_before
}

#[test]
fn the_only_voter_recovers_from_a_transfer_to_a_removed_one() {
    let recoveries = (0..30).filter(|delay_ms| {
        let delay = Duration::from_millis(*delay_ms);
        in_world(0, false, without_faults, |world| {
            step_down_during_a_removal(world, delay)
        })
    });
    assert_ne!(recoveries.count(), 0, "no transfer began after the removal");
}
