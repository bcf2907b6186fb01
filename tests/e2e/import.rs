//! `quoratectl import` takes over the data directory of a stopped etcd member: its v3 keys, and those of the v2 API.

mod directories;
mod histories;
mod requests;
mod served;

use std::path::Path;
use std::process::Command;

use std::time::Duration;

use quorate_kit::http::{Response, request};
use quorate_kit::wait::until;
use quorate_kit::{Binary, Config, Etcdctl, Node, requires};
use serde_json::Value;

use crate::support::{TestDir, binary};

fn query(node: &Node, method: &str, target: &str) -> Response {
    request(node.address(), method, &format!("/v2/keys/{target}"), &[], b"").unwrap()
}

fn import(old: &Path, config: &Config, more: &[&str]) -> (bool, String) {
    let program = binary().path.with_file_name("quoratectl");
    let url = config.peer_url();
    let done = Command::new(program)
        .args(["import", "--data-dir"])
        .arg(old)
        .arg(format!("--to={}", config.data_dir().display()))
        .arg(format!("--name={}", config.name))
        .arg(format!("--initial-cluster={}={url}", config.name))
        .arg(format!("--initial-advertise-peer-urls={url}"))
        .args(more)
        .output()
        .unwrap();
    let printed = [done.stdout, done.stderr].concat();
    (done.status.success(), String::from_utf8(printed).unwrap())
}

/// Writes keys of both APIs, in all ways in which a client can.
fn fill(node: &Node, round: usize) {
    let ctl = node.etcdctl();
    let put = |key: &str, form: &str| drop(query(node, "PUT", &format!("{key}?{form}")));
    for number in 0..8 {
        ctl.ok(&["put", &format!("key/{}", number % 3), &format!("{round}/{number}")]);
        put(&format!("dir{round}/{number}"), &format!("value={number}"));
    }
    let lease = ctl.ok(&["lease", "grant", "600"]);
    let lease = lease.split_whitespace().nth(1).unwrap().to_owned();
    ctl.ok(&["put", &format!("leased/{round}"), "1", &format!("--lease={lease}")]);
    ctl.ok(&["del", "key/1"]);
    let printed = ctl.call_with_input(&["txn"], "\n\nput txn 1\ndel key/2\n\n\n\n");
    assert!(printed.ok, "{}", printed.err);
    ctl.ok(&["compact", &(5 * round).to_string()]);
    put("swapped", "value=1&prevExist=false");
    put("swapped", "value=2&prevValue=1");
    put("swapped", "value=3&prevExist=true");
    put("swapped", "value=4&prevValue=wrong");
    put("ends", "value=1&ttl=3000");
    put("soon", "value=1&ttl=1");
    put("made", "dir=true&prevExist=false");
    query(node, "POST", "queue?value=first");
    query(node, "DELETE", &format!("dir{round}/3"));
    query(node, "DELETE", "swapped?prevValue=3");
}

/// Remaining times differ, so only their presence counts.
fn without_times(node: &mut Value) {
    if let Some(fields) = node.as_object_mut() {
        let ends = fields.remove("ttl").is_some();
        fields.remove("expiration");
        fields.insert("ends".to_owned(), ends.into());
    }
    for child in node["nodes"].as_array_mut().into_iter().flatten() {
        without_times(child);
    }
}

/// All v2 keys with their indexes.
fn v2_keys(node: &Node) -> (String, Value) {
    let response = query(node, "GET", "?recursive=true&sorted=true");
    let mut keys: Value = serde_json::from_str(&response.text()).unwrap();
    without_times(&mut keys["node"]);
    (response.header("x-etcd-index").unwrap().to_owned(), keys)
}

