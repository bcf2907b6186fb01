//! Two sites and a cheap third member, with 30 ms between the sites.

use crate::clients::CallResult;
use crate::faults::set_disk_speed;
use crate::lasting::{Fault, check_progress};
use crate::leader_transfer::{settled, without_faults};
use crate::machine::{Crash, ELECTION, FAST_DISK, HANGING_DISK};
use crate::plan::Plan;
use crate::slow::put;
use crate::world::{World, in_world};
use quorate_raft::Node;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const MAIN: u64 = 1;
const SECOND: u64 = 2;
/// It has the highest id, which would win a tie.
const THIRD: u64 = 3;

const ONE_WAY_MS: u64 = 30;

/// Time for a member to start, keep up for five election timeouts, and take over.
const RETURN_TIME: Duration = ELECTION.saturating_mul(10);

fn two_sites(plan: &mut Plan) {
    without_faults(plan);
    plan.calm();
    plan.priorities = vec![2, 1, 0];
}

async fn start(world: &Arc<World>) {
    world.env.net.set_far(ONE_WAY_MS);
    settled(world).await;
    write_for(world, RETURN_TIME).await;
    assert_eq!(world.leader(), Some(MAIN));
}

/// Returns the longest write, and the number of elections.
async fn write_for(world: &Arc<World>, period: Duration) -> (Duration, usize) {
    let terms = world.env.leaders.lock().len();
    let begun = Instant::now();
    let mut longest = Duration::ZERO;
    while begun.elapsed() < period {
        longest = longest.max(put(world, THIRD).await);
    }
    (longest, world.env.leaders.lock().len() - terms)
}

#[test]
fn leadership_returns_once_and_stays() {
    for seed in 0..6 {
        let how = if seed % 2 == 0 { Crash::Kill } else { Crash::Power };
        in_world(seed, false, two_sites, async |world| {
            start(&world).await;
            world.crash(MAIN, how);
            let (_, elections) = write_for(&world, RETURN_TIME).await;
            assert_eq!(world.leader(), Some(SECOND), "seed {seed}");
            // The third member goes first only if it has an entry that the second lacks.
            assert!(elections <= 2, "seed {seed}: {elections}");
            world.start(MAIN);
            let (longest, elections) = write_for(&world, 6 * RETURN_TIME).await;
            assert_eq!((world.leader(), elections), (Some(MAIN), 1), "seed {seed}");
            assert!(
                longest < Duration::from_millis(15 * ONE_WAY_MS),
                "seed {seed}: {longest:?}"
            );
        });
    }
}

#[test]
fn the_third_member_leads_only_until_another_has_caught_up() {
    in_world(0, false, two_sites, async |world| {
        start(&world).await;
        world.crash(SECOND, Crash::Kill);
        write_for(&world, ELECTION).await;
        world.crash(MAIN, Crash::Kill);
        world.start(SECOND);
        put(&world, SECOND).await;
        assert_eq!(world.leader(), Some(THIRD), "only it has all writes");
        write_for(&world, RETURN_TIME).await;
        assert_eq!(world.leader(), Some(SECOND));
    });
}

#[test]
fn leadership_does_not_return_to_a_hanging_disk() {
    in_world(0, false, two_sites, async |world| {
        start(&world).await;
        set_disk_speed(&world, MAIN, HANGING_DISK);
        let (_, elections) = write_for(&world, 6 * RETURN_TIME).await;
        assert_eq!((world.leader(), elections), (Some(SECOND), 1));
        set_disk_speed(&world, MAIN, FAST_DISK);
        write_for(&world, 2 * RETURN_TIME).await;
        assert_eq!(world.leader(), Some(MAIN));
    });
}

#[test]
fn a_stopping_leader_passes_over_a_preferred_voter_whose_disk_hangs() {
    in_world(0, false, two_sites, async |world| {
        start(&world).await;
        set_disk_speed(&world, SECOND, HANGING_DISK);
        put(&world, MAIN).await;
        sleep(ELECTION).await;
        let step_down = |_, node: Arc<Node>| async move { node.step_down(ELECTION / 2).await };
        assert!(matches!(
            world.call(MAIN, 2 * ELECTION, step_down).await,
            CallResult::Done(true)
        ));
        assert_eq!(world.leader(), Some(THIRD));
    });
}

#[test]
fn a_member_in_a_crash_loop_gets_no_leadership() {
    in_world(0, false, two_sites, async |world| {
        start(&world).await;
        world.crash(MAIN, Crash::Kill);
        write_for(&world, RETURN_TIME).await;
        for _ in 0..5 {
            world.start(MAIN);
            assert_eq!(write_for(&world, 4 * ELECTION).await.1, 0);
            world.crash(MAIN, Crash::Kill);
            sleep(ELECTION).await;
        }
    });
}

#[test]
fn the_third_member_leads_while_the_link_between_the_main_sites_is_cut() {
    in_world(0, false, two_sites, async |world| {
        start(&world).await;
        let served = check_progress(&world, &[Fault::Cut(MAIN, SECOND)]).await;
        assert_eq!(served, Ok([MAIN, SECOND, THIRD].into()));
        let (_, elections) = write_for(&world, 4 * RETURN_TIME).await;
        assert_eq!((world.leader(), elections), (Some(THIRD), 0));
        world.env.net.heal();
        write_for(&world, RETURN_TIME).await;
        assert_eq!(world.leader(), Some(MAIN));
    });
}
