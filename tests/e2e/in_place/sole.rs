//! A cluster of one member.

use std::ffi::OsString;
use std::fs;
use std::process::Command;

use futures_util::future::join_all;
use quorate_kit::background::wait_for;
use quorate_kit::cluster::LIMIT;
use quorate_kit::{Binary, Config, Node, http, requires, wait};
use serde_json::Value;

use super::{Seen, assert_etcd_fails, files, launch_as, revert, switch, to_etcd};
use crate::quoratectl;
use crate::support::{TestDir, binary, noise, put_at};

fn start_etcd(etcd: &Binary, dir: &TestDir, flags: &[&str]) -> Node {
    let config = Config::new(etcd.clone(), dir.path())
        .flag("--heartbeat-interval=20")
        .flag("--election-timeout=200");
    Node::start(flags.iter().fold(config, |config, flag| config.flag(flag)))
}

fn v2(node: &Node, method: &str, target: &str) -> Value {
    let response = http::request(node.address(), method, &format!("/v2/keys/{target}"), &[], b"").unwrap();
    serde_json::from_slice(&response.body).unwrap()
}

fn term(node: &Node) -> u64 {
    node.etcdctl().json(&["get", "key"])["header"]["raft_term"]
        .as_u64()
        .unwrap()
}

fn hash(node: &Node) -> Value {
    node.etcdctl().json(&["endpoint", "hashkv"])[0]["HashKV"]["hash"].take()
}

/// Whole values of this size would take a third more pages than they do in etcd.
#[test]
fn a_member_at_four_fifths_of_its_quota_accepts_writes_after_the_switch() {
    const QUOTA: i64 = 16 << 20;
    requires!(Etcd34, Etcd37);
    let dir = TestDir::new();
    let mut node = start_etcd(&Binary::oracle(), &dir, &[&format!("--quota-backend-bytes={QUOTA}")]);
    let size = |node: &Node| node.etcdctl().json(&["endpoint", "status"])[0]["Status"]["dbSize"].as_i64();
    let put = |node: &Node, keys: std::ops::Range<usize>| {
        let rpc = node.rpc();
        wait_for(async move { join_all(keys.map(|key| put_at(&rpc, format!("pods/{key}"), noise(5000)))).await });
    };
    let mut keys = 0;
    while size(&node).unwrap() < QUOTA * 4 / 5 {
        put(&node, keys..keys + 50);
        keys += 50;
    }
    switch(&mut node);
    node.wait_ready();
    put(&node, keys..keys + 1);
}

