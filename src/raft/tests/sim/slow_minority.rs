//! A minority's disks are slow or hang. No client may wait for them.

use crate::clients::CallResult;
use crate::faults::set_disk_speed;
use crate::leader_transfer::{calm, settled};
use crate::machine::{Crash, DiskSpeed, ELECTION, FAST_DISK, HANGING_DISK};
use crate::slow::put;
use crate::world::{World, in_world};
use quorate_store::command::Command;
use quorate_types::proto::etcdserverpb::{PutRequest, RangeRequest};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const SLOW_DISK: DiskSpeed = DiskSpeed {
    sync_ms: 400,
    commit_ms: 1000,
    ..FAST_DISK
};

/// A write needs up to four messages and a sync, and a read four messages. Each takes up to 3 ms.
const HEALTHY_MAX: Duration = Duration::from_millis(20);

const UNSYNCED_BYTES: usize = 1 << 20;

/// The longest write or read through any of `members`, of all that they get one after the other within `period`.
async fn longest_request(world: &Arc<World>, members: &[u64], period: Duration) -> Duration {
    let begun = Instant::now();
    let mut longest = Duration::ZERO;
    while begun.elapsed() < period {
        for member in members {
            longest = longest.max(put(world, *member).await);
            let get = RangeRequest {
                key: "key".into(),
                ..Default::default()
            };
            let called = Instant::now();
            assert!(matches!(world.range(*member, period, get).await, CallResult::Done(_)));
            longest = longest.max(called.elapsed());
        }
    }
    longest
}

/// The largest minority: the leader and its neighbours, or only followers.
fn minority(world: &World, leader: u64, has_leader: bool) -> Vec<u64> {
    let members = world.plan.members;
    let first = leader + u64::from(!has_leader);
    (first..first + members / 2).map(|n| 1 + (n - 1) % members).collect()
}

#[test]
fn clients_of_a_slow_or_hanging_minority_do_not_wait() {
    for (members, has_leader) in [(3, false), (3, true), (5, false), (5, true)] {
        for disk_speed in [SLOW_DISK, HANGING_DISK] {
            let longest = in_world(0, false, calm(members), async |world| {
                let slow = minority(&world, settled(&world).await, has_leader);
                slow.iter()
                    .for_each(|member| set_disk_speed(&world, *member, disk_speed));
                longest_request(&world, &slow, 3 * ELECTION).await
            });
            let case = format!("{members} members, leader: {has_leader}, {disk_speed:?}");
            assert!(longest <= HEALTHY_MAX, "{case}: {longest:?}");
        }
    }
}

/// The log has a disk of its own, so the store could commit.
#[test]
fn a_member_that_has_applied_more_than_it_has_synced_survives_a_power_loss() {
    let hanging_log = DiskSpeed {
        log_hangs: true,
        ..FAST_DISK
    };
    for seed in 0..6 {
        in_world(seed, false, calm(3), async |world| {
            let member = minority(&world, settled(&world).await, seed % 2 == 0)[0];
            let store = || world.serving(member).unwrap().0.store.clone();
            let synced = store().applied_index();
            set_disk_speed(&world, member, hanging_log);
            longest_request(&world, &[member], ELECTION).await;
            assert!(store().applied_index() > synced + 10);
            assert_eq!(store().durable().last.index, synced);
            let acknowledged = store().revision();
            world.crash(member, Crash::Power);
            set_disk_speed(&world, member, FAST_DISK);
            world.start(member);
            put(&world, member).await;
            assert!(store().revision() > acknowledged);
            assert_eq!(world.env.trace.failure(), None);
        });
    }
}

/// Writes 24 MiB through a healthy member while the disk of another hangs. Returns the most that the latter has held
/// without a sync, and the longest write.
async fn flood(world: Arc<World>, hangs_leader: bool) -> (usize, Duration) {
    let hanging = minority(&world, settled(&world).await, hangs_leader)[0];
    let (_, node) = world.serving(hanging).unwrap();
    set_disk_speed(&world, hanging, HANGING_DISK);
    let mut unsynced = 0;
    let mut longest = Duration::ZERO;
    for _ in 0..96 {
        let put = Command::Put(PutRequest {
            key: "key".into(),
            value: vec![b'v'; 256 << 10].into(),
            ..Default::default()
        });
        let called = Instant::now();
        let written = world.command(1 + hanging % 3, 20 * ELECTION, put).await;
        assert!(matches!(written, CallResult::Done(Ok(_))));
        longest = longest.max(called.elapsed());
        unsynced = unsynced.max(node.wal().unsynced_bytes());
    }
    (unsynced, longest)
}

#[test]
fn a_follower_whose_disk_hangs_holds_one_window_of_entries() {
    let (unsynced, longest) = in_world(0, false, calm(3), |world| flood(world, false));
    assert!((15 << 20..17 << 20).contains(&unsynced), "{unsynced}");
    assert!(longest <= HEALTHY_MAX, "{longest:?}");
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_when_its_memory_is_used_up() {
    let (unsynced, longest) = in_world(0, false, calm(3), |world| flood(world, true));
    assert!((UNSYNCED_BYTES..2 * UNSYNCED_BYTES).contains(&unsynced), "{unsynced}");
    assert!(longest < ELECTION, "{longest:?}");
}

#[test]
fn a_leader_whose_disk_hangs_for_long_hands_over() {
    in_world(0, false, calm(3), async |world| {
        let leader = settled(&world).await;
        set_disk_speed(&world, leader, HANGING_DISK);
        let longest = longest_request(&world, &[1 + leader % 3], 8 * ELECTION).await;
        assert!(longest < ELECTION / 5, "{longest:?}");
        assert_ne!(world.leader(), Some(leader));
        set_disk_speed(&world, leader, FAST_DISK);
        sleep(ELECTION).await;
        assert!(put(&world, leader).await <= HEALTHY_MAX);
    });
}

/// No other member could be elected, and reads need no disk.
#[test]
fn a_leader_stays_when_all_disks_hang() {
    in_world(0, false, calm(3), async |world| {
        let leader = settled(&world).await;
        (1..=3).for_each(|member| set_disk_speed(&world, member, HANGING_DISK));
        assert!(timeout(12 * ELECTION, put(&world, leader)).await.is_err());
        for member in 1..=3 {
            let get = RangeRequest {
                key: "key".into(),
                ..Default::default()
            };
            assert!(matches!(
                world.range(member, HEALTHY_MAX, get).await,
                CallResult::Done(_)
            ));
        }
    });
}
