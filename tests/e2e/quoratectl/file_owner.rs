//! Commands that root runs leave the files to the user of the member.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::Path;

use quorate_kit::requires;

use super::offline::filled;
use super::repair::{all_paths, file, flag, restore, zero_first_block};
use super::{fails, ok};
use crate::support::TestDir;

const MEMBER: (u32, u32) = (1001, 2000);

fn set_owner(path: &Path, (user, group): (u32, u32)) {
    for path in all_paths(path) {
        chown(path, Some(user), Some(group)).unwrap();
    }
}

#[track_caller]
fn assert_owner(path: &Path, owner: (u32, u32)) {
    for path in all_paths(path) {
        let found = fs::metadata(&path).unwrap();
        assert_eq!((found.uid(), found.gid()), owner, "{}", path.display());
    }
}

#[test]
fn offline_commands_keep_the_owner() {
    requires!(Root, Etcd34);
    let dir = TestDir::new();
    let mut node = filled(dir.path());
    node.terminate();
    let data_dir = node.config.data_dir();
    let flag = flag(&node);
    set_owner(&data_dir, MEMBER);
    let run = |command: &[&str]| {
        let _ = fs::remove_file(data_dir.join("lock"));
        ok(&[command, &[&flag]].concat());
        assert_owner(&data_dir, MEMBER);
    };
    run(&["check"]);
    run(&["defrag"]);
    zero_first_block(&node);
    run(&["repair", "--accept-loss"]);
    fs::remove_dir_all(file(&node, "wal")).unwrap();
    fs::remove_file(file(&node, "identity.json")).unwrap();
    fs::remove_file(file(&node, "boot")).unwrap();
    run(&["repair", "--accept-loss"]);

    // An interrupted command leaves this.
    set_owner(&file(&node, "store.redb"), (0, 0));
    assert!(fails(&["check", &flag]).contains("store.redb belongs to root"));
    run(&["repair"]);

    let elsewhere = dir.path().join("elsewhere");
    fs::create_dir(&elsewhere).unwrap();
    fs::write(elsewhere.join("file"), "").unwrap();
    symlink(&elsewhere, file(&node, "damaged.symbolic")).unwrap();
    fs::hard_link(elsewhere.join("file"), file(&node, "damaged.hard")).unwrap();
    ok(&["defrag", &flag]);
    assert_owner(&elsewhere, (0, 0));
}

#[test]
fn new_files_go_to_the_owner_of_the_destination_or_else_of_the_source() {
    requires!(Root, Etcd34);
    let dir = TestDir::new();
    let mut node = filled(dir.path());
    let snapshot = dir.path().join("snapshot.db");
    node.etcdctl().ok(&["snapshot", "save", snapshot.to_str().unwrap()]);
    node.terminate();
    let data_dir = node.config.data_dir();
    set_owner(&data_dir, MEMBER);
    let import = |to: &Path| ok(&["import", &flag(&node), &format!("--to={}", to.display())]);

    assert!(import(&dir.path().join("new/data")).contains("user 1001 and group 2000"));
    assert_owner(&dir.path().join("new"), MEMBER);
    let existing = dir.path().join("existing");
    fs::create_dir(&existing).unwrap();
    set_owner(&existing, (1002, 1002));
    import(&existing);
    assert_owner(&existing, (1002, 1002));

    // The root directory of a new file system.
    node.wipe();
    fs::create_dir(&data_dir).unwrap();
    set_owner(&data_dir, MEMBER);
    fs::create_dir(data_dir.join("lost+found")).unwrap();
    assert!(restore(&snapshot, &node.config).contains("user 1001 and group 2000"));
    assert_owner(&data_dir.join("member"), MEMBER);
    assert_owner(&data_dir.join("lost+found"), (0, 0));
}
