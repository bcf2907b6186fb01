//! A location holds one family of lineages, and no command guesses among them.

use std::fs;

use quorate_kit::Node;
use quorate_kit::tools::{self, require};
use serde_json::Value;

use super::backup::restore;
use super::history::{Db, Generator};
use super::{Tool, assert_has, config, fails, member_flags, ok, start, url};
use crate::in_place;
use crate::support::{TestDir, binary};

fn once(node: &Node) -> String {
    format!("backup run --once --endpoints={}", url(node))
}

/// Returns the revision.
fn write_and_back_up(dir: &TestDir, node: &Node, value: &str) -> i64 {
    let revision = Db::of(node).put("state", value, 0);
    ok(dir, &once(node));
    revision
}

/// The flag with which a cluster at other URLs may take over.
pub(super) fn replaces_last_lineage(dir: &TestDir) -> String {
    let list: Value = serde_json::from_str(ok(dir, "backup list -w json").lines().next().unwrap()).unwrap();
    let last = list["lineages"].as_array().unwrap().last().unwrap();
    let (_, name) = last["location"].as_str().unwrap().rsplit_once('/').unwrap();
    format!("--replaces={name}")
}

/// Like [`write_and_back_up`], for a cluster that replaces the last one at other URLs.
fn write_and_take_over(dir: &TestDir, node: &Node, value: &str) -> i64 {
    let revision = Db::of(node).put("state", value, 0);
    ok(dir, &format!("{} {}", once(node), replaces_last_lineage(dir)));
    revision
}

fn state(node: &Node) -> String {
    String::from_utf8(Db::of(node).keys(0)[0].value.to_vec()).unwrap()
}

/// Starts a copy of the files of a running member, on other ports.
fn start_copy(dir: &TestDir, original: &mut Node) -> Node {
    let copy = config(dir, binary());
    original.pause();
    let mut cp = std::process::Command::new("cp");
    let copied = cp
        .arg("-aT")
        .args([original.config.data_dir(), copy.data_dir()])
        .status();
    original.resume();
    assert!(copied.unwrap().success());
    Node::start(copy)
}

#[test]
fn a_copy_of_the_only_member_does_not_take_the_backup_from_its_original() {
    let dir = TestDir::new();
    let mut original = start(&dir);
    write_and_back_up(&dir, &original, "first");
    let older = start_copy(&dir, &mut original);
    write_and_back_up(&dir, &original, "second");
    assert_has(&fails(&dir, &once(&older)), &["has lost writes"]);
    write_and_back_up(&dir, &original, "third");

    let copy = start_copy(&dir, &mut original);
    let of_copy = write_and_back_up(&dir, &copy, "of the copy");
    assert_has(&ok(&dir, &once(&original)), &["a copy of this cluster has continued"]);
    assert_eq!(write_and_back_up(&dir, &original, "fourth"), of_copy);
    assert_eq!(state(&restore(&dir, "")), "fourth");
    write_and_back_up(&dir, &original, "fifth");
    let undo = format!(
        "backup undo --prefix=state --revision={of_copy} --endpoints={}",
        url(&original)
    );
    assert_has(&fails(&dir, &undo), &["is ambiguous"]);

    write_and_back_up(&dir, &copy, "went on");
    assert_has(&fails(&dir, "backup restore --name=b"), &["is ambiguous"]);
    let list: Value = serde_json::from_str(ok(&dir, "backup list -w json").lines().next().unwrap()).unwrap();
    let lineages = list["lineages"].as_array().unwrap().iter();
    let states = lineages.map(|lineage| state(&restore(&dir, lineage["location"].as_str().unwrap())));
    assert_eq!(Vec::from_iter(states), ["went on", "fifth"]);
}

#[test]
fn the_backup_of_a_sole_member_goes_on_after_a_move_to_a_new_disk() {
    let dir = TestDir::new();
    let mut node = start(&dir);
    write_and_back_up(&dir, &node, "before");
    node.terminate();
    let (files, moved) = (node.config.data_dir(), dir.path().join("moved"));
    let copied = std::process::Command::new("cp")
        .arg("-a")
        .args([&files, &moved])
        .status();
    assert!(copied.unwrap().success());
    fs::remove_dir_all(&files).unwrap();
    fs::rename(moved, files).unwrap();
    node.restart();
    // Its start alone tells it from an original that may still run.
    let epoch = || {
        let head = fs::read_to_string(dir.path().join("quorate.backup/head")).unwrap();
        serde_json::from_str::<Value>(head.lines().next().unwrap()).unwrap()["moment"]["epoch"].clone()
    };
    let before = epoch();
    assert!(!ok(&dir, &once(&node)).contains("stored a base"));
    assert_ne!(epoch(), before);
    Db::of(&node).put("state", "after", 0);
    assert!(!ok(&dir, &once(&node)).contains("stored a base"));
    assert_eq!(state(&restore(&dir, "")), "after");
}

