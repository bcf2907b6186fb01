//! One of three members is down, and the other follower needs a snapshot. The quorum then depends on that transfer.

use crate::faults::set_disk_speed;
use crate::lasting::Fault;
use crate::leader_transfer::{calm, led_by_first};
use crate::machine::{ELECTION, FAST_DISK};
use crate::net::{Channel, Event, LANES};
use crate::plan::Plan;
use crate::slow::put;
use crate::world::{World, in_world};
use std::sync::Arc;
use tokio::time::{sleep, timeout};

pub fn short_log(plan: &mut Plan) {
    calm(3)(plan);
    plan.snapshot_count = 10;
    plan.catchup_entries = 0;
}

/// Returns when the leader has begun to send member 2 a snapshot, and member 3 is down.
async fn begin_transfer(world: &Arc<World>) {
    Fault::Cut(1, 2).inject(world);
    Fault::Cut(3, 2).inject(world);
    sleep(4 * ELECTION).await;
    for _ in 0..100 {
        put(world, 1).await;
    }
    sleep(ELECTION).await;
    world.env.net.cut(1, 2, false);
    world.env.net.cut(2, 1, false);
    world.env.net.next_event(Event::SnapshotBegun).await.unwrap();
    // The store's last commit is then newer than the snapshot.
    put(world, 1).await;
    sleep(4 * ELECTION).await;
    Fault::Down(3).inject(world);
}

#[test]
fn a_follower_responds_to_heartbeats_during_a_long_installation() {
    in_world(0, false, short_log, async |world| {
        led_by_first(&world).await;
        // The installation waits behind this entry.
        Fault::ApplyHangs(2).inject(&world);
        put(&world, 1).await;
        sleep(ELECTION).await;
        begin_transfer(&world).await;
        sleep(4 * ELECTION).await;
        assert_eq!((world.leader(), world.env.net.snapshots()), (Some(1), 0));
        set_disk_speed(&world, 2, FAST_DISK);
        timeout(ELECTION, put(&world, 2)).await.unwrap();
    });
}

#[test]
fn a_transfer_outlasts_a_lapse_of_the_lease() {
    in_world(0, false, short_log, async |world| {
        let net = &world.env.net;
        let [control_lane, _, snapshot_lane] = LANES;
        let [pieces, _] = Channel::pair(1, 2, snapshot_lane);
        let [_, acknowledgements] = Channel::pair(1, 2, control_lane);
        led_by_first(&world).await;
        net.hold(pieces);
        begin_transfer(&world).await;
        let mut repeated = net.next_event(Event::SnapshotBegun);
        net.hold(acknowledgements);
        sleep(ELECTION * 6 / 5).await;
        net.release_all();
        timeout(5 * ELECTION, put(&world, 2)).await.unwrap();
        assert!(repeated.try_recv().is_err(), "the transfer began again");
    });
}
