//! The data directory of a stopped member.

use std::fs;
use std::path::Path;

use quorate_kit::{Config, Node, requires};

use super::{fails, ok};
use crate::support::{TestDir, binary};

pub const VALUE: &str = "a value that is easy to find";

pub fn filled(dir: &Path) -> Node {
    let node = Node::start(Config::new(binary(), dir));
    let ctl = node.etcdctl();
    for number in 0..40 {
        ctl.ok(&["put", &format!("key/{}", number % 30), &format!("{VALUE} {number}")]);
    }
    ctl.ok(&["del", "key/3"]);
    node
}

pub fn keys(node: &Node) -> String {
    node.etcdctl().ok(&["get", "--prefix", "key/"])
}

/// Changes a byte in every place where `text` is in the file, because some of them are in free pages of a store.
pub fn corrupt(file: &Path, text: &str) {
    let mut bytes = fs::read(file).unwrap();
    let places = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(text.as_bytes()));
    let places: Vec<usize> = places.collect();
    assert!(!places.is_empty(), "{text} is not in {}", file.display());
    places.into_iter().for_each(|at| bytes[at] ^= 1);
    fs::write(file, bytes).unwrap();
}

#[test]
fn an_intact_directory_is_only_read() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut node = filled(dir.path());
    let data_dir = node.config.data_dir();
    let flag = format!("--data-dir={}", data_dir.display());
    let hash = node.etcdctl().ok(&["endpoint", "hashkv"]);
    let hash = hash.trim().split(", ").nth(1).unwrap().to_owned();
    assert!(fails(&["check", &flag]).contains("a member is running with"));
    assert!(fails(&["defrag", &flag]).contains("a member is running with"));
    let before = keys(&node);
    node.terminate();
    let files = || {
        let member = data_dir.join("member");
        ["store.redb", "boot", "identity.json"].map(|name| fs::read(member.join(name)).unwrap())
    };
    let read = files();
    let printed = ok(&["check", &flag]);
    for fact in [
        "revision: 42",
        "keys: 29",
        "last stop: graceful",
        "all data can be read",
    ] {
        assert!(printed.contains(fact), "{fact} is not in {printed}");
    }
    assert!(ok(&["repair", &flag]).contains("all data can be read"));
    assert!(ok(&["hashkv", data_dir.to_str().unwrap()]).starts_with(&hash));
    assert!(ok(&["migrate", &flag, "--target-version=3.7"]).contains("up-to-date"));
    assert!(files() == read, "a check has changed the files");
    ok(&["defrag", &flag]);
    node.restart();
    assert_eq!(keys(&node), before);
}

#[test]
fn a_member_starts_again_after_a_repair() {
    requires!(Etcd34);
    for what in ["boot", "store"] {
        let dir = TestDir::new();
        let mut node = filled(dir.path());
        let before = keys(&node);
        let member = node.config.data_dir().join("member");
        let flag = format!("--data-dir={}", node.config.data_dir().display());
        node.terminate();
        match what {
            "boot" => fs::remove_file(member.join("boot")).unwrap(),
            _ => corrupt(&member.join("store.redb"), VALUE),
        }
        let printed = fails(&["check", &flag]);
        assert!(
            printed.contains("fault: ") && printed.contains("quoratectl repair"),
            "{printed}"
        );
        assert!(ok(&["repair", "--dry-run", &flag]).contains("fault: "));
        assert!(
            fails(&["check", &flag]).contains("fault: "),
            "the dry run has changed something"
        );
        let printed = ok(&["repair", &flag]);
        assert!(
            printed.contains("done: ") && printed.ends_with("fit together\n"),
            "{printed}"
        );
        node.restart();
        assert_eq!(keys(&node), before, "{what}");
    }
}

#[test]
fn check_and_repair_know_the_small_files() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut node = filled(dir.path());
    let before = keys(&node);
    let member = node.config.data_dir().join("member");
    let flag = format!("--data-dir={}", node.config.data_dir().display());
    node.terminate();
    let mut boot = fs::read(member.join("boot")).unwrap();
    boot[512 + 20] ^= 1;
    fs::write(member.join("boot"), boot).unwrap();
    let others = ["peers", "token-signers", "converted.json", "new-history", "place"];
    for name in others {
        fs::write(member.join(name), "corrupt").unwrap();
    }
    let printed = fails(&["check", &flag]);
    for name in others.into_iter().chain(["boot"]) {
        assert!(
            printed.contains(&format!("member/{name}")),
            "{name} is not in {printed}"
        );
    }
    assert!(ok(&["repair", &flag]).ends_with("fit together\n"));
    node.restart();
    assert_eq!(keys(&node), before);
}

