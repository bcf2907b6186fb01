//! `snapshot save` writes its file atomically.

use std::fs;
use std::os::unix::process::CommandExt;

use quorate_kit::requires;

use super::{call, ok, program};
use crate::support::start;

#[test]
fn a_snapshot_is_saved_atomically() {
    requires!(Etcd34);
    let own = start();
    own.node.etcdctl().ok(&["put", "a", "1"]);
    let endpoints = format!("--endpoints={}", own.node.config.client_url());
    let file = own.dir.path().join("backup.db");
    let path = file.to_str().unwrap();
    assert!(ok(&[&endpoints, "snapshot", "save", path]).contains("Server version 3."));
    assert!(ok(&["snapshot", "status", path]).contains(", 2, 1, "));
    let hash = own.node.etcdctl().ok(&["endpoint", "hashkv"]);
    let hash = hash.trim().split(", ").nth(1).unwrap();
    assert!(ok(&["hashkv", path]).starts_with(hash));
    for name in ["etcdctl", "quoratectl"] {
        for words in [
            &["snapshot", "status", path][..],
            &[
                "--data-dir",
                name,
                "snapshot",
                "restore",
                path,
                "--skip-hash-check=true",
            ],
            &["version"],
            &["completion", "bash"],
        ] {
            let mut command = program(&[&endpoints, "--cacert", "ca.pem", "-w", "json", "--hex"]);
            let ended = command
                .args(words)
                .arg0(name)
                .current_dir(own.dir.path())
                .output()
                .unwrap();
            assert!(ended.status.success(), "{name} {words:?}: {ended:?}");
        }
    }
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    let (done, printed) = call(&[&endpoints, "snapshot", "save", path]);
    assert!(!done && printed.contains("could not rename"), "{printed}");
    assert!(!own.dir.path().join("backup.db.part").exists());
}
