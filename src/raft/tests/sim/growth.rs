//! A cluster grows and shrinks under steady writes, with clients at every member.

use crate::clients::{CallResult, Client};
use crate::faults::set_disk_speed;
use crate::lasting::Fault;
use crate::leader_transfer::{calm, led_by_first, settled};
use crate::machine::{DiskSpeed, ELECTION, FAST_DISK, HANGING_DISK};
use crate::net::{Channel, LANES};
use crate::operator::{add, promote};
use crate::slow::put;
use crate::world::{World, in_world};
use quorate_kit::check::Request;
use quorate_raft::Node;
use quorate_store::command::Command;
use quorate_store::planted_bugs::{Bug, plant};
use quorate_types::proto::quorate::{MemberPromote, MemberRemove};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The time for a new member to start, catch up and get its vote.
const VOTE_TIMEOUT: Duration = ELECTION.saturating_mul(16);

/// Grows a cluster of one member to three.
pub async fn run(world: &Arc<World>) -> Result<(), String> {
    let random = &world.faults;
    let slow_apply = DiskSpeed {
        apply_ms: random.below(12),
        ..FAST_DISK
    };
    set_disk_speed(world, 1, slow_apply);
    for member in 2..=3 {
        grow(world, member, random.chance(50), random.below(400)).await?;
    }
    set_disk_speed(world, 1, FAST_DISK);
    Ok(())
}

/// Adds a member whose syncs take `sync_ms`, and whose responses are slow too, until it has its vote.
async fn grow(world: &Arc<World>, member: u64, as_learner: bool, sync_ms: u64) -> Result<(), String> {
    let mut clients = JoinSet::new();
    for _ in 0..2 {
        let world = world.clone();
        clients.spawn(async move {
            loop {
                put(&world, 1).await;
            }
        });
    }
    add(world, member, as_learner, (1..=member).collect()).await;
    let slow = DiskSpeed {
        sync_min_ms: sync_ms,
        sync_ms,
        ..FAST_DISK
    };
    set_disk_speed(world, member, slow);
    world.env.net.slow(member, 1, sync_ms / 3);
    world.start(member);
    let deadline = tokio::time::Instant::now() + VOTE_TIMEOUT;
    let mut client = Client::new(100 + member as usize, world.clone());
    while !node(world, 1).has_vote(member) {
        if tokio::time::Instant::now() > deadline {
            return Err(format!("{member} gets no vote with syncs of {sync_ms} ms"));
        }
        let write = Request::Put(client.value());
        client.record(member, "k/0".into(), write).await;
        client
            .record(1, "k/0".into(), Request::Get { serializable: false })
            .await;
        if as_learner && world.faults.chance(10) {
            promote(world, member).await;
        }
    }
    world.env.net.slow(member, 1, 0);
    set_disk_speed(world, member, FAST_DISK);
    Ok(())
}

fn node(world: &World, member: u64) -> Arc<Node> {
    world.serving(member).unwrap().1
}

#[test]
fn a_slow_member_of_a_busy_cluster_gets_its_vote_and_stands_in_for_another() {
    let scenario = |as_learner| {
        in_world(0, false, calm(2), async |world| {
            led_by_first(&world).await;
            grow(&world, 3, as_learner, 400).await?;
            Fault::Down(2).inject(&world);
            timeout(2 * ELECTION, put(&world, 1))
                .await
                .map_err(|_| "no write".to_owned())
        })
    };
    for as_learner in [false, true] {
        scenario(as_learner).unwrap();
        plant(Some(Bug::CaughtUpByEntries));
        assert!(scenario(as_learner).unwrap_err().contains("no vote"));
        plant(None);
    }
}

