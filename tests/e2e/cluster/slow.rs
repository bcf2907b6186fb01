//! Clusters with long round trips or slow syncs. With the default timeouts they elect a leader and serve, even if a
//! round trip takes longer than a heartbeat interval, or a sync longer than half an election timeout.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_kit::background::wait_for;
use quorate_kit::cluster::LIMIT;
use quorate_kit::{Cluster, requires, wait};

use super::{members, millis, move_to, others};
use crate::mounts::Freezable;
use crate::support::binary;

/// Asserts that each of the members accepts a write and returns it.
fn serve(cluster: &Cluster, members: &[usize]) {
    for member in members {
        let client = cluster.client_of(&[*member]).within(Duration::from_secs(10));
        let begun = Instant::now();
        let found = wait_for(async move {
            client.put("key", "value").await.unwrap();
            client.get("key").await.unwrap()
        });
        assert_eq!(found.count, 1);
        println!("{member} took a write and a read in {:?}", begun.elapsed());
    }
}

/// A refused client may list the alarms at once, and then disarms only those. etcd's `TestAlarm` does.
#[test]
fn a_write_beyond_the_quota_is_refused_only_after_the_alarm_is_raised() {
    requires!(Procfs);
    let options = Cluster::of(&binary()).members(3).with_links();
    let mut cluster = options.flag("--quota-backend-bytes=100000").start();
    cluster.wait_leader();
    let client = cluster.client();
    wait_for(async move { client.put("live", crate::support::noise(60_000)).await.unwrap() });
    cluster.wait_equal();
    cluster.links().delay_all(millis(100), Duration::ZERO);
    for member in 0..3 {
        let in_use = || crate::support::metric(&cluster[member], "etcd_mvcc_db_total_size_in_use_in_bytes");
        wait::until("the commit", LIMIT, || (in_use() > 100_000.0).then_some(()));
    }
    for member in 0..3 {
        let client = cluster.client_of(&[member]).without_retries();
        let refused = wait_for(async move { client.put("key", vec![b'v'; 200_000]).await.unwrap_err() });
        assert_eq!(refused.message(), "etcdserver: mvcc: database space exceeded");
        let alarm = format!("memberID:{} alarm:NOSPACE ", cluster.member_id(member));
        let errors = cluster.status(member).unwrap().errors;
        assert!(errors.contains(&alarm), "{errors:?}");
    }
}

/// Each round trip takes three heartbeat intervals: for heartbeats, votes, forwarded writes and read barriers.
#[test]
fn members_300_ms_apart_elect_and_serve() {
    requires!(Procfs);
    let mut cluster = Cluster::of(&binary()).members(3).with_links().start();
    cluster.links().delay_all(millis(150), Duration::ZERO);
    let leader = cluster.wait_leader();
    serve(&cluster, &[0, 1, 2]);
    cluster[leader].kill();
    let killed = Instant::now();
    let next = cluster.wait_leader_without(&[leader]);
    println!("another led {:?} after the leader's end", killed.elapsed());
    serve(&cluster, &others(&cluster, leader));
    cluster[leader].restart();
    serve(&cluster, &[leader]);
    // After SIGTERM, the leader transfers leadership in spite of the long round trips.
    let term = cluster.status(next).unwrap().raft_term;
    cluster[next].terminate();
    let last = cluster.wait_leader_without(&[next]);
    assert_eq!(cluster.status(last).unwrap().raft_term, term + 1);
    assert!(!cluster[next].log().contains("no voter took over leadership in time"));
}

/// If round trips take nearly an election timeout, the last responses of a quorum are always too old, so the leader
/// accepts no write. It logs which voters respond too late.
#[test]
fn a_leader_says_who_responds_too_late() {
    requires!(Procfs);
    let mut cluster = Cluster::of(&binary()).members(3).with_links().start();
    cluster.wait_leader();
    cluster.links().delay_all(millis(450), Duration::ZERO);
    // A new leader compares the members' links, and hands over if it notices the delay before its peers do.
    let (leader, line) = wait::until("a leader to log why no write can commit", LIMIT, || {
        (0..3).find_map(|member| {
            let log = cluster[member].log();
            let line = log.lines().find(|line| line.contains("no write can commit"))?;
            Some((member, line.to_owned()))
        })
    });
    for other in others(&cluster, leader) {
        let id = format!("({:x}): ", cluster.member_id(other));
        assert!(line.contains(&id), "{line}");
    }
}

