//! Members that are short of CPU or lose packets, with the server's default timeouts.

use crate::lasting::longest_wait;
use crate::leader_transfer::{calm, led_by_first};
use crate::plan::{Plan, Slow};
use crate::world::{World, in_world};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const RECOVERY_TIME: Duration = Duration::from_secs(15);

/// The first member has the highest priority, which must not bring leadership back to it.
fn preferring_first(members: u64) -> impl FnOnce(&mut Plan) {
    move |plan| {
        calm(members)(plan);
        plan.slow = Some(Slow::default());
        plan.priorities = vec![2];
    }
}

/// Lets a member run for a twentieth of the time, whenever `is_starved` holds.
fn starve_while(world: &Arc<World>, member: u64, is_starved: impl Fn(&World) -> bool + Send + 'static) {
    let (instance, _) = world.serving(member).unwrap();
    let world = world.clone();
    tokio::spawn(async move {
        loop {
            if is_starved(&world) {
                instance.process.stop();
            }
            sleep(Duration::from_millis(380)).await;
            instance.process.resume();
            sleep(Duration::from_millis(20)).await;
        }
    });
}

fn starve(world: &Arc<World>, member: u64) {
    starve_while(world, member, |_| true);
}

fn lose_packets(world: &Arc<World>, member: u64) {
    (1..=world.plan.members).for_each(|other| world.env.net.lose_packets(member, other, 5));
}

/// The number of elections while a client works at member 2 for `period`.
async fn elections_within(world: &Arc<World>, period: Duration) -> usize {
    let before = world.env.leaders.lock().len();
    longest_wait(world, 2, period).await;
    world.env.leaders.lock().len() - before
}

#[test]
fn a_starved_or_lossy_leader_hands_over_once() {
    for (seed, (members, one_way_ms)) in (0..).zip([(3, 0), (5, 15)].repeat(2)) {
        for fault in [starve, lose_packets] {
            in_world(seed, false, preferring_first(members), async |world| {
                world.env.net.set_far(one_way_ms);
                led_by_first(&world).await;
                sleep(RECOVERY_TIME).await;
                let usual = longest_wait(&world, 2, RECOVERY_TIME / 5).await;
                fault(&world, 1);
                assert_eq!(elections_within(&world, RECOVERY_TIME).await, 1, "seed {seed}");
                let after = longest_wait(&world, 2, RECOVERY_TIME).await;
                assert!(after <= 2 * usual, "seed {seed}: {usual:?}, then {after:?}");
                assert_eq!(elections_within(&world, RECOVERY_TIME).await, 0, "seed {seed}");
            });
        }
    }
}

#[test]
fn a_cluster_keeps_its_leader_if_all_are_slow_or_only_a_follower() {
    for (seed, slow) in (0..).zip([&[1, 2, 3][..], &[2, 3], &[3]]) {
        for fault in [starve, lose_packets] {
            in_world(seed, false, preferring_first(3), async |world| {
                led_by_first(&world).await;
                slow.iter().for_each(|member| fault(&world, *member));
                assert_eq!(elections_within(&world, 4 * RECOVERY_TIME).await, 0, "{slow:?}");
            });
        }
    }
}

/// As with a CPU limit that suffices for a follower, and not for a leader.
#[test]
fn leadership_stops_moving_if_the_stalls_follow_it() {
    let equal = |plan: &mut Plan| {
        preferring_first(3)(plan);
        plan.priorities.clear();
    };
    in_world(0, false, equal, async |world| {
        led_by_first(&world).await;
        for member in 1..=3 {
            starve_while(&world, member, move |world| world.leader() == Some(member));
        }
        assert_eq!(elections_within(&world, 8 * RECOVERY_TIME).await, 1);
    });
}