#[test]
fn the_latest_state_follows_restores_until_two_clusters_live_side_by_side() {
    let dir = TestDir::new();
    let original = start(&dir);
    let first = write_and_back_up(&dir, &original, "first");
    write_and_back_up(&dir, &original, "second");
    assert_has(
        &fails(&dir, &once(&restore(&dir, ""))),
        &["may still run", &replaces_last_lineage(&dir)],
    );
    let seen = write_and_take_over(&dir, &restore(&dir, ""), "restored");
    assert_eq!(state(&restore(&dir, "")), "restored");

    let again = restore(&dir, &format!("--revision={first}"));
    assert!(Db::of(&again).revision() > seen);
    write_and_take_over(&dir, &again, "restored again");
    assert_has(&ok(&dir, "backup restore"), &["lacks the writes after revision 2"]);
    assert_eq!(state(&restore(&dir, "")), "restored again");

    let last = write_and_back_up(&dir, &original, "went on");
    assert_has(
        &fails(&dir, "backup restore --name=b"),
        &["is ambiguous", "1 keys", "forked from"],
    );
    assert_eq!(state(&restore(&dir, &format!("--revision={last}"))), "went on");
    let list: Value = serde_json::from_str(ok(&dir, "backup list -w json").lines().next().unwrap()).unwrap();
    let locations = [0, 1, 2].map(|nth| list["lineages"][nth]["location"].as_str().unwrap());
    assert_eq!(
        locations.map(|location| state(&restore(&dir, location))),
        ["went on", "restored", "restored again"]
    );

    let chosen = restore(&dir, locations[1]);
    let replaces = replaces_last_lineage(&dir);
    ok(&dir, &format!("{} {} {replaces}", once(&chosen), locations[1]));
    assert_eq!(ok(&dir, "backup verify").matches("are intact").count(), 4);
    fs::remove_dir_all(dir.path().join(locations[1]).join("base-data")).unwrap();
    assert_has(
        &fails(&dir, "backup verify"),
        &[&format!("{}: base-data/", locations[1])],
    );
}

/// The flag would also overwrite the keys of locks.
#[test]
fn an_undo_to_a_moment_before_a_restore_needs_no_force() {
    let dir = TestDir::new();
    let original = start(&dir);
    let revision = write_and_back_up(&dir, &original, "good");
    let restored = restore(&dir, "");
    write_and_take_over(&dir, &restored, "bad");
    let endpoint = url(&restored);
    let later = write_and_back_up(&dir, &original, "after the fork");
    let refusal = fails(
        &dir,
        &format!("backup undo --prefix= --revision={later} --endpoints={endpoint}"),
    );
    assert_has(&refusal, &["Nothing was written"]);
    ok(
        &dir,
        &format!("backup undo --prefix= --revision={revision} --endpoints={endpoint}"),
    );
    assert_eq!(state(&restored), "good");
}

#[test]
fn a_restore_passes_the_revisions_that_an_inexact_import_has_skipped() {
    let dir = TestDir::new();
    let node = start(&dir);
    let other = start(&dir);
    for _ in 0..10 {
        Db::of(&other).put("team/key", "value", 0);
    }
    let before = write_and_back_up(&dir, &node, "before");
    let import = format!(
        "import --rehearsal --prefix=team/ --from={} --endpoints={}",
        url(&other),
        url(&node)
    );
    ok(&dir, &import);
    let seen = write_and_back_up(&dir, &node, "after");
    let restored = restore(&dir, &format!("--revision={before}"));
    assert_eq!(state(&restored), "before");
    assert!(Db::of(&restored).revision() > seen);
}

#[test]
fn a_backup_goes_on_after_the_way_back_and_another_switch_in_place() {
    quorate_kit::requires!(Etcd37);
    let dir = TestDir::new();
    let mut node = start(&dir);
    let before = write_and_back_up(&dir, &node, "before");
    node.terminate();
    in_place::revert(&node);
    in_place::launch_as(&mut node, &quorate_kit::Binary::oracle());
    node.wait_ready();
    Db::of(&node).put("written in etcd", "1", 0);
    in_place::switch(&mut node);
    node.wait_ready();
    write_and_back_up(&dir, &node, "after");
    assert_eq!(Db::of(&restore(&dir, "")).keys(0), Db::of(&node).keys(0));
    assert_eq!(state(&restore(&dir, &format!("--revision={before}"))), "before");
}