/// The log of a restored member can't rebuild its store.
#[test]
fn check_names_the_values_that_a_sole_member_has_lost() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut node = filled(dir.path());
    node.terminate();
    let data_dir = dir.path().join("imported");
    let (from, to) = (node.config.data_dir(), data_dir.to_str().unwrap());
    ok(&["import", "--data-dir", from.to_str().unwrap(), "--to", to]);
    corrupt(&data_dir.join("member/store.redb"), &format!("{VALUE} 39"));
    let printed = fails(&["check", "--data-dir", to]);
    assert!(printed.contains("It has lost the current value of \"key/"), "{printed}");
}

/// The user must accept the loss of writes. The store has all but the last ones.
#[test]
fn a_corrupt_log_is_replaced_only_with_accept_loss() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut node = filled(dir.path());
    let log = node.config.data_dir().join("member/wal/0000000000000001.wal");
    let flag = format!("--data-dir={}", node.config.data_dir().display());
    node.terminate();
    corrupt(&log, &format!("{VALUE} 20"));
    let printed = fails(&["repair", &flag]);
    assert!(
        printed.contains("is corrupt at offset") && printed.contains("--accept-loss"),
        "{printed}"
    );
    ok(&["repair", "--accept-loss", &flag]);
    node.restart();
    let found = keys(&node);
    assert!(found.contains(&format!("{VALUE} 39")), "the store had it: {found}");
    let resumed = node.etcdctl().fails(&["get", "new", "--rev=1000"]);
    assert!(resumed.contains("has been compacted"), "{resumed}");
    node.etcdctl().ok(&["put", "new", "1"]);
    node.kill();
    node.restart();
    assert_eq!(node.etcdctl().ok(&["get", "new"]), "new\n1\n");
}

/// `backup` of the v2 API, and `import` of a member that was killed.
#[test]
fn a_stopped_member_can_be_copied() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut node = filled(dir.path());
    let v2 = format!("--endpoints={}", node.config.client_url());
    ok(&["v2", &v2, "set", "/old/key", "old value"]);
    let before = keys(&node);
    let old = format!("--data-dir={}", node.config.data_dir().display());
    node.kill();
    let other = TestDir::new();
    let config = Config::new(binary(), other.path());
    let url = config.peer_url();
    let to = format!("--to={}", config.data_dir().display());
    let member = [
        format!("--initial-cluster=default={url}"),
        format!("--initial-advertise-peer-urls={url}"),
    ];
    ok(&["import", &old, &to, &member[0], &member[1]]);
    let mut new = Node::start(config);
    assert_eq!(keys(&new), before);
    let v2 = format!("--endpoints={}", new.config.client_url());
    assert_eq!(ok(&["v2", &v2, "get", "/old/key"]), "old value\n");
    // Its log begins after the import, so it can't make the store again.
    new.terminate();
    let store = new.config.data_dir().join("member/store.redb");
    let flag = format!("--data-dir={}", new.config.data_dir().display());
    corrupt(&store, VALUE);
    assert!(fails(&["repair", "--accept-loss", &flag]).contains("restore a snapshot"));
    fs::remove_file(&store).unwrap();
    assert!(fails(&["repair", "--accept-loss", &flag]).contains("restore a snapshot"));

    for (name, more, has_v3) in [("only-v2", "--data-dir=unused", false), ("both", "--with-v3", true)] {
        let mut config = Config::new(binary(), dir.path());
        config.name = name.to_owned();
        let backup = format!("--backup-dir={}", config.data_dir().display());
        ok(&["v2", "backup", more, &old, &backup]);
        let node = Node::start(config.flag("--force-new-cluster"));
        let v2 = format!("--endpoints={}", node.config.client_url());
        assert_eq!(ok(&["v2", &v2, "--no-sync", "get", "/old/key"]), "old value\n");
        assert_eq!(keys(&node), if has_v3 { &before[..] } else { "" });
    }
}
