//! One member's disk hangs. Its clients are served until its memory for entries is used up.

use quorate_kit::background::wait_for;
use quorate_kit::cluster::{LIMIT, Options};
use quorate_kit::{Cluster, Load, Node, http, requires, wait};

use super::{members, move_to};
use crate::mounts::Freezable;
use crate::quoratectl;
use crate::support::metric;

const HANGING: usize = 0;
const HEALTHY: usize = 1;

/// Runs `test` while the disk of [`HANGING`] is frozen, and checks that the member catches up afterwards.
fn with_hanging_disk(options: Options, leader: usize, test: impl FnOnce(&mut Cluster)) {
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

/// Writes at a healthy member, and waits until the others know of the hang.
fn await_known_hang(cluster: &Cluster) {
    ctl(cluster, &[HEALTHY], &["put", "key", "during the hang"]).unwrap();
    await_known_hang_of(&cluster[HANGING]);
}

fn await_known_hang_of(node: &Node) {
    // Peers learn of it by a ping, which is sent twice a second.
    wait::until("a hang that peers have heard of", LIMIT, || {
        (metric(node, "quorate_log_sync_pending_seconds") > 12.0).then_some(())
    });
}

fn ctl(cluster: &Cluster, members: &[usize], command: &[&str]) -> Result<String, String> {
    let urls = Vec::from_iter(members.iter().map(|member| cluster[*member].config.client_url()));
    let endpoints = format!("--endpoints={}", urls.join(","));
    let (succeeded, output) = quoratectl::call_with_input(&[&[&endpoints[..]], command].concat(), "");
    if succeeded { Ok(output) } else { Err(output) }
}

#[test]
fn snapshots_and_backups_avoid_a_hanging_member() {
    requires!(Mounts);
    with_hanging_disk(members(3), HEALTHY, |cluster| {
        await_known_hang(cluster);
        let status = ctl(cluster, &[HANGING], &["endpoint", "status"]).unwrap();
        assert!(status.contains("a sync of the log hangs"), "{status}");
        let status = ctl(cluster, &[HEALTHY], &["status"]).unwrap_err();
        assert!(status.contains("m0: a sync of the log hangs"), "{status}");
        for order in [[HANGING, HEALTHY], [HEALTHY, HANGING]] {
            let dir = tempfile::tempdir().unwrap();
            let path = |name| dir.path().join(name).display().to_string();
            ctl(cluster, &order, &["snapshot", "save", &path("snapshot")]).unwrap();
            ctl(cluster, &order, &["backup", "run", "--once", &path("backup")]).unwrap();
        }
        let refusal = ctl(cluster, &[HANGING], &["snapshot", "save", "-"]).unwrap_err();
        // The freeze may also have caught a commit of the store.
        assert!(refusal.contains(" hangs"), "{refusal}");
    });
}

#[test]
fn a_hanging_store_is_named_although_the_log_has_another_disk() {
    requires!(Mounts);
    let log = tempfile::tempdir().unwrap();
    let options = members(3).flag_of(HANGING, &format!("--wal-dir={}", log.path().join("wal").display()));
    // Only a commit shows the hang.
    let options = options.flag("--backend-batch-interval=1s");
    with_hanging_disk(options, HEALTHY, |cluster| {
        ctl(cluster, &[HEALTHY], &["put", "key", "during the hang"]).unwrap();
        wait::until("the member to say why it is unready", LIMIT, || {
            let response = http::get(cluster[HANGING].address(), "/readyz").ok()?;
            (response.status == 503 && response.text().contains("a commit of the store hangs")).then_some(())
        });
        let refusal = ctl(cluster, &[HANGING], &["snapshot", "save", "-"]).unwrap_err();
        assert!(refusal.contains("a commit of the store hangs"), "{refusal}");
    });
}

#[test]
fn a_hanging_member_ends_watches_that_require_a_leader() {
    requires!(Mounts);
    with_hanging_disk(members(3), HEALTHY, |cluster| {
        await_known_hang(cluster);
        let ended = cluster[HANGING].etcdctl().fails(&["watch", "key"]);
        assert!(ended.contains("etcdserver: no leader"), "{ended}");
    });
}

#[test]
fn a_hanging_learner_is_not_promoted() {
    requires!(Mounts);
    let dir = tempfile::tempdir().unwrap();
    let at = dir.path().join("disk");
    std::fs::create_dir(&at).unwrap();
    let disk = Freezable::mount(&dir.path().join("image"), &at, 1000);
    let place = format!("--data-dir={}", at.join("data").display());
    let mut cluster = members(1).flag_of(1, &place).start();
    let learner = cluster.add_learner();
    cluster[learner].restart();
    // So many that the one entry which it misses leaves it in sync.
    for _ in 0..30 {
        ctl(&cluster, &[0], &["put", "key", "before"]).unwrap();
    }
    let id = format!("{:x}", cluster.member_id(learner));
    // Declared after the cluster, so that a failing test thaws the disk before it waits for the members' end.
    let disk = disk;
    disk.freeze();
    ctl(&cluster, &[0], &["put", "key", "during the hang"]).unwrap();
    await_known_hang_of(&cluster[learner]);
    let refusal = ctl(&cluster, &[0], &["member", "promote", &id]).unwrap_err();
    assert!(refusal.contains("in sync with leader"), "{refusal}");
    disk.thaw();
    cluster.promote(learner);
    drop(cluster);
}

#[test]
fn a_hanging_member_does_not_count_for_the_quorum() {
    const OTHER: usize = 2;
    requires!(Mounts);
    with_hanging_disk(members(3), HEALTHY, |cluster| {
        await_known_hang(cluster);
        let other = format!("{:x}", cluster.member_id(OTHER));
        let add = ["member", "add", "new", "--peer-urls=http://127.0.0.1:1"];
        for change in [&["member", "remove", &other][..], &add] {
            for member in [HANGING, HEALTHY, OTHER] {
                let refusal = ctl(cluster, &[member], change).unwrap_err();
                assert!(refusal.contains("unhealthy cluster"), "{change:?}: {refusal}");
            }
        }
        let readiness = |cluster: &Cluster| http::get(cluster[HEALTHY].address(), "/readyz").unwrap();
        assert_eq!(readiness(cluster).status, 200);
        cluster[OTHER].kill();
        wait::until("the leader to say why no write commits", LIMIT, || {
            let text = readiness(cluster).text();
            text.contains("at a member that the quorum needs").then_some(())
        });
        let log = || cluster[HEALTHY].log();
        wait::until("the leader's warning", LIMIT, || {
            log()
                .contains("the quorum needs a voter whose disk hangs")
                .then_some(())
        });
        cluster[OTHER].restart();
    });
}
