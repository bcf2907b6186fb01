//! A cluster of three members.

use std::fs;
use std::process::Command;

use quorate_kit::background::handle;
use quorate_kit::cluster::LIMIT;
use quorate_kit::tools::{Etcd37, require};
use quorate_kit::{Binary, Cluster, requires, wait};

use super::{Seen, files, launch_as, report, restore_flags, revert, switch, to_etcd, wait_for_reason};
use crate::quoratectl;
use crate::support::{self, binary};

pub fn three_of(program: &Binary) -> Cluster {
    Cluster::of(program)
        .members(3)
        .heartbeat_ms(50)
        .election_ms(500)
        .with_peer_tls()
        .start()
}

/// Repeats the write, because the members may be electing a leader.
pub fn put(cluster: &Cluster, member: usize, key: &str) {
    let rpc = cluster[member].rpc();
    wait::until("a write", LIMIT, || {
        handle().block_on(support::put(&rpc, key, "1")).ok()
    });
}

pub fn wait_ready(cluster: &mut Cluster, members: &[usize]) {
    members.iter().for_each(|member| cluster[*member].wait_ready());
}

#[test]
fn a_member_changes_nothing_until_all_have_switched() {
    requires!(Etcd37);
    let etcd = Binary::oracle();
    let mut cluster = three_of(&etcd);
    put(&cluster, 0, "early");
    cluster[0].terminate();
    let original = files(&cluster[0].config.data_dir());
    launch_as(&mut cluster[0], &binary());
    wait_for_reason(&mut cluster[0], "m1 still runs etcd");
    put(&cluster, 1, "while one waits");
    assert!(cluster[0].log().contains("m2 still runs etcd"));
    cluster[0].terminate();
    assert_eq!(files(&cluster[0].config.data_dir()), original);

    let source = format!("--data-dir={}", cluster[0].config.data_dir().display());
    let copy = format!("--to={}", cluster.dir().join("copy").display());
    let (is_done, printed) = quoratectl::call_with_input(&["import", &source, &copy], "");
    assert!(!is_done && printed.contains("this is one of 3 members"), "{printed}");

    launch_as(&mut cluster[0], &etcd);
    cluster[0].wait_ready();
    cluster.wait_equal();
    switch(&mut cluster[0]);
    put(&cluster, 1, "that m0 lacks");
    let before = [1, 2].map(|member| Seen::at(&cluster[member]));
    switch(&mut cluster[1]);
    wait_for_reason(&mut cluster[0], "m2 still runs etcd");
    switch(&mut cluster[2]);
    wait_ready(&mut cluster, &[0, 1, 2]);
    assert_eq!([1, 2].map(|member| Seen::at(&cluster[member])), before);
    assert_eq!(Seen::at(&cluster[0]).keys, before[0].keys);
    // Backups take members of different lineages for different clusters.
    let lineages = [0, 1, 2].map(|member| report(&cluster[member]).unwrap()["lineage"].take());
    assert!(
        lineages
            .iter()
            .all(|lineage| lineage.is_string() && *lineage == lineages[0]),
        "{lineages:?}"
    );
    cluster.wait_equal();
}

#[test]
fn a_member_that_is_gone_is_left_out_on_request_and_may_return() {
    requires!(Etcd34);
    let mut cluster = three_of(&Binary::etcd34());
    cluster[2].kill();
    put(&cluster, 0, "key");
    let before = Seen::at(&cluster[0]);
    switch(&mut cluster[0]);
    switch(&mut cluster[1]);
    wait_for_reason(&mut cluster[0], "--convert-without=m2");
    cluster[0].config.extra.push("--convert-without=m2".to_owned());
    switch(&mut cluster[0]);
    wait_ready(&mut cluster, &[0, 1]);
    assert_eq!(Seen::at(&cluster[0]), before);
    put(&cluster, 0, "later");
    launch_as(&mut cluster[2], &binary());
    cluster[2].wait_ready();
    cluster.wait_equal();
}