fn round_trip(etcd: &Binary, has_wal_dir: bool) {
    let dir = TestDir::new();
    let wal_dir = format!("--wal-dir={}", dir.path().join("log").display());
    let flags = [etcd.is_34().then_some("--enable-v2"), has_wal_dir.then_some(&wal_dir)];
    let mut node = start_etcd(etcd, &dir, &Vec::from_iter(flags.into_iter().flatten()));
    // Each restart raises the term.
    for _ in 0..2 {
        node.terminate();
        node.restart();
    }
    let ctl = node.etcdctl();
    let lease = ctl
        .ok(&["lease", "grant", "600"])
        .split_whitespace()
        .nth(1)
        .unwrap()
        .to_owned();
    ctl.ok(&["user", "add", "alice:password"]);
    let write = |node: &Node, round: &str| {
        ctl.ok(&["put", "key", round]);
        ctl.ok(&["put", &format!("leased/{round}"), "", &format!("--lease={lease}")]);
        if etcd.is_34() {
            v2(node, "PUT", &format!("dir/_hidden?value={round}"));
            v2(node, "PUT", &format!("dir/{round}?value=1"));
            v2(node, "PUT", &format!("expiring?value={round}&ttl=3000"));
        }
    };
    let observe = |node: &Node| {
        assert!(ctl.ok(&["lease", "timetolive", &lease]).contains("TTL(600s)"));
        assert_eq!(ctl.ok(&["user", "list"]), "alice\n");
        let v2_keys = etcd.is_34().then(|| {
            let ttl = v2(node, "GET", "expiring")["node"]["ttl"].as_u64().unwrap();
            assert!((2800..=3000).contains(&ttl), "{ttl}");
            let hidden = v2(node, "GET", "dir/_hidden");
            let last_change = format!("dir/_hidden?wait=true&waitIndex={}", hidden["node"]["modifiedIndex"]);
            [
                v2(node, "GET", &last_change),
                hidden,
                v2(node, "GET", "dir?sorted=true"),
            ]
        });
        (Seen::at(node), hash(node), v2_keys)
    };
    for round in ["first", "second"] {
        write(&node, round);
        let before = observe(&node);
        let etcd_term = term(&node);
        // The last writes are then only in the log.
        node.kill();
        let data_dir = node.config.data_dir();
        let original = files(&data_dir.join("member"));
        launch_as(&mut node, &binary());
        node.wait_ready();
        assert_eq!(observe(&node), before, "{round}");
        assert!(term(&node) > etcd_term);
        let kept = if round == "first" {
            "member.etcd"
        } else {
            "member.etcd.2"
        };
        assert_eq!(files(&data_dir.join(kept)), original);

        write(&node, &format!("{round}-ours"));
        let before = observe(&node);
        let our_term = term(&node);
        let (is_done, printed) = to_etcd(&node, &[]);
        assert!(!is_done && printed.contains("stop it first"), "{printed}");
        node.terminate();
        assert_etcd_fails(&mut node, etcd);
        launch_as(&mut node, &binary());
        node.wait_ready();
        node.kill();
        revert(&node);
        let (is_done, printed) = to_etcd(&node, &[]);
        assert!(is_done && printed.contains("etcd's format already"), "{printed}");
        launch_as(&mut node, etcd);
        node.wait_ready();
        assert_eq!(observe(&node), before, "{round}");
        assert!(term(&node) > our_term);
    }
}

#[test]
fn all_data_of_etcd_34_survive_two_round_trips() {
    requires!(Etcd34);
    round_trip(&Binary::etcd34(), false);
}

#[test]
fn all_data_of_etcd_37_survive_two_round_trips_with_a_wal_dir() {
    requires!(Etcd34, Etcd37);
    round_trip(&Binary::oracle(), true);
}

#[test]
fn unreadable_data_are_refused_unchanged() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut node = start_etcd(&Binary::etcd34(), &dir, &[]);
    node.etcdctl().ok(&["put", "key", "a value to damage"]);
    node.etcdctl().ok(&["put", "later", "1"]);
    node.terminate();
    let data_dir = node.config.data_dir();
    let segment = data_dir.join("member/wal/0000000000000000-0000000000000000.wal");
    let mut bytes = fs::read(&segment).unwrap();
    let at = bytes.windows(6).position(|window| window == b"damage").unwrap();
    bytes[at] ^= 1;
    fs::write(&segment, bytes).unwrap();
    let before = files(&data_dir);
    launch_as(&mut node, &binary());
    assert_eq!(node.wait_exit(LIMIT).code(), Some(1));
    assert!(
        node.log().contains("are unchanged") && node.log().contains("wrong checksum"),
        "{}",
        node.tail()
    );
    assert_eq!(files(&data_dir), before);
}

/// A command prefix that kills the program at its `nth` rename in one thread.
fn killed_at_rename(nth: usize) -> Vec<OsString> {
    let calls = "rename,renameat,renameat2";
    let line = format!("strace -D -f -o /dev/null -e trace={calls} -e inject={calls}:signal=KILL:when={nth}");
    line.split(' ').map(OsString::from).collect()
}

