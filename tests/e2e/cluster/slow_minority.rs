//! One member's disk hangs. Its clients are served until its memory for entries is used up.

use quorate_kit::background::wait_for;
use quorate_kit::cluster::{LIMIT, Options};
use quorate_kit::{Cluster, Load, http, requires, wait};

use super::{members, move_to};
use crate::concurrency;
use crate::mounts::Freezable;

const HANGING: usize = 0;
const HEALTHY: usize = 1;

/// Runs `test` while the disk of [`HANGING`] is frozen, and checks that the member catches up afterwards.
fn with_hanging_disk(options: Options, leader: usize, test: impl FnOnce(&mut Cluster)) {
    let _permit = concurrency::shared();
    let dir = tempfile::tempdir().unwrap();
    let at = dir.path().join("disk");
    std::fs::create_dir(&at).unwrap();
    let disk = Freezable::mount(&dir.path().join("image"), &at, 1000);
    let place = format!("--data-dir={}", at.join("data").display());
    let mut cluster = options.flag_of(HANGING, &place).start();
    let first = cluster.wait_leader();
    move_to(&mut cluster, first, leader);
    cluster.wait_equal();
    // Declared after the cluster, so that a failing test thaws the disk before it waits for the members' end.
    let disk = disk;
    disk.freeze();
    test(&mut cluster);
    disk.thaw();
    cluster.wait_equal();
    drop(cluster);
}

fn serve_the_hanging_member(cluster: &mut Cluster) {
    let load = Load::through(cluster, &[HANGING]).clients(4).watchers(2).start();
    load.wait_acknowledged(300);
    load.finish().check();
}

#[test]
fn a_follower_serves_while_its_disk_hangs() {
    requires!(Mounts);
    with_hanging_disk(members(3), HEALTHY, serve_the_hanging_member);
}

#[test]
fn a_leader_serves_while_its_disk_hangs() {
    requires!(Mounts);
    // Only for this member, so that it does not hand over leadership during the test.
    let options = members(3).flag_of(HANGING, "--election-timeout=20000");
    with_hanging_disk(options, HANGING, serve_the_hanging_member);
}

#[test]
fn a_long_hang_takes_bounded_memory_and_makes_the_member_unready() {
    const LIMIT_BYTES: u64 = 64 << 20;
    requires!(Mounts);
    for leader in [HEALTHY, HANGING] {
        let options = members(3).flag_of(HANGING, "--memory-limit=64MiB");
        with_hanging_disk(options, leader, |cluster| {
            let client = cluster.client_of(&[HEALTHY]).within(LIMIT);
            wait_for(async move {
                for _ in 0..2 * LIMIT_BYTES / (256 << 10) {
                    client.put("key", vec![b'v'; 256 << 10]).await.unwrap();
                }
            });
            let node = &cluster[HANGING];
            wait::until("the member to say why it is unready", LIMIT, || {
                let response = http::get(node.address(), "/readyz").ok()?;
                (response.status == 503 && response.text().contains("a sync of the log hangs")).then_some(())
            });
            let used = node.anonymous_bytes();
            assert!(used < LIMIT_BYTES, "{used} bytes with leader {leader}");
        });
    }
}