/// A member that was killed has requests in its log that its database lacks. With few entries between snapshots, the v2
/// keys are partly in a snapshot and partly in the log.
#[test]
fn a_stopped_etcd_member_is_taken_over_whole() {
    requires!(Etcd34);
    for (snapshot_count, killed) in [(100_000, false), (25, true), (100_000, true)] {
        let dir = TestDir::new();
        let config = Config::new(Binary::etcd34(), dir.path())
            .flag("--enable-v2")
            .flag(&format!("--snapshot-count={snapshot_count}"));
        let mut old = Node::start(config);
        fill(&old, 1);
        fill(&old, 2);
        // The key `soon` expires, which takes an index.
        until("a key to expire", Duration::from_secs(10), || {
            (query(&old, "GET", "soon").status == 404).then_some(())
        });
        let ctl = old.etcdctl();
        let all = |ctl: &Etcdctl| {
            let response = ctl.json(&["get", "", "--prefix"]);
            (response["header"]["revision"].clone(), response["kvs"].clone())
        };
        let hash = |ctl: &Etcdctl| ctl.ok(&["endpoint", "hashkv"]).split(", ").nth(1).map(str::to_owned);
        let leases = |ctl: &Etcdctl| ctl.json(&["lease", "list"])["leases"].clone();
        let before = (all(&ctl), hash(&ctl), leases(&ctl), v2_keys(&old));
        let old_dir = old.config.data_dir();
        let mut config = Config::new(binary(), dir.path());
        config.name = "new".to_owned();
        let (done, printed) = import(&old_dir, &config, &[]);
        assert!(!done && printed.contains("an etcd is running with"), "{printed}");
        if killed {
            old.kill();
        } else {
            old.terminate();
        }
        let (done, printed) = import(&old_dir, &config, &[]);
        assert!(done, "{printed}");
        let mut new = Node::start(config);
        let ctl = new.etcdctl();
        let what = format!("snapshots every {snapshot_count}, killed: {killed}");
        assert_eq!((all(&ctl), hash(&ctl), leases(&ctl), v2_keys(&new)), before, "{what}");
        // A client that waits from an index of the old member misses nothing.
        let waited = query(&new, "GET", "queue?wait=true&recursive=true&waitIndex=12");
        assert!(waited.text().contains("first"), "{}", waited.text());
        ctl.ok(&["put", "new", "1"]);
        query(&new, "PUT", "new?value=1");
        new.kill();
        new.restart();
        assert!(query(&new, "GET", "new").text().contains(r#""value":"1""#));
    }
}

/// Users of both APIs continue with their passwords. With `--without-auth`, they do not need them.
#[test]
fn users_of_a_stopped_etcd_member_are_taken_over() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut old = Node::start(Config::new(Binary::etcd34(), dir.path()).flag("--enable-v2"));
    let ctl = old.etcdctl();
    ctl.ok(&["put", "a", "1"]);
    ctl.ok(&["user", "add", "root:v3"]);
    ctl.ok(&["auth", "enable"]);
    let basic = [("Authorization", "Basic cm9vdDp2Mg==")]; // root:v2
    let call = |node: &Node, method: &str, path: &str, headers: &[(&str, &str)], body: &str| {
        let response = request(node.address(), method, path, headers, body.as_bytes());
        response.unwrap().status
    };
    let user = r#"{"user":"root","password":"v2"}"#;
    assert_eq!(call(&old, "PUT", "/v2/auth/users/root", &[], user), 201);
    assert_eq!(call(&old, "PUT", "/v2/auth/enable", &[], ""), 200);
    assert_eq!(call(&old, "PUT", "/v2/keys/a?value=1", &[], ""), 201);
    old.terminate();
    for (name, more) in [("kept", &[][..]), ("open", &["--without-auth"])] {
        let mut config = Config::new(binary(), dir.path());
        config.name = name.to_owned();
        let (done, printed) = import(&old.config.data_dir(), &config, more);
        assert!(done, "{printed}");
        let new = Node::start(config);
        let ctl = new.etcdctl();
        let is_open = name == "open";
        assert_eq!(ctl.call(&["get", "a"]).ok, is_open, "{name}");
        assert_eq!(call(&new, "GET", "/v2/keys/a", &[], "") == 200, is_open, "{name}");
        assert_eq!(call(&new, "GET", "/v2/keys/a", &basic, ""), 200, "{name}");
        if !is_open {
            assert_eq!(ctl.ok(&["--user=root:v3", "get", "a"]), "a\n1\n");
        }
        assert_eq!(call(&new, "GET", "/v2/auth/users/root", &basic, ""), 200, "{name}");
    }
}

#[test]
fn what_is_no_etcd_member_is_refused() {
    let dir = TestDir::new();
    let config = Config::new(binary(), dir.path());
    let (done, printed) = import(dir.path(), &config, &[]);
    assert!(!done && printed.contains("is no data directory of etcd"), "{printed}");
    assert!(!config.data_dir().exists());
}

/// Files of real members, made by `etcd/make.sh`. Debian has only etcd 3.4.
#[test]
fn members_and_snapshots_of_all_versions_are_read() {
    requires!(Etcd34);
    for version in ["3.4", "3.5", "3.6", "3.7"] {
        let dir = TestDir::new();
        let file = format!("{}/tests/e2e/etcd/{version}.tar.gz", env!("CARGO_MANIFEST_DIR"));
        let unpacked = Command::new("tar").args(["xzf", &file, "-C"]).arg(dir.path()).status();
        assert!(unpacked.unwrap().success());
        let saved = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
        let json = |name: &str| serde_json::from_str::<Value>(&saved(name)).unwrap();
        let mut config = Config::new(binary(), dir.path());
        config.name = "imported".to_owned();
        let (done, printed) = import(&dir.path().join("data"), &config, &[]);
        assert!(done, "{version}: {printed}");
        let imported = Node::start(config);
        let ctl = imported.etcdctl();
        let keys = |response: &Value| (response["header"]["revision"].clone(), response["kvs"].clone());
        assert_eq!(
            keys(&ctl.json(&["get", "", "--prefix"])),
            keys(&json("keys.json")),
            "{version}"
        );
        let hash = |response: &Value| response[0]["HashKV"]["hash"].clone();
        assert_eq!(
            hash(&ctl.json(&["endpoint", "hashkv"])),
            hash(&json("hash.json")),
            "{version}"
        );
        assert_eq!(
            ctl.json(&["lease", "list"])["leases"],
            json("leases.json")["leases"],
            "{version}"
        );
        if let Some((head, keys)) = saved("v2.txt").split_once("\n\n") {
            let mut keys: Value = serde_json::from_str(keys).unwrap();
            without_times(&mut keys["node"]);
            let index = head.lines().find_map(|line| line.strip_prefix("X-Etcd-Index: "));
            assert_eq!(v2_keys(&imported), (index.unwrap().to_owned(), keys), "{version}");
        }

        // The snapshot lacks the last write.
        let snapshot = dir.path().join("snapshot.db").display().to_string();
        let mut config = Config::new(binary(), dir.path());
        config.name = "restored".to_owned();
        let url = config.peer_url();
        let restored = Command::new(binary().path.with_file_name("quoratectl"))
            .args(["snapshot", "restore", &snapshot, "--name=restored"])
            .arg(format!("--data-dir={}", config.data_dir().display()))
            .arg(format!("--initial-cluster=restored={url}"))
            .arg(format!("--initial-advertise-peer-urls={url}"))
            .output()
            .unwrap();
        assert!(restored.status.success(), "{version}: {restored:?}");
        let restored = Node::start(config);
        let found = restored.etcdctl().json(&["get", "", "--prefix"]);
        let mut wanted = json("keys.json")["kvs"].clone();
        wanted.as_array_mut().unwrap().retain(|pair| pair["key"] != "bGFzdA==");
        assert_eq!(found["kvs"], wanted, "{version}");
    }
}
