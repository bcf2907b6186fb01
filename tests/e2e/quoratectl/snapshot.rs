//! `snapshot save` writes its file atomically.

use std::fs;

use quorate_kit::requires;

use super::{call, ok};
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
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    let (done, printed) = call(&[&endpoints, "snapshot", "save", path]);
    assert!(!done && printed.contains("could not rename"), "{printed}");
    assert!(!own.dir.path().join("backup.db.part").exists());
}