#[test]
fn a_kill_at_each_step_leaves_the_data_with_one_program() {
    requires!(Etcd34, Etcd37, program("strace"));
    let dir = TestDir::new();
    let wal_dir = format!("--wal-dir={}", dir.path().join("log").display());
    kill_at_each_step(start_etcd(&Binary::oracle(), &dir, &[&wal_dir]), &[&wal_dir]);
}

#[test]
fn a_kill_at_each_step_leaves_a_linked_log_on_its_disk() {
    requires!(Etcd34, Etcd37, program("strace"));
    let dir = TestDir::new();
    let mut node = start_etcd(&Binary::oracle(), &dir, &[]);
    node.terminate();
    let (link, disk) = (node.config.data_dir().join("member/wal"), dir.path().join("disk"));
    std::fs::rename(&link, &disk).unwrap();
    std::os::unix::fs::symlink("../../disk", &link).unwrap();
    let unmounted = dir.path().join("unmounted");
    std::fs::rename(&disk, &unmounted).unwrap();
    launch_as(&mut node, &binary());
    assert_eq!(node.wait_exit(LIMIT).code(), Some(1));
    assert!(node.log().contains("mount the disk of the log"), "{}", node.tail());
    std::fs::rename(&unmounted, &disk).unwrap();
    launch_as(&mut node, &Binary::oracle());
    node.wait_ready();
    kill_at_each_step(node, &[]);
    assert_eq!(link.canonicalize().unwrap(), disk.canonicalize().unwrap());
    assert!(disk.join("wal.quorate/0000000000000001.wal").exists());
}

/// Switches a running etcd and takes it back, again and again. Each round kills both conversions one rename later.
fn kill_at_each_step(mut node: Node, log_flags: &[&str]) {
    let etcd = Binary::oracle();
    let data_dir = node.config.data_dir();
    let is_etcds = || data_dir.join("member/snap/db").is_file() && !data_dir.join("proxy").exists();
    let mut interrupted_swaps = [0, 0];
    let mut is_past_the_end = [false, false];
    for nth in 1.. {
        node.etcdctl().ok(&["put", "key", &nth.to_string()]);
        let before = Seen::at(&node);
        node.config.wrapper = killed_at_rename(nth);
        switch(&mut node);
        is_past_the_end[0] = wait::until("the kill, or the end of the swap", LIMIT, || {
            let has_ended = !node.is_running();
            let has_switched = node.log().contains("has switched to Quorate");
            (has_ended || has_switched).then_some(has_switched)
        });
        node.kill();
        node.config.wrapper.clear();
        interrupted_swaps[0] += usize::from(data_dir.join("proxy").exists());
        if is_etcds() {
            launch_as(&mut node, &etcd);
            node.wait_ready();
            assert_eq!(Seen::at(&node), before, "etcd after rename {nth}");
            node.terminate();
        } else {
            assert_etcd_fails(&mut node, &etcd);
        }
        launch_as(&mut node, &binary());
        node.wait_ready();
        assert_eq!(Seen::at(&node), before, "after rename {nth}");

        node.terminate();
        let wrapper = killed_at_rename(nth);
        let mut back = Command::new(&wrapper[0]);
        back.args(&wrapper[1..]).arg(binary().path.with_file_name("quoratectl"));
        back.arg("to-etcd").args(log_flags).arg("--data-dir").arg(&data_dir);
        is_past_the_end[1] = back.output().unwrap().status.success();
        if data_dir.join("proxy").exists() {
            interrupted_swaps[1] += 1;
            let data_flag = format!("--data-dir={}", data_dir.display());
            quoratectl::fails(&[&["to-etcd", "--dry-run", &data_flag], log_flags].concat());
            assert!(data_dir.join("proxy").exists(), "a dry run has finished the swap");
        }
        if !is_past_the_end[1] {
            assert_etcd_fails(&mut node, &etcd);
            revert(&node);
        }
        launch_as(&mut node, &etcd);
        node.wait_ready();
        assert_eq!(Seen::at(&node), before, "back after rename {nth}");
        if is_past_the_end == [true, true] {
            break;
        }
    }
    assert!(
        interrupted_swaps.iter().all(|count| *count >= 3),
        "{interrupted_swaps:?}"
    );
}