#[test]
fn a_member_that_applies_without_syncing_is_listed_as_a_learner() {
    in_world(0, false, calm(1), async |world| {
        settled(&world).await;
        add(&world, 2, true, [1, 2].into()).await;
        world.start(2);
        put(&world, 2).await;
        set_disk_speed(&world, 2, HANGING_DISK);
        put(&world, 2).await;
        assert_eq!(node(&world, 1).is_in_sync(2).await, Ok(false));
        let promote = Command::MemberPromote(MemberPromote { id: 2, strict: false });
        assert!(matches!(
            world.command(1, ELECTION, promote).await,
            CallResult::Done(Ok((_, Ok(_))))
        ));
        let is_learner = || [node(&world, 1).members()[1].is_learner, node(&world, 2).is_learner(2)];
        sleep(4 * ELECTION).await;
        assert_eq!(is_learner(), [true, true]);
        set_disk_speed(&world, 2, FAST_DISK);
        sleep(ELECTION).await;
        assert_eq!(is_learner(), [false, false]);
    });
}

/// One of two voters is removed, and the two lose contact before raft's membership has changed. The removed one must
/// still be there to vote when the network heals.
#[test]
fn a_removed_voter_waits_for_the_only_other_one() {
    in_world(0, false, calm(2), async |world| {
        led_by_first(&world).await;
        Fault::ApplyHangs(1).inject(&world);
        let remove = Command::MemberRemove(MemberRemove { id: 2, strict: false });
        assert!(matches!(
            world.command(2, ELECTION, remove).await,
            CallResult::Done(Ok((_, Ok(_))))
        ));
        Fault::Cut(1, 2).inject(&world);
        // While its lease lasts, the leader could complete the removal alone.
        sleep(2 * ELECTION).await;
        set_disk_speed(&world, 1, FAST_DISK);
        sleep(Duration::from_secs(30)).await;
        let (removed, _) = world.serving(2).unwrap();
        assert!(node(&world, 1).has_vote(2));
        assert_eq!(*removed.ending.lock(), None);
        world.env.net.heal();
        timeout(16 * ELECTION, put(&world, 1)).await.unwrap();
        sleep(4 * ELECTION).await;
        assert!(removed.ending.lock().is_some());
    });
}

/// The remaining voters would be a quorum, but one of them is down.
#[test]
fn a_removed_voter_stands_in_for_one_that_is_down() {
    in_world(0, false, calm(4), async |world| {
        led_by_first(&world).await;
        Fault::Down(4).inject(&world);
        Fault::ApplyHangs(1).inject(&world);
        let remove = Command::MemberRemove(MemberRemove { id: 2, strict: false });
        assert!(matches!(
            world.command(2, ELECTION, remove).await,
            CallResult::Done(Ok((_, Ok(_))))
        ));
        Fault::Cut(3, 1).inject(&world);
        Fault::Cut(3, 2).inject(&world);
        sleep(2 * ELECTION).await;
        set_disk_speed(&world, 1, FAST_DISK);
        sleep(Duration::from_secs(30)).await;
        let (removed, _) = world.serving(2).unwrap();
        assert!(node(&world, 1).has_vote(2));
        assert_eq!(*removed.ending.lock(), None);
        world.env.net.heal();
        timeout(16 * ELECTION, put(&world, 1)).await.unwrap();
        sleep(4 * ELECTION).await;
        assert!(removed.ending.lock().is_some());
    });
}

/// The other two commit the removal before its entry reaches the removed member.
#[test]
fn a_member_responds_to_its_own_removal() {
    in_world(0, false, calm(3), async |world| {
        led_by_first(&world).await;
        let [_, log_lane, _] = LANES;
        let [entries, _] = Channel::pair(1, 2, log_lane);
        world.env.net.hold(entries);
        let release = async {
            sleep(ELECTION / 8).await;
            assert!(node(&world, 1).has_vote(2), "the leader has not waited");
            world.env.net.release_all();
        };
        let remove = Command::MemberRemove(MemberRemove { id: 2, strict: false });
        let (removed, ()) = tokio::join!(world.command(2, ELECTION, remove), release);
        assert!(matches!(removed, CallResult::Done(Ok((_, Ok(_))))));
    });
}
