//! Volumes as Kubernetes mounts them for a server that does not run as root. They belong to root, and the server may
//! write because all users may (`emptyDir`), or because its group may (`fsGroup`). These tests need root to start a
//! server as another user.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate_kit::{Config, Node, requires};

use crate::mounts::Bindfs;
use crate::support::{TestDir, binary};

const SERVER: u32 = 1001;
const NEIGHBOUR: u32 = 1002;
const FS_GROUP: u32 = 2000;

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
}

/// The config of a server that runs as user [`SERVER`], and the path of its volume, which has this group and mode.
fn on_volume(place: &TestDir, group: u32, mode: u32) -> (Config, PathBuf) {
    set_mode(place.path(), 0o755);
    let mut config = Config::new(binary(), place.path());
    // Copy the binary, because other users may have no access to the build directory.
    let program = place.path().join("server");
    // Another process writes it, because a child of a parallel test would inherit the open file, and Linux does not run a
    // file that is open for writing.
    let copied = Command::new("cp").arg(&config.binary.path).arg(&program).status();
    assert!(copied.unwrap().success());
    set_mode(&program, 0o755);
    config.binary.path = program;
    let ids = [
        format!("--reuid={SERVER}"),
        format!("--regid={SERVER}"),
        format!("--groups={FS_GROUP}"),
    ];
    config.wrapper = [OsString::from("setpriv")]
        .into_iter()
        .chain(ids.map(OsString::from))
        .collect();
    let volume = config.data_dir();
    fs::create_dir(&volume).unwrap();
    chown(&volume, None, Some(group)).unwrap();
    set_mode(&volume, mode);
    // The root directory of an ext4 volume contains this directory.
    fs::create_dir(volume.join("lost+found")).unwrap();
    set_mode(&volume.join("lost+found"), 0o700);
    (config, volume)
}

fn all_below(path: &Path, each: &mut impl FnMut(&Path)) {
    each(path);
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            all_below(&entry.unwrap().path(), each);
        }
    }
}

fn is_closed(volume: &Path) {
    for made in ["lock", "member"] {
        all_below(&volume.join(made), &mut |path| {
            let found = fs::symlink_metadata(path).unwrap();
            assert_eq!(found.uid(), SERVER, "{}", path.display());
            assert_eq!(
                found.mode() & 0o077,
                0,
                "{} has mode {:o}",
                path.display(),
                found.mode()
            );
        });
    }
}

#[test]
fn a_volume_of_roots_serves_another_user() {
    requires!(Root, Etcd34);
    for (group, mode) in [(0, 0o777), (FS_GROUP, 0o2775), (0, 0o1777)] {
        let place = TestDir::new();
        let (config, volume) = on_volume(&place, group, mode);
        let mut node = Node::start(config);
        node.etcdctl().ok(&["put", "a", "1"]);
        is_closed(&volume);
        node.terminate();
        // Kubernetes changes group and mode of all files like this when it mounts the volume with `fsGroup` again.
        all_below(&volume, &mut |path| {
            chown(path, None, Some(FS_GROUP)).unwrap();
            let found = fs::metadata(path).unwrap();
            set_mode(
                path,
                found.mode() & 0o7777 | if found.is_dir() { 0o2770 } else { 0o660 },
            );
        });
        node.restart();
        assert_eq!(node.etcdctl().ok(&["get", "a"]), "a\n1\n");
        is_closed(&volume);
        assert_eq!(fs::metadata(&volume).unwrap().uid(), 0);
        node.terminate();
    }
}

#[test]
fn what_a_neighbour_put_into_a_volume_is_refused() {
    requires!(Root);
    type Exchange = fn(&Path);
    let exchanges: [(&str, Exchange); 3] = [
        ("member", |volume| {
            fs::rename(volume.join("member"), volume.join("taken")).unwrap();
            fs::create_dir(volume.join("member")).unwrap();
            chown(volume.join("member"), Some(NEIGHBOUR), Some(NEIGHBOUR)).unwrap();
        }),
        // A symbolic link of the other user, though it leads to the server's own directory.
        ("member", |volume| {
            fs::rename(volume.join("member"), volume.join("taken")).unwrap();
            std::os::unix::fs::symlink("taken", volume.join("member")).unwrap();
            std::os::unix::fs::lchown(volume.join("member"), Some(NEIGHBOUR), Some(NEIGHBOUR)).unwrap();
        }),
        // The volume belongs to the other user, who may rename everything in it.
        ("", |volume| chown(volume, Some(NEIGHBOUR), None).unwrap()),
    ];
    for (named, exchange) in exchanges {
        let place = TestDir::new();
        let (config, volume) = on_volume(&place, 0, 0o777);
        let mut node = Node::start(config);
        node.terminate();
        exchange(&volume);
        node.relaunch();
        assert_eq!(node.wait_exit(Duration::from_secs(10)).code(), Some(1));
        let named = if named.is_empty() { volume } else { volume.join(named) };
        let printed = format!("{} belongs to user {NEIGHBOUR}", named.display());
        assert!(
            node.log().contains(&printed),
            "{printed:?} is missing in: {}",
            node.log()
        );
    }
}

/// As an SMB share without `uid=`, NFS with `all_squash`, and a share that refuses `chmod`.
#[test]
fn a_member_serves_from_a_volume_that_fixes_owner_or_mode() {
    requires!(Mounts, program("bindfs"));
    if !Path::new("/dev/fuse").exists() {
        return quorate_kit::tools::skip("this kernel has no FUSE");
    }
    for (owner, chmod) in [
        (0, "--chmod-ignore"),
        (65534, "--chmod-ignore"),
        (SERVER, "--chmod-deny"),
    ] {
        let place = TestDir::new();
        let (config, volume) = on_volume(&place, 0, 0o777);
        let _share = Bindfs::mount(&volume, &[&format!("--force-user={owner}"), "--perms=a+rwx", chmod]);
        let mut node = Node::start(config);
        let endpoint = format!("--endpoints={}", node.config.client_url());
        crate::quoratectl::ok(&[&endpoint, "put", "key", "kept"]);
        node.terminate();
        node.restart();
        assert!(crate::quoratectl::ok(&[&endpoint, "get", "key"]).contains("kept"));
    }
}
