//! Measures how long a transfer of leadership takes when there are no faults, and checks what a slow one reports.

use crate::clients::CallResult;
use crate::faults::set_disk_speed;
use crate::lasting::{Fault, longest_wait};
use crate::machine::{ELECTION, FAST_DISK, HANGING_DISK, HEARTBEAT};
use crate::net::{Channel, Event, LANES};
use crate::plan::{Faults, Plan};
use crate::slow::put;
use crate::world::{World, in_world};
use quorate_raft::Node;
use quorate_store::command::Command;
use quorate_types::proto::quorate::MemberRemove;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

pub fn without_faults(plan: &mut Plan) {
    plan.members = 3;
    plan.quiet = false;
    plan.slow = None;
    plan.apply_window = 4096;
    plan.faults = Faults::default();
    plan.duplicates = 0;
    plan.priorities.clear();
}

/// The plan of a scripted test with this many members, and the server's limits.
pub fn calm(members: u64) -> impl FnOnce(&mut Plan) {
    move |plan| {
        without_faults(plan);
        plan.calm();
        plan.members = members;
    }
}

/// Starts the members, and makes the first one the leader.
pub async fn led_by_first(world: &World) {
    let leader = settled(world).await;
    let transfer = |_, node: Arc<Node>| async move { node.transfer(1, 4 * ELECTION).await };
    assert!(matches!(
        world.call(leader, 5 * ELECTION, transfer).await,
        CallResult::Done(Ok(()))
    ));
    sleep(ELECTION).await;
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

/// The removal of the only other voter takes effect while the leader waits for that voter to catch up.
#[test]
fn the_only_voter_recovers_from_a_transfer_to_a_removed_one() {
    in_world(0, false, calm(2), async |world| {
        led_by_first(&world).await;
        let (_, leader) = world.serving(1).unwrap();
        let term = leader.term();
        Fault::ApplyHangs(1).inject(&world);
        let remove = Command::MemberRemove(MemberRemove { id: 2, strict: false });
        assert!(matches!(
            world.command(2, ELECTION, remove).await,
            CallResult::Done(Ok((_, Ok(_))))
        ));
        let [_, log_lane, _] = LANES;
        let [entries, _] = Channel::pair(1, 2, log_lane);
        world.env.net.hold(entries);
        assert!(timeout(HEARTBEAT / 2, put(&world, 1)).await.is_err());
        let transfer = |_, node: Arc<Node>| async move { node.transfer(2, ELECTION).await };
        let apply_removal = async {
            sleep(HEARTBEAT / 2).await;
            set_disk_speed(&world, 1, FAST_DISK);
        };
        tokio::join!(world.call(1, 2 * ELECTION, transfer), apply_removal);
        assert!(!leader.has_vote(2));
        timeout(5 * ELECTION, put(&world, 1)).await.unwrap();
        assert!(leader.term() > term, "no transfer began after the removal");
    });
}

/// The links return as a star around the leader, so that only it can win. All others have a greater rank.
#[test]
fn a_leader_whose_transfer_has_failed_does_not_yield_for_good() {
    for seed in 0..4 {
        in_world(seed, false, calm(5), async |world| {
            led_by_first(&world).await;
            for one in 1..5 {
                (one + 1..=5).for_each(|other| Fault::Cut(one, other).inject(&world));
            }
            let transfer = |_, node: Arc<Node>| async move { node.transfer(2, ELECTION).await };
            assert!(matches!(
                world.call(1, 2 * ELECTION, transfer).await,
                CallResult::Done(Err(_))
            ));
            sleep(4 * ELECTION).await;
            for other in 3..=5 {
                world.env.net.cut(1, other, false);
                world.env.net.cut(other, 1, false);
            }
            assert!(
                longest_wait(&world, 1, 16 * ELECTION).await < 12 * ELECTION,
                "seed {seed}"
            );
        });
    }
}

/// The leader campaigns while its followers can't sync, and can win because it has the greatest id. If the other follower
/// wins, the transfer fails, because only a leader can hand over.
#[test]
fn a_transfer_goes_on_if_stalled_disks_have_let_the_leader_win_again() {
    for seed in 8..16 {
        in_world(seed, false, calm(3), async |world| {
            led_by_first(&world).await;
            let to = |target| move |_, node: Arc<Node>| async move { node.transfer(target, 14 * ELECTION).await };
            let result = world.call(1, 20 * ELECTION, to(3)).await;
            assert!(matches!(result, CallResult::Done(Ok(()))));
            sleep(ELECTION).await;
            (1..=2).for_each(|member| set_disk_speed(&world, member, HANGING_DISK));
            let recover = async {
                sleep(ELECTION * (3 + 2 * (seed as u32 % 4)) / 2).await;
                (1..=2)
                    .rev()
                    .for_each(|member| set_disk_speed(&world, member, FAST_DISK));
            };
            tokio::join!(world.call(3, 20 * ELECTION, to(1)), recover);
            sleep(ELECTION).await;
            assert!(matches!(world.leader(), Some(1 | 2)), "seed {seed}");
        });
    }
}