#[test]
fn a_recovered_or_copied_cluster_continues_and_a_recreated_one_is_stopped() {
    let dir = TestDir::new();
    let mut node = start(&dir);
    let plain = node.config.clone();
    write_and_back_up(&dir, &node, "first");
    node.kill();
    let mut node = Node::start(plain.clone().flag("--force-new-cluster"));
    write_and_back_up(&dir, &node, "forced");
    assert_has(&ok(&dir, "backup list"), &[" at revision 2"]);

    ok(&dir, &format!("snapshot save file --endpoints={}", url(&node)));
    let of_snapshot = config(&dir, binary());
    ok(&dir, &format!("snapshot restore file {}", member_flags(&of_snapshot)));
    let of_snapshot = Node::start(of_snapshot);
    write_and_take_over(&dir, &of_snapshot, "of a snapshot");

    let imported = start(&dir);
    ok(
        &dir,
        &format!(
            "import --stop-writes --from={} --endpoints={}",
            url(&of_snapshot),
            url(&imported)
        ),
    );
    write_and_take_over(&dir, &imported, "imported");

    node.kill();
    node.wipe();
    let recreated = Node::start(plain);
    for flags in ["", "--per-lineage"] {
        assert_has(
            &fails(&dir, &format!("{} {flags}", once(&recreated))),
            &["another history", "restore them first"],
        );
    }
    let undo = format!("backup undo --prefix= --revision=2 --endpoints={}", url(&recreated));
    assert_has(&fails(&dir, &undo), &["--force"]);
    assert_eq!(state(&restore(&dir, "")), "imported");
}

#[test]
fn both_releases_continue_and_restore_one_backup() {
    let Some(release) = require(tools::LastRelease) else {
        return;
    };
    let dir = TestDir::new();
    let old_tool = release.path.with_file_name("quoratectl");
    let run_old = |line: &str| Tool::spawn_program(&old_tool, dir.path(), line, &[]).ends(true);
    let mut node = Node::start(config(&dir, release.clone()));
    let db = Db::of(&node);
    let mut history = Generator::new();
    let mut states = Vec::new();
    // The member is upgraded, downgraded and upgraded again.
    for next in [binary(), release, binary(), binary()] {
        history.write(&db, 10);
        run_old(&once(&node));
        if states.is_empty() {
            let manifest = dir.path().join("quorate.backup/manifest");
            let expired = dir.path().join("expired");
            fs::rename(&manifest, &expired).unwrap();
            assert_eq!(Db::of(&restore(&dir, "--bump-revision=0")).state(), db.state());
            fs::rename(expired, manifest).unwrap();
        }
        ok(&dir, &once(&node));
        node.terminate();
        node.config.binary = next;
        node.restart();
        history.write(&db, 10);
        states.push((db.revision(), db.keys(0)));
        history.write(&db, 10);
        ok(&dir, &once(&node));
    }
    for (revision, keys) in states {
        assert_eq!(Db::of(&restore(&dir, &format!("--revision={revision}"))).keys(0), keys);
    }
    let restored = config(&dir, binary());
    run_old(&format!("backup restore --bump-revision=0 {}", member_flags(&restored)));
    assert_eq!(Db::of(&Node::start(restored)).state(), db.state());
}

#[test]
fn a_rollback_is_found_in_a_backup_of_the_last_release() {
    let Some(release) = require(tools::LastRelease) else {
        return;
    };
    let dir = TestDir::new();
    let mut node = start(&dir);
    let db = Db::of(&node);
    let data_dir = node.config.data_dir();
    let copy = dir.path().join("copy");
    node.terminate();
    assert!(
        std::process::Command::new("cp")
            .arg("-a")
            .args([&data_dir, &copy])
            .status()
            .unwrap()
            .success()
    );
    node.restart();
    db.put("state", "lost", 0);
    Tool::spawn_program(release.path.with_file_name("quoratectl"), dir.path(), &once(&node), &[]).ends(true);
    node.kill();
    fs::remove_dir_all(&data_dir).unwrap();
    fs::rename(copy, data_dir).unwrap();
    node.restart();
    (0..10).for_each(|_| _ = db.put("state", "other", 0));
    assert_has(&fails(&dir, &once(&node)), &["has lost writes"]);
}