#[test]
fn a_mount_point_inside_the_member_is_refused() {
    requires!(Etcd34, Mounts);
    let dir = TestDir::new();
    let mut node = start_etcd(&Binary::etcd34(), &dir, &[]);
    node.terminate();
    let wal = node.config.data_dir().join("member/wal");
    let _mounted = crate::mounts::Tmpfs::mount(&wal, 1);
    launch_as(&mut node, &binary());
    assert_eq!(node.wait_exit(LIMIT).code(), Some(1));
    assert!(node.log().contains("member/wal is a mount point"), "{}", node.tail());
}

#[test]
fn the_way_back_finds_a_log_inside_the_member_under_any_name() {
    requires!(Etcd34);
    let etcd = Binary::etcd34();
    for name in ["wal", "other"] {
        let dir = TestDir::new();
        std::os::unix::fs::symlink(".", dir.path().join("link")).unwrap();
        let wal_dir = dir.path().join("link/default.data/member").join(name);
        let mut node = start_etcd(&etcd, &dir, &[&format!("--wal-dir={}", wal_dir.display())]);
        switch(&mut node);
        node.wait_ready();
        node.etcdctl().ok(&["put", "key", "1"]);
        let before = Seen::at(&node);
        node.terminate();
        revert(&node);
        launch_as(&mut node, &etcd);
        node.wait_ready();
        assert_eq!(Seen::at(&node), before, "{name}");
    }
}

#[test]
fn tenant_limits_do_not_return_from_etcd() {
    requires!(Etcd37);
    let dir = TestDir::new();
    let mut node = Node::start(Config::new(binary(), dir.path()));
    let endpoint = format!("--endpoints={}", node.config.client_url());
    quoratectl::ok(&[&endpoint, "limit", "prefix", "/app/", "--keys=1"]);
    node.terminate();
    revert(&node);
    launch_as(&mut node, &Binary::oracle());
    node.wait_ready();
    quoratectl::ok(&[&endpoint, "put", "/app/first", "1"]);
    switch(&mut node);
    node.wait_ready();
    quoratectl::ok(&[&endpoint, "put", "/app/second", "2"]);
}

#[test]
fn a_revision_without_a_row_survives_the_way_back() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut node = Node::start(Config::new(binary(), dir.path()));
    node.etcdctl().ok(&["put", "key", "1"]);
    let snapshot = dir.path().join("snapshot").display().to_string();
    node.etcdctl().ok(&["snapshot", "save", &snapshot]);
    node.terminate();
    node.wipe();
    let data_dir = format!("--data-dir={}", node.config.data_dir().display());
    crate::quoratectl::ok(&[
        "snapshot",
        "restore",
        &snapshot,
        &data_dir,
        "--bump-revision=1000",
        "--mark-compacted",
    ]);
    revert(&node);
    launch_as(&mut node, &Binary::etcd34());
    node.wait_ready();
    assert_eq!(Seen::at(&node).revision, 1002);
}

#[test]
fn the_way_back_as_root_keeps_a_volume_open_to_the_members_group() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
    requires!(Mounts);
    let dir = TestDir::new();
    let mut node = Node::start(Config::new(binary(), dir.path()));
    node.terminate();
    let data_dir = node.config.data_dir();
    chown(data_dir.join("member"), Some(65534), Some(65534)).unwrap();
    fs::set_permissions(&data_dir, fs::Permissions::from_mode(0o770)).unwrap();
    revert(&node);
    assert_eq!(data_dir.metadata().unwrap().mode() & 0o777, 0o770);
    assert_eq!(data_dir.join("member/snap/db").metadata().unwrap().uid(), 65534);
}