/// Ends [`freeze_repeatedly`] when dropped, also when the test fails. Otherwise the test would wait for its thread for
/// ever.
struct SlowDisk<'a>(&'a AtomicBool);

impl Drop for SlowDisk<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// Freezes the disk for `long` again and again. In between it thaws for 10 ms, so that waiting syncs complete.
fn freeze_repeatedly(disk: Freezable<'_>, long: Duration, goes_on: &AtomicBool) {
    while goes_on.load(Ordering::Relaxed) {
        disk.freeze();
        std::thread::sleep(long);
        disk.thaw();
        std::thread::sleep(millis(10));
    }
}

/// A vote counts only after the candidate and the voters have synced it, and each sync takes most of an election
/// timeout.
#[test]
fn members_with_slow_disks_elect_and_serve() {
    requires!(Mounts);
    let dir = tempfile::tempdir().unwrap();
    let at = dir.path().join("disk");
    std::fs::create_dir(&at).unwrap();
    let disk = Freezable::mount(&dir.path().join("image"), &at, 1000);
    let place = |member: usize| format!("--data-dir={}", Path::join(&at, member.to_string()).display());
    let mut options = Cluster::of(&binary()).members(3);
    for member in 0..3 {
        options = options.flag_of(member, &place(member));
    }
    let mut cluster = options.start();
    let goes_on = AtomicBool::new(true);
    std::thread::scope(|scope| {
        let slow = SlowDisk(&goes_on);
        scope.spawn(|| freeze_repeatedly(disk, millis(700), &goes_on));
        let leader = cluster.wait_leader();
        serve(&cluster, &[0, 1, 2]);
        cluster[leader].kill();
        let killed = Instant::now();
        cluster.wait_leader_without(&[leader]);
        println!("another led {:?} after the leader's end", killed.elapsed());
        serve(&cluster, &others(&cluster, leader));
        drop(slow);
        // The disk is unmounted when `freeze_repeatedly` returns, so end the members now.
        drop(cluster);
    });
}

/// The leader does not keep its log for a follower whose disk is slower than the writes. It purges the log, logs the id
/// of that member, and sends it a snapshot.
#[test]
fn a_member_slower_than_the_writes_does_not_hold_up_the_log() {
    requires!(Mounts);
    let dir = tempfile::tempdir().unwrap();
    let at = dir.path().join("disk");
    std::fs::create_dir(&at).unwrap();
    let disk = Freezable::mount(&dir.path().join("image"), &at, 400);
    let mut cluster = members(3)
        .flag("--snapshot-count=50")
        .flag("--snapshot-catchup-entries=10")
        .flag_of(2, &format!("--data-dir={}", at.join("data").display()))
        .start();
    if cluster.wait_leader() == 2 {
        move_to(&mut cluster, 2, 0);
    }
    let leader = cluster.wait_leader();
    let named = format!("{:x}", cluster.member_id(2));
    let client = cluster.client_of(&[leader]);
    disk.freeze();
    wait::until("the log to be purged without the slow member", LIMIT, || {
        let client = client.clone();
        wait_for(async move {
            for number in 0..50 {
                client.put(format!("fill/{number}"), "value").await.unwrap();
            }
        });
        let log = cluster[leader].log();
        let mut lines = log
            .lines()
            .filter(|line| line.contains("a member is slower than the writes"));
        lines.any(|line| line.contains(&named)).then_some(())
    });
    disk.thaw();
    wait::until("the snapshot", LIMIT, || {
        let log = cluster[2].log();
        log.contains("applying snapshot: receiving from the leader")
            .then_some(())
    });
    cluster.wait_equal();
    // End the members before their disk is unmounted.
    drop(cluster);
}
