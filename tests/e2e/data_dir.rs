//! A start with an unusable data directory fails. The error names the path and the problem.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_kit::wait::until;
use quorate_kit::{Config, Node, requires};

use crate::mounts::{Tmpfs, fill_up, read_only};
use crate::quoratectl;
use crate::support::{TestDir, TestNode, binary, start, start_with};

/// A node that has some data and was stopped by SIGTERM.
fn stopped() -> TestNode {
    let mut own = start();
    let ctl = own.node.etcdctl();
    ctl.ok(&["put", "first", "the-first-value"]);
    for n in 0..20 {
        ctl.ok(&["put", &format!("key/{n}"), "1"]);
    }
    own.node.terminate();
    own
}

/// Waits until the process exits with code 1, and returns its only fatal log record. A panic fails the test in the kit.
fn refusal(node: &mut Node) -> String {
    let status = node.wait_exit(Duration::from_secs(10));
    let log = node.log();
    assert_eq!(status.code(), Some(1), "{log}");
    let fatal: Vec<&str> = log.lines().filter(|line| line.contains(r#""level":"fatal""#)).collect();
    assert_eq!(fatal.len(), 1, "one fatal record gives the reason: {log}");
    fatal[0].to_owned()
}

fn refused(own: &mut TestNode) -> String {
    own.node.relaunch();
    refusal(&mut own.node)
}

fn assert_names(printed: &str, what: &[&str]) {
    for what in what {
        assert!(printed.contains(what), "{what:?} is missing in: {printed}");
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn an_unusable_data_dir_is_named_of_a_newer_format() {
    requires!(Etcd34);
    let mut own = stopped();
    let identity = own.node.config.data_dir().join("member/identity.json");
    let mut content: serde_json::Value = serde_json::from_slice(&fs::read(&identity).unwrap()).unwrap();
    content["format"] = 9.into();
    fs::write(&identity, content.to_string()).unwrap();
    let printed = refused(&mut own);
    assert_names(&printed, &[text(&identity), "format 9", "newer version"]);
}

#[test]
fn an_unusable_data_dir_is_named_of_two_clusters() {
    requires!(Etcd34);
    let mut own = stopped();
    let other = stopped();
    let store = own.node.config.data_dir().join("member/store.redb");
    fs::copy(other.node.config.data_dir().join("member/store.redb"), &store).unwrap();
    let printed = refused(&mut own);
    assert_names(&printed, &[text(&store), "data of cluster", "do not belong together"]);
}

/// A lost record that is followed by acknowledged batches is corruption, not the incomplete end of a log.
#[test]
fn an_unusable_data_dir_is_named_with_corruption_in_the_log() {
    requires!(Etcd34);
    let mut own = stopped();
    let wal = own.node.config.data_dir().join("member/wal");
    let segment = wal.join("0000000000000001.wal");
    let at = crate::corruption::erase_record(&segment, "the-first-value");
    let bytes = fs::read(&segment).unwrap();
    let printed = refused(&mut own);
    assert_names(
        &printed,
        &[text(&wal), "log segment 0000000000000001 is corrupt at offset "],
    );
    let offset = printed.split("at offset ").nth(1).unwrap();
    let offset: String = offset.chars().take_while(char::is_ascii_digit).collect();
    let offset: usize = offset.parse().unwrap();
    assert!(offset <= at && at - offset < 1024, "byte {at} was erased: {printed}");
    assert_eq!(fs::read(&segment).unwrap(), bytes, "the corrupt segment is not changed");
}

fn cut(store: &Path, left: u64) {
    fs::File::options()
        .write(true)
        .open(store)
        .unwrap()
        .set_len(left)
        .unwrap();
}

#[test]
fn an_unusable_data_dir_is_named_with_a_cut_store() {
    requires!(Etcd34);
    let mut own = stopped();
    let store = own.node.config.data_dir().join("member/store.redb");
    cut(&store, fs::metadata(&store).unwrap().len() / 2);
    let printed = refused(&mut own);
    assert_names(&printed, &[text(&store)]);
}

/// A store file that is cut so short that it looks like a new, unfinished one. The complete log could rebuild it. But
/// here the log has been purged, so the data is lost, and the member must not start with an empty store.
#[test]
fn an_unusable_data_dir_is_named_with_next_to_no_store() {
    requires!(Etcd34);
    let mut own = start_with(|config| config.flag("--snapshot-count=10"));
    let data = own.node.config.data_dir();
    let store = data.join("member/store.redb");
    let first = data.join("member/wal/0000000000000001.wal");
    let ctl = own.node.etcdctl();
    let value = "v".repeat(1 << 20);
    until("the log to be purged", Duration::from_secs(30), || {
        assert!(ctl.call_with_input(&["put", "a"], &value).ok);
        (!first.exists()).then_some(())
    });
    own.node.terminate();
    for left in [4096, 100, 0] {
        cut(&store, left);
        let printed = refused(&mut own);
        assert_names(&printed, &[text(&data)]);
    }
}

#[test]
fn an_unusable_data_dir_is_named_without_its_log() {
    requires!(Etcd34);
    let mut own = stopped();
    let wal = own.node.config.data_dir().join("member/wal");
    for entry in fs::read_dir(&wal).unwrap() {
        fs::remove_file(entry.unwrap().path()).unwrap();
    }
    let printed = refused(&mut own);
    assert_names(&printed, &[text(&wal)]);
}

#[test]
fn an_unusable_data_dir_is_named_that_is_read_only() {
    requires!(Mounts, Etcd34);
    let mut own = stopped();
    let data = own.node.config.data_dir();
    own.node.config.wrapper = read_only(&data);
    let printed = refused(&mut own);
    assert_names(&printed, &[text(&data), "Read-only file system"]);
}

#[test]
fn an_unusable_data_dir_is_named_on_a_full_disk() {
    requires!(Mounts);
    let dir = TestDir::new();
    let log = TestDir::new();
    let small = Tmpfs::mount(dir.path(), 8);
    fill_up(&dir.path().join("ballast"));
    let mut config = Config::new(binary(), log.path());
    let data = dir.path().join("data");
    config.extra.push(format!("--data-dir={}", data.display()));
    let mut node = Node::launch(config);
    let printed = refusal(&mut node);
    assert_names(&printed, &[text(&data), "No space left on device"]);
    drop(node);
    drop(small);
}

#[test]
fn an_etcd_that_was_started_by_mistake_does_not_lock_the_member_out() {
    requires!(Etcd34, Etcd37);
    let mut own = stopped();
    let config = &own.node.config;
    let etcd = Command::new(quorate_kit::Binary::oracle().path)
        .args(config.arguments())
        .output();
    assert!(!etcd.unwrap().status.success() && config.data_dir().join("member/snap/db").exists());
    own.node.restart();
    assert_eq!(own.node.etcdctl().ok(&["get", "first"]), "first\nthe-first-value\n");
}

/// The log of an imported member has no beginning, so it can't replace the store.
#[test]
fn import_refuses_a_directory_that_the_start_refuses() {
    requires!(Etcd34);
    let mut own = stopped();
    let data = own.node.config.data_dir();
    let other = own.node.config.dir.join("other");
    let import = |from: &Path, to: &Path| {
        let mut command = Command::new(quorate_kit::binary::program(env!("CARGO_BIN_EXE_quoratectl")));
        command
            .args(["import", "--data-dir", text(from), "--to", text(to)])
            .output()
            .unwrap()
    };
    fs::rename(&data, &other).unwrap();
    assert!(import(&other, &data).status.success());
    fs::remove_dir_all(&other).unwrap();
    own.node.restart();
    own.node.terminate();
    fs::write(data.join("member/store.redb"), b"").unwrap();
    assert_names(&refused(&mut own), &["failed to open the data directory", "store.redb"]);
    let output = import(&data, &other);
    assert!(!output.status.success() && !other.exists(), "{output:?}");
}

#[test]
fn an_interrupted_restore_does_not_start_as_an_empty_cluster() {
    let place = TestDir::new();
    let config = Config::new(binary(), place.path());
    let left = config.data_dir().join("restoring");
    fs::create_dir_all(left.join("member")).unwrap();
    assert_names(&refusal(&mut Node::launch(config)), &[text(&left), "has not finished"]);
    assert!(!left.with_file_name("member").exists());
}

#[test]
fn a_log_on_its_own_disk_follows_restores_and_the_way_back() {
    let place = TestDir::new();
    let (log, snapshot) = (place.path().join("log"), place.path().join("snapshot"));
    let mut node = Node::start(Config::new(binary(), place.path()).flag(&format!("--wal-dir={}", text(&log))));
    let endpoint = format!("--endpoints={}", node.config.client_url());
    quoratectl::ok(&[&endpoint, "put", "key", "restored"]);
    quoratectl::ok(&[&endpoint, "snapshot", "save", text(&snapshot)]);
    let data_dir = node.config.data_dir();
    let former = ["first", "second"].map(|value| {
        quoratectl::ok(&[&endpoint, "put", "key", value]);
        node.terminate();
        let former = place.path().join(value);
        fs::rename(&data_dir, &former).unwrap();
        quoratectl::ok(&["snapshot", "restore", text(&snapshot), "--data-dir", text(&data_dir)]);
        node.restart();
        assert!(quoratectl::ok(&[&endpoint, "get", "key"]).contains("restored"));
        (value, former)
    });
    // After the kill, only the log has this value.
    quoratectl::ok(&[&endpoint, "put", "key", "third"]);
    node.kill();
    let mut present = place.path().join("third");
    for (value, former) in former.into_iter().chain([("third", present.clone())]) {
        fs::rename(&data_dir, &present).unwrap();
        fs::rename(&former, &data_dir).unwrap();
        node.restart();
        assert!(quoratectl::ok(&[&endpoint, "get", "key"]).contains(value));
        node.kill();
        present = former;
    }
}
