//! This version opens data directories of earlier versions. `older/make` creates these directories and describes them.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;
use quorate_kit::{Config, Etcdctl, Node, requires};
use serde_json::Value;

use crate::support::{TestDir, binary};

/// The directories of the commits 916c70b, f10fc6e, df64edd and 9d5a269.
const RELEASES: [&str; 4] = ["0.1.0", "0.2.0", "0.3.0", "0.4.0"];

/// Fields of responses that depend on the process, its addresses or the time, and so are not compared.
const CHANGING: [&str; 4] = ["raft_term", "Endpoint", "clientURLs", "ttl"];

fn unpack(from: &Path, to: &Path) {
    fs::DirBuilder::new().mode(0o700).create(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let path = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            unpack(&entry.path(), &path);
            continue;
        }
        let mut open = fs::File::options();
        let open = open.write(true).create_new(true).mode(0o600);
        let mut file = open.open(path.with_extension("")).unwrap();
        let mut content = Vec::new();
        let mut packed = GzDecoder::new(fs::File::open(entry.path()).unwrap());
        packed.read_to_end(&mut content).unwrap();
        file.write_all(&content).unwrap();
    }
}

fn remove(names: &[&str], response: &mut Value) {
    match response {
        Value::Object(fields) => {
            fields.retain(|name, _| !names.contains(&name.as_str()));
            fields.values_mut().for_each(|value| remove(names, value));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| remove(names, item)),
        _ => {}
    }
}

/// Repeats the recorded etcdctl commands and compares the responses: the keys and the hash of each revision, the
/// members, the leases with their keys, and the alarms.
fn compare(ctl: &Etcdctl, printed: &str) {
    compare_without(&CHANGING, ctl, printed);
}

fn compare_without(fields: &[&str], ctl: &Etcdctl, printed: &str) {
    for line in printed.lines() {
        let (question, response) = line.split_once('\t').unwrap();
        let mut then: Value = serde_json::from_str(response).unwrap();
        let mut now = ctl.json(&question.split(' ').collect::<Vec<_>>());
        remove(fields, &mut then);
        remove(fields, &mut now);
        assert_eq!(now, then, "{question}");
    }
}

fn stored(which: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/e2e/older")
        .join(which)
}

fn opens_whole(which: &str) {
    let from = stored(which);
    let place = TestDir::new();
    let mut config = Config::new(binary(), place.path());
    config.name = "older".to_owned();
    unpack(&from.join("data"), &config.data_dir());
    let printed = fs::read_to_string(from.join("said")).unwrap();
    assert!(printed.lines().count() > 10, "{printed}");
    let mut node = Node::start(config);
    let ctl = node.etcdctl();
    compare(&ctl, &printed);
    // This version has written to the directory since it opened it, and must be able to read that too.
    node.kill();
    node.restart();
    compare(&ctl, &printed);
    let revision = |response: &Value| response["header"]["revision"].as_i64().unwrap();
    let before = revision(&ctl.json(&["get", "none"]));
    assert_eq!(revision(&ctl.json(&["put", "k/new", "1"])), before + 1);
    ctl.ok(&["defrag"]);
    node.terminate();
    node.restart();
    assert_eq!(ctl.ok(&["get", "k/new", "--print-value-only"]), "1\n");
}

#[test]
fn a_directory_of_each_release_opens_whole() {
    requires!(Etcd34);
    RELEASES
        .iter()
        .for_each(|release| opens_whole(&format!("{release}/stopped")));
}

/// The newest writes of this directory are only in the log, because the process was killed.
#[test]
fn a_directory_of_each_release_opens_whole_after_a_kill() {
    requires!(Etcd34);
    RELEASES
        .iter()
        .for_each(|release| opens_whole(&format!("{release}/killed")));
}

/// All three members were killed. Their peer URLs are part of the data, so the test uses the same addresses.
#[test]
fn a_cluster_of_each_release_opens_whole() {
    requires!(Etcd34);
    RELEASES.into_iter().for_each(cluster_opens_whole);
}

fn cluster_opens_whole(release: &str) {
    let from = stored(release).join("three");
    let place = TestDir::new();
    let urls = [1, 2, 3].map(|member| format!("http://127.0.16.{member}:2380"));
    let names = ["a", "b", "c"];
    let founders: Vec<_> = names
        .iter()
        .zip(&urls)
        .map(|(name, url)| format!("{name}={url}"))
        .collect();
    let mut nodes: Vec<_> = names
        .iter()
        .zip(&urls)
        .map(|(name, url)| {
            let mut config = Config::new(binary(), place.path());
            config.name = (*name).to_owned();
            config.initial_cluster = founders.join(",");
            unpack(&from.join(name), &config.data_dir());
            Node::launch(
                config
                    .flag(&format!("--listen-peer-urls={url}"))
                    .flag(&format!("--initial-advertise-peer-urls={url}")),
            )
        })
        .collect();
    let printed = fs::read_to_string(from.join("said")).unwrap();
    // The recorded responses are those of the first member.
    let fields = [&CHANGING[..], &["member_id"]].concat();
    for node in &mut nodes {
        node.wait_ready();
        compare_without(&fields, &node.etcdctl(), &printed);
    }
    nodes[0].etcdctl().ok(&["put", "k/new", "1"]);
    for node in &mut nodes {
        node.terminate();
    }
    for node in &mut nodes {
        node.relaunch();
    }
    for node in &mut nodes {
        node.wait_ready();
        assert_eq!(node.etcdctl().ok(&["get", "k/new", "--print-value-only"]), "1\n");
    }
}
