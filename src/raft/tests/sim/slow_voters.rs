//! Elections in which members with fast disks need the votes of members with slow ones.

use crate::clients::CallResult;
use crate::faults::set_disk_speed;
use crate::lasting::{Fault, longest_wait};
use crate::leader_transfer::{calm, led_by_first};
use crate::machine::{DiskSpeed, ELECTION, FAST_DISK};
use crate::slow::put;
use crate::world::{World, in_world};
use futures_util::future::join_all;
use quorate_raft::Node;
use quorate_store::command::Command;
use quorate_types::MemberId;
use quorate_types::proto::quorate::MemberRemove;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const SYNC: Duration = Duration::from_millis(800);

/// A timeout, an election with a split vote, one that succeeds, and a write.
const TWO_ELECTIONS: Duration = ELECTION.saturating_add(SYNC.saturating_mul(5));

fn slow_down(world: &World, members: impl IntoIterator<Item = u64>) {
    let sync_ms = SYNC.as_millis() as u64;
    let slow = DiskSpeed {
        sync_min_ms: sync_ms,
        sync_ms,
        ..FAST_DISK
    };
    for member in members {
        set_disk_speed(world, member, slow);
    }
}

/// Cuts all links until no member leads, and heals them.
async fn partition(world: &World) {
    for one in 1..=world.plan.members {
        (1..one).for_each(|other| Fault::Cut(one, other).inject(world));
    }
    sleep(6 * ELECTION).await;
    world.env.net.heal();
}

#[test]
fn fast_candidates_do_not_spoil_an_election_that_waits_for_a_slow_voter() {
    for seed in 0..4 {
        in_world(seed, false, calm(5), async |world| {
            led_by_first(&world).await;
            slow_down(&world, 3..=5);
            partition(&world).await;
            let waited = longest_wait(&world, 1, 12 * ELECTION).await;
            assert!(waited < TWO_ELECTIONS, "seed {seed}: {waited:?}");
        });
    }
}

/// Lets the fast member 1 lead, and makes the others report their slow syncs.
async fn led_by_the_only_fast_member(world: &Arc<World>) {
    led_by_first(world).await;
    slow_down(world, 2..=world.plan.members);
    put(world, 1).await;
    sleep(ELECTION).await;
}

/// The successor needs the vote of the other slow member.
#[test]
fn a_transfer_has_one_target_until_that_has_had_time_to_vote() {
    for seed in 0..4 {
        in_world(seed, false, calm(4), async |world| {
            led_by_the_only_fast_member(&world).await;
            Fault::Down(2).inject(&world);
            sleep(2 * ELECTION).await;
            let term = || world.serving(1).unwrap().1.term();
            let before = term();
            let step_down = |_, node: Arc<Node>| async move { node.step_down(2 * ELECTION).await };
            world.call(1, 4 * SYNC, step_down).await;
            sleep(5 * SYNC).await;
            assert!(matches!(world.leader(), Some(3 | 4)), "seed {seed}");
            assert_eq!(term(), before + 1, "seed {seed}");
        });
    }
}

/// The others campaign before the successor has synced its vote, so each transfer ends with a split vote.
#[test]
fn a_stopping_leader_that_wins_again_leaves_without_a_transfer() {
    for seed in 0..4 {
        in_world(seed, false, calm(5), async |world| {
            led_by_the_only_fast_member(&world).await;
            let leave = |_, node: Arc<Node>| async move {
                while !node.may_leave().await {
                    sleep(ELECTION / 5).await;
                }
            };
            let left = world.call(1, 30 * ELECTION, leave).await;
            assert!(matches!(left, CallResult::Done(())), "seed {seed}");
        });
    }
}

fn remove(id: u64) -> Command {
    Command::MemberRemove(MemberRemove { id, strict: false })
}

#[test]
fn a_removed_leader_that_wins_again_removes_itself() {
    for seed in 0..4 {
        in_world(seed, false, calm(5), async |world| {
            led_by_the_only_fast_member(&world).await;
            world.removing.lock().insert(1);
            tokio::spawn(world.clone().reap_exited());
            world.command(1, 4 * SYNC, remove(1)).await;
            let terms_led = async {
                let mut terms = BTreeSet::new();
                for _ in 0..40 * 10 {
                    if world.leader() == Some(1) {
                        terms.extend(world.serving(1).map(|(_, node)| node.term()));
                    }
                    sleep(ELECTION / 10).await;
                }
                terms
            };
            let (terms, waited) = tokio::join!(terms_led, longest_wait(&world, 3, 40 * ELECTION));
            assert!(terms.len() <= 2, "seed {seed}: it has led in the terms {terms:?}");
            // The others elect a leader before the removal, and again after it.
            assert!(waited < 2 * TWO_ELECTIONS, "seed {seed}: {waited:?}");
            assert!(world.serving(1).is_none(), "seed {seed}");
        });
    }
}

/// The joint configuration needs the votes of both members that stay.
#[test]
fn removed_members_that_win_an_election_finish_their_removal() {
    const REMOVED: [u64; 3] = [1, 2, 3];
    for seed in 0..4 {
        in_world(seed, false, calm(5), async |world| {
            led_by_first(&world).await;
            slow_down(&world, 4..=5);
            world.removing.lock().extend(REMOVED);
            tokio::spawn(world.clone().reap_exited());
            let removals = REMOVED.map(|id| world.command(1, ELECTION, remove(id)));
            let is_joint = |id| world.serving(id).is_none_or(|(_, node)| !node.is_quorum(|id| id <= 3));
            let interrupt = async {
                while !REMOVED.into_iter().all(is_joint) {
                    sleep(Duration::from_millis(1)).await;
                }
                partition(&world).await;
            };
            tokio::join!(join_all(removals), interrupt);
            let waited = longest_wait(&world, 4, 40 * ELECTION).await;
            assert!(waited < 2 * TWO_ELECTIONS, "seed {seed}: {waited:?}");
            let (_, node) = world.serving(4).unwrap();
            for id in REMOVED {
                // The partition may have kept a removal from being committed.
                let is_removed = node.store().is_removed(MemberId(id));
                assert_eq!(world.serving(id).is_none(), is_removed, "seed {seed}, member {id}");
            }
        });
    }
}
