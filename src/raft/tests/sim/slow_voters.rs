//! Elections in which members with fast disks need the votes of members with slow ones.

use crate::faults::set_disk_speed;
use crate::lasting::{Fault, longest_wait};
use crate::leader_transfer::{calm, led_by_first};
use crate::machine::{DiskSpeed, ELECTION, FAST_DISK};
use crate::world::{World, in_world};
use futures_util::future::join_all;
use quorate_store::command::Command;
use quorate_types::MemberId;
use quorate_types::proto::quorate::MemberRemove;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const SYNC: Duration = Duration::from_millis(800);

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

/// At worst, the first election has a split vote, and the second one succeeds.
#[test]
fn fast_candidates_do_not_spoil_an_election_that_waits_for_a_slow_voter() {
    for seed in 0..4 {
        in_world(seed, false, calm(5), async |world| {
            led_by_first(&world).await;
            slow_down(&world, 3..=5);
            partition(&world).await;
            let waited = longest_wait(&world, 1, 12 * ELECTION).await;
            assert!(waited < ELECTION + 5 * SYNC, "seed {seed}: {waited:?}");
        });
    }
}

fn remove(id: u64) -> Command {
    Command::MemberRemove(MemberRemove { id, strict: false })
}

async fn assert_served_without(world: &Arc<World>, member: u64, removed: &[u64], seed: u64) {
    let waited = longest_wait(world, member, 40 * ELECTION).await;
    assert!(waited < 2 * (ELECTION + 5 * SYNC), "seed {seed}: {waited:?}");
    let (_, node) = world.serving(member).unwrap();
    for id in removed {
        // A partition may have kept a removal from being committed.
        let is_removed = node.store().is_removed(MemberId(*id));
        assert_eq!(world.serving(*id).is_none(), is_removed, "seed {seed}, member {id}");
    }
}

/// Every election needs the votes of both slow members, so a transfer fails if both campaign.
#[test]
fn a_removed_leader_whose_transfer_fails_removes_itself() {
    for seed in 0..4 {
        in_world(seed, false, calm(4), async |world| {
            led_by_first(&world).await;
            slow_down(&world, 3..=4);
            Fault::Down(2).inject(&world);
            world.removing.lock().insert(1);
            tokio::spawn(world.clone().reap_exited());
            world.command(1, 4 * SYNC, remove(1)).await;
            assert_served_without(&world, 3, &[1], seed).await;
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
            assert_served_without(&world, 4, &REMOVED, seed).await;
        });
    }
}