#[test]
fn the_last_member_of_three_goes_on_only_by_force() {
    requires!(Etcd37);
    let mut cluster = three_of(&Binary::oracle());
    put(&cluster, 0, "key");
    let before = Seen::at(&cluster[0]);
    cluster.kill_all();
    cluster[0].config.extra.push("--force-new-cluster".to_owned());
    launch_as(&mut cluster[0], &binary());
    assert_eq!(cluster[0].wait_exit(LIMIT).code(), Some(1));
    assert!(
        cluster[0].log().contains("remove it. If they are gone for good"),
        "{}",
        cluster[0].tail()
    );
    cluster[0].config.extra.pop();
    cluster[0].config.extra.push("--convert-without=m1,m2".to_owned());
    launch_as(&mut cluster[0], &binary());
    wait_for_reason(&mut cluster[0], "no majority");
    cluster[0].config.extra.push("--force-new-cluster".to_owned());
    switch(&mut cluster[0]);
    cluster[0].wait_ready();
    Seen::at(&cluster[0]).assert_restarts_from(before);
    put(&cluster, 0, "alone");
}

#[test]
fn etcds_own_restore_of_our_snapshot_starts_only_on_all_members() {
    requires!(Etcd34);
    let Some(etcd) = require(Etcd37) else { return };
    let mut cluster = Cluster::of(&binary()).members(3).flag("--enable-v2").start();
    let v2_key = |cluster: &Cluster, method| {
        let response = quorate_kit::http::request(cluster[0].address(), method, "/v2/keys/old?value=1", &[], b"");
        response.unwrap().status
    };
    assert_eq!(v2_key(&cluster, "PUT"), 201);
    // The second restore meets members that have switched before, with the same ids and the same log.
    for etcdutl in [etcd.etcdutl, quorate_kit::binary::etcdctl()] {
        put(&cluster, 0, "saved");
        let saved = Seen::at(&cluster[0]);
        let snapshot = cluster.dir().join("snapshot");
        let endpoint = format!("--endpoints={}", cluster[0].config.client_url());
        quoratectl::ok(&[&endpoint, "snapshot", "save", snapshot.to_str().unwrap()]);
        put(&cluster, 0, "lost");
        for member in 0..3 {
            let node = &mut cluster[member];
            node.terminate();
            fs::remove_dir_all(node.config.data_dir()).unwrap();
            let mut restore = Command::new(&etcdutl);
            restore.args(["snapshot", "restore"]).arg(&snapshot);
            let restored = restore.args(restore_flags(node)).output().unwrap();
            assert!(restored.status.success(), "{restored:?}");
            node.relaunch();
            if member < 2 {
                wait_for_reason(node, "restore");
            }
        }
        wait_ready(&mut cluster, &[0, 1, 2]);
        Seen::at(&cluster[0]).assert_restarts_from(saved);
        assert_eq!(v2_key(&cluster, "GET"), 200);
        cluster.wait_equal();
    }
}

#[test]
fn the_way_back_refuses_a_member_whose_last_write_is_undecided() {
    requires!(Etcd37);
    // The leader must still accept a write after the others have stopped.
    let mut cluster = Cluster::of(&binary())
        .members(3)
        .heartbeat_ms(500)
        .election_ms(5000)
        .start();
    let leader = cluster.wait_leader();
    put(&cluster, leader, "acknowledged");
    for follower in [1, 2].map(|offset| (leader + offset) % 3) {
        cluster[follower].kill();
    }
    let node = &mut cluster[leader];
    let written = || support::metric(node, "etcd_disk_wal_write_bytes_total");
    let before = written();
    let rpc = node.rpc();
    let undecided = handle().spawn(async move { support::put(&rpc, "undecided", vec![0; 10_000]).await });
    wait::until("the append", LIMIT, || (written() > before + 10_000.0).then_some(()));
    node.kill();
    undecided.abort();
    assert!(!to_etcd(node, &["--dry-run"]).0);
    // The refusal that follows shows that this has converted nothing.
    let (is_done, printed) = to_etcd(node, &["--dry-run", "--force-new-cluster"]);
    assert!(is_done && printed.contains("can be converted"), "{printed}");
    let (is_done, printed) = to_etcd(node, &[]);
    assert!(!is_done && printed.contains("nothing was changed"), "{printed}");
    assert!(
        printed.contains("If they are not, stop them, add --force-new-cluster"),
        "{printed}"
    );
    assert!(to_etcd(node, &["--force-new-cluster"]).0);
    launch_as(node, &Binary::oracle());
    node.wait_ready();
    assert_eq!(Seen::at(node).keys.len(), 2);
}

#[test]
fn etcd_brings_a_member_up_to_date_that_went_back_early() {
    requires!(Etcd34, Etcd37);
    for etcd in [Binary::etcd34(), Binary::oracle()] {
        let mut cluster = three_of(&binary());
        put(&cluster, 0, "early");
        cluster.wait_equal();
        cluster[0].terminate();
        let (is_done, printed) = to_etcd(&cluster[0], &["--force-new-cluster"]);
        assert!(!is_done && printed.contains("responds at"), "{printed}");
        revert(&cluster[0]);
        launch_as(&mut cluster[0], &etcd);
        put(&cluster, 1, "that m0 lacks");
        let before = [1, 2].map(|member| Seen::at(&cluster[member]));
        for member in [1, 2] {
            cluster[member].terminate();
            revert(&cluster[member]);
            launch_as(&mut cluster[member], &etcd);
        }
        wait_ready(&mut cluster, &[0, 1, 2]);
        assert_eq!([1, 2].map(|member| Seen::at(&cluster[member])), before);
        put(&cluster, 0, "in etcd");
        cluster.wait_equal();
    }
}

#[test]
fn a_member_that_was_left_out_catches_up_after_the_way_back() {
    requires!(Etcd37);
    let etcd = Binary::oracle();
    let mut cluster = three_of(&etcd);
    // etcd's log must be longer than ours will be.
    (0..100).for_each(|number| put(&cluster, 0, &number.to_string()));
    cluster.wait_equal();
    cluster[2].kill();
    cluster[0].config.extra.push("--convert-without=m2".to_owned());
    switch(&mut cluster[0]);
    switch(&mut cluster[1]);
    wait_ready(&mut cluster, &[0, 1]);
    put(&cluster, 0, "in Quorate");
    cluster[0].config.extra.pop();
    for member in [0, 1] {
        cluster[member].terminate();
    }
    (0..2).for_each(|member| revert(&cluster[member]));
    (0..3).for_each(|member| launch_as(&mut cluster[member], &etcd));
    wait_ready(&mut cluster, &[0, 1, 2]);
    assert_eq!(Seen::at(&cluster[2]).keys.len(), 101);
    cluster.wait_equal();
}

#[test]
fn members_of_a_cluster_that_has_never_served_get_etcds_own_files_back() {
    requires!(Etcd37, program("strace"));
    let etcd = Binary::oracle();
    let mut cluster = three_of(&etcd);
    put(&cluster, 0, "key");
    cluster.wait_equal();
    let before = [0, 1, 2].map(|member| Seen::at(&cluster[member]));
    cluster.kill_all();
    for member in 0..3 {
        // No member can win an election without a log, and each is killed when it locks its own.
        let lock = cluster[member].config.data_dir().join("member/wal/wal.lock");
        let line = format!(
            "strace -D -f -o /dev/null -e trace=flock -e inject=flock:signal=KILL -P {}",
            lock.display()
        );
        cluster[member].config.wrapper = line.split(' ').map(Into::into).collect();
        launch_as(&mut cluster[member], &binary());
    }
    let founder = wait::until("the founder's switch", LIMIT, || {
        (0..3).find(|member| !cluster[*member].is_running())
    });
    cluster.kill_all();
    let (is_done, printed) = to_etcd(&cluster[founder], &[]);
    assert!(is_done && printed.contains("etcd's own files again"), "{printed}");
    for member in 0..3 {
        cluster[member].config.wrapper.clear();
        launch_as(&mut cluster[member], &etcd);
    }
    wait_ready(&mut cluster, &[0, 1, 2]);
    assert_eq!([0, 1, 2].map(|member| Seen::at(&cluster[member])), before);
    cluster.wait_equal();
}

#[test]
fn members_with_empty_directories_found_no_cluster_beside_one_that_waits() {
    requires!(Etcd37);
    let mut cluster = three_of(&Binary::oracle());
    put(&cluster, 0, "key");
    cluster.wait_equal();
    cluster.kill_all();
    launch_as(&mut cluster[0], &binary());
    wait_for_reason(&mut cluster[0], "does not respond");
    cluster[1].wipe();
    launch_as(&mut cluster[1], &binary());
    assert_eq!(cluster[1].wait_exit(LIMIT).code(), Some(1));
    assert!(
        cluster[1].log().contains("already been bootstrapped"),
        "{}",
        cluster[1].tail()
    );
}
