//! Snapshots for clients: etcdctl saves them, and etcd restores and serves them.

use std::path::Path;
use std::process::Command;

use quorate_kit::background::wait_for;
use quorate_kit::{Binary, Client, Config, Etcdctl, Node, requires};

use crate::support::{TestDir, binary};

/// Fills a member. Each shape leads to other pages in the file.
fn fill(shape: &str, ctl: &Etcdctl) {
    let put = |key: &str, value: &str| drop(ctl.ok(&["put", key, value]));
    match shape {
        "empty" | "large values" => {}
        "one key" => put("a", ""),
        "many keys" => {
            // More than one branch page: each transaction has as many keys as it may have.
            for batch in 0..60 {
                let puts: String = (0..120)
                    .map(|key| format!("put many/{batch}/{key} {}\n", "x".repeat(100 + 40 * (key % 50))))
                    .collect();
                let printed = ctl.call_with_input(&["txn"], &format!("\n{puts}\n\n"));
                assert!(printed.ok, "{}", printed.err);
            }
        }
        "history" => {
            let lease = ctl.ok(&["lease", "grant", "600"]);
            let lease = lease.split_whitespace().nth(1).unwrap().to_owned();
            for number in 0..40 {
                put(&format!("key/{}", number % 7), &"value".repeat(number));
                if number % 5 == 0 {
                    ctl.ok(&["del", &format!("key/{}", number % 3)]);
                }
            }
            ctl.ok(&["put", "leased", "1", &format!("--lease={lease}")]);
            ctl.ok(&["compact", "30"]);
            put("large", &"x".repeat(120_000));
            put("last", "1");
            ctl.ok(&["del", "last"]);
        }
        // The newest revision has no row any more.
        "compacted tombstone" => {
            put("a", "1");
            ctl.ok(&["del", "a"]);
            ctl.ok(&["compact", "3"]);
        }
        shape => panic!("{shape}"),
    }
}

/// Restores a snapshot with etcd's own tool, and starts etcd on it.
fn serve(etcd: Binary, dir: &Path, snapshot: &str) -> Node {
    let mut tool = Command::new(
        etcd.path
            .with_file_name(if etcd.is_34() { "etcdctl" } else { "etcdutl" }),
    );
    let mut config = Config::new(etcd, dir);
    config.name = "restored".to_owned();
    let url = config.peer_url();
    tool.args([
        "snapshot",
        "restore",
        snapshot,
        "--name=restored",
        &format!("--data-dir={}", config.data_dir().display()),
        &format!("--initial-cluster=restored={url}"),
        &format!("--initial-advertise-peer-urls={url}"),
    ]);
    let output = tool.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    Node::start(config)
}

#[test]
fn etcd_37_restores_and_serves_our_snapshots() {
    requires!(Etcd34, Etcd37);
    restores_and_serves(&Binary::oracle());
}

#[test]
fn etcd_34_restores_and_serves_our_snapshots() {
    requires!(Etcd34);
    restores_and_serves(&Binary::etcd34());
}

fn restores_and_serves(etcd: &Binary) {
    for shape in [
        "empty",
        "one key",
        "many keys",
        "history",
        "compacted tombstone",
        "large values",
    ] {
        let dir = TestDir::new();
        let node = Node::start(Config::new(binary(), dir.path()).flag("--max-request-bytes=12000000"));
        let ctl = node.etcdctl();
        fill(shape, &ctl);
        if shape == "large values" {
            // etcdctl sends at most 2 MB.
            for bytes in [0, 4096, 1 << 20, 10_000_000] {
                let client = Client::new(vec![node.rpc()]);
                let value = vec![b'x'; bytes];
                wait_for(async move { client.put(format!("{bytes}"), value).await.unwrap() });
            }
        }
        let file = dir.path().join("snapshot.db").display().to_string();
        ctl.ok(&["snapshot", "save", &file]);
        // This also runs bbolt's check of all pages.
        let status = ctl.json(&["snapshot", "status", &file]);
        let all = ctl.json(&["get", "", "--prefix"]);
        let restored = serve(etcd.clone(), dir.path(), &file);
        let theirs = restored.etcdctl();
        let ours = all;
        let found = theirs.json(&["get", "", "--prefix"]);
        assert_eq!(found["kvs"], ours["kvs"], "{shape}");
        assert_eq!(found["header"]["revision"], ours["header"]["revision"], "{shape}");
        if shape != "empty" && shape != "compacted tombstone" {
            assert_eq!(status["revision"], ours["header"]["revision"], "{shape}: {status}");
        }
        let leases = |ctl: &Etcdctl| ctl.json(&["lease", "list"])["leases"].clone();
        assert_eq!(leases(&theirs), leases(&ctl), "{shape}");
        if shape == "history" {
            for revision in [30, 35, 45] {
                let at = |ctl: &Etcdctl| {
                    let rev = format!("--rev={revision}");
                    ctl.json(&["get", "", "--prefix", &rev])["kvs"].clone()
                };
                assert_eq!(at(&theirs), at(&ctl), "at {revision}");
            }
            let compacted = theirs.fails(&["get", "a", "--rev=29"]);
            assert!(
                compacted.contains("required revision has been compacted"),
                "{compacted}"
            );
            let hash = |ctl: &Etcdctl| ctl.ok(&["endpoint", "hashkv"]).split(", ").nth(1).map(str::to_owned);
            assert_eq!(hash(&theirs), hash(&ctl));
        }
        theirs.ok(&["put", "new", "1"]);
    }
}

/// Runs `quoratectl`, which must succeed.
fn quoratectl(args: &[&str]) -> String {
    let program = binary().path.with_file_name("quoratectl");
    let done = Command::new(program).args(args).output().unwrap();
    assert!(
        done.status.success(),
        "{args:?}: {}",
        String::from_utf8_lossy(&done.stderr)
    );
    String::from_utf8(done.stdout).unwrap()
}

/// Restores a snapshot with its revisions, as a cluster of this many members.
fn restore(dir: &Path, snapshot: &str, count: usize) -> Vec<Node> {
    let member = |number| {
        let mut config = Config::new(binary(), dir);
        config.name = format!("restored{number}");
        config
    };
    let configs: Vec<_> = (0..count).map(member).collect();
    let all: Vec<_> = configs
        .iter()
        .map(|config| format!("{}={}", config.name, config.peer_url()))
        .collect();
    for config in &configs {
        quoratectl(&[
            "snapshot",
            "restore",
            snapshot,
            "--bump-revision=0",
            &format!("--name={}", config.name),
            &format!("--data-dir={}", config.data_dir().display()),
            &format!("--initial-cluster={}", all.join(",")),
            &format!("--initial-advertise-peer-urls={}", config.peer_url()),
        ]);
    }
    let mut nodes: Vec<_> = configs.into_iter().map(Node::launch).collect();
    nodes.iter_mut().for_each(Node::wait_ready);
    nodes
}

/// Snapshots of both servers have the same status in both tools, and Quorate serves what they contain.
#[test]
fn snapshots_of_both_are_restored() {
    requires!(Etcd34, Etcd37);
    for (server, shape, count) in [
        (Binary::oracle(), "history", 3),
        (Binary::etcd34(), "history", 1),
        (Binary::oracle(), "compacted tombstone", 1),
        (binary(), "many keys", 1),
        (binary(), "history", 3),
    ] {
        let dir = TestDir::new();
        let node = Node::start(Config::new(server, dir.path()));
        let ctl = node.etcdctl();
        fill(shape, &ctl);
        let file = dir.path().join("snapshot.db").display().to_string();
        ctl.ok(&["snapshot", "save", &file]);
        let theirs = ctl.json(&["snapshot", "status", &file]);
        let ours: serde_json::Value =
            serde_json::from_str(&quoratectl(&["snapshot", "status", &file, "--write-out=json"])).unwrap();
        assert_eq!(
            (&ours["hash"], &ours["revision"]),
            (&theirs["hash"], &theirs["revision"]),
            "{shape}"
        );
        let nodes = restore(dir.path(), &file, count);
        for restored in &nodes {
            let found = restored.etcdctl();
            let all = |ctl: &Etcdctl| ctl.json(&["get", "", "--prefix"]);
            let before = all(&ctl);
            let after = all(&found);
            assert_eq!(after["kvs"], before["kvs"], "{shape}");
            assert_eq!(after["header"]["revision"], before["header"]["revision"], "{shape}");
            let leases = |ctl: &Etcdctl| ctl.json(&["lease", "list"])["leases"].clone();
            assert_eq!(leases(&found), leases(&ctl), "{shape}");
            let hash = |ctl: &Etcdctl| ctl.ok(&["endpoint", "hashkv"]).split(", ").nth(1).map(str::to_owned);
            assert_eq!(hash(&found), hash(&ctl), "{shape}");
        }
        nodes[0].etcdctl().ok(&["put", "new", "1"]);
        assert_eq!(
            nodes[count - 1]
                .etcdctl()
                .ok(&["get", "new", "--print-value-only"])
                .trim(),
            "1"
        );
    }
}

#[test]
fn what_is_no_snapshot_is_refused_and_leaves_nothing() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let node = Node::start(Config::new(binary(), dir.path()));
    fill("history", &node.etcdctl());
    let path = dir.path().join("snapshot.db");
    node.etcdctl().ok(&["snapshot", "save", path.to_str().unwrap()]);
    let whole = std::fs::read(&path).unwrap();
    let target = dir.path().join("restored");
    let flipped = {
        let mut file = whole.clone();
        file[20_000] ^= 1;
        file
    };
    let refuse = |file: &[u8], flags: &[&str], text: &str| {
        let bad = dir.path().join("bad.db");
        std::fs::write(&bad, file).unwrap();
        let data_dir = format!("--data-dir={}", target.display());
        let args = ["snapshot", "restore", bad.to_str().unwrap(), &data_dir];
        let program = binary().path.with_file_name("quoratectl");
        let done = Command::new(program).args(args).args(flags).output().unwrap();
        let printed = String::from_utf8_lossy(&done.stderr);
        assert!(!done.status.success() && printed.contains(text), "{text}: {printed}");
    };
    let unchecked = "--skip-hash-check";
    for (file, flags, text) in [
        (
            &whole[..whole.len() - 32],
            &[][..],
            "snapshot missing hash but --skip-hash-check=false",
        ),
        (&flipped, &[], "expected sha256 ["),
        (b"", &[unchecked], "invalid database"),
        (b"no snapshot at all", &[unchecked], "invalid database"),
        (&whole[..whole.len() / 2], &[unchecked], "it is incomplete"),
        (
            &whole,
            &["--name=zz"],
            "couldn't find local name \"zz\" in the initial cluster configuration",
        ),
        (
            &whole,
            &["--bump-revision=5"],
            "--mark-compacted required if --revision-bump > 0",
        ),
    ] {
        refuse(file, flags, text);
        assert!(!target.exists(), "{text}");
    }
    std::fs::create_dir(&target).unwrap();
    std::fs::write(target.join("other"), "theirs").unwrap();
    refuse(&whole, &[], "not empty or could not be read");
    assert_eq!(std::fs::read_dir(&target).unwrap().count(), 1);
}

/// etcd's runbooks restore the database of a dead member as a last resort.
#[test]
fn a_store_file_is_refused_with_the_command_that_restores_it() {
    let dir = TestDir::new();
    let mut node = Node::start(Config::new(binary(), dir.path()));
    node.kill();
    let data_dir = node.config.data_dir();
    let ctl = |args: &[&str]| {
        let mut command = Command::new(binary().path.with_file_name("quoratectl"));
        let done = command.args(args).current_dir(dir.path()).output().unwrap();
        (done.status.success(), String::from_utf8(done.stderr).unwrap())
    };
    let store = data_dir.join("member/store.redb");
    let copy = dir.path().join("db");
    std::fs::copy(&store, &copy).unwrap();
    let own = format!("--data-dir={}", data_dir.display());
    for (file, flag) in [(&store, &own[..]), (&data_dir, &own), (&copy, "--data-dir=DATA_DIR")] {
        let (is_ok, printed) = ctl(&["snapshot", "restore", file.to_str().unwrap(), "--skip-hash-check"]);
        assert!(
            !is_ok && printed.contains(&format!("`quoratectl import {flag} --to=NEW_DIR`")),
            "{printed}"
        );
    }
    let (is_ok, printed) = ctl(&["import", &own, "--to=NEW_DIR"]);
    assert!(is_ok, "{printed}");
}

/// Clients that have seen higher revisions must start anew. The log may lie elsewhere.
#[test]
fn a_restore_can_raise_the_revision() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let node = Node::start(Config::new(binary(), dir.path()));
    fill("history", &node.etcdctl());
    let file = dir.path().join("snapshot.db").display().to_string();
    node.etcdctl().ok(&["snapshot", "save", &file]);
    let before = node.etcdctl().json(&["get", "", "--prefix"]);
    let mut config = Config::new(binary(), dir.path());
    config.name = "raised".to_owned();
    let url = config.peer_url();
    // An empty directory may exist, as a mount point does.
    std::fs::create_dir(dir.path().join("log")).unwrap();
    let wal_dir = format!("--wal-dir={}", dir.path().join("log").display());
    quoratectl(&[
        "snapshot",
        "restore",
        &file,
        "--name=raised",
        &wal_dir,
        &format!("--data-dir={}", config.data_dir().display()),
        &format!("--initial-cluster=raised={url}"),
        &format!("--initial-advertise-peer-urls={url}"),
        "--bump-revision=95000000000000",
        "--mark-compacted",
    ]);
    let node = Node::start(config.flag(&wal_dir));
    let raised = node.etcdctl().json(&["get", "", "--prefix"]);
    let revision = |response: &serde_json::Value| response["header"]["revision"].as_i64().unwrap();
    assert!(revision(&raised) >= revision(&before) + 95_000_000_000_000);
    // A client that knows an old revision starts anew.
    let last = format!("--rev={}", revision(&raised) - 1);
    let refused = node.etcdctl().fails(&["get", "a", &last]);
    assert!(refused.contains("required revision has been compacted"), "{refused}");
    assert_eq!(raised["kvs"], before["kvs"]);
}

/// Users and roles come with a snapshot of etcd, count from the first request on, and go back with a snapshot of ours.
#[test]
fn users_come_and_go_with_snapshots() {
    requires!(Etcd34, Etcd37);
    let dir = TestDir::new();
    let node = Node::start(Config::new(Binary::oracle(), dir.path()));
    let ctl = node.etcdctl();
    ctl.ok(&["put", "a", "1"]);
    ctl.ok(&["user", "add", "root:secret"]);
    ctl.ok(&["role", "add", "reader"]);
    ctl.ok(&["role", "grant-permission", "reader", "read", "a"]);
    ctl.ok(&["user", "grant-role", "root", "root"]);
    ctl.ok(&["auth", "enable"]);
    let file = dir.path().join("snapshot.db").display().to_string();
    ctl.ok(&["snapshot", "save", &file, "--user=root:secret"]);
    let restore = |name: &str, more: &[&str]| {
        let mut config = Config::new(binary(), dir.path());
        config.name = name.to_owned();
        let url = config.peer_url();
        let own = [
            format!("--name={name}"),
            format!("--data-dir={}", config.data_dir().display()),
            format!("--initial-cluster={name}={url}"),
            format!("--initial-advertise-peer-urls={url}"),
        ];
        // As after an interrupted restore.
        std::fs::create_dir_all(config.data_dir().join("restoring/member")).unwrap();
        let own: Vec<_> = own.iter().map(String::as_str).collect();
        quoratectl(&[&["snapshot", "restore", &file], more, &own[..]].concat());
        assert!(!config.data_dir().join("restoring").exists());
        Node::start(config)
    };
    let open = restore("open", &["--without-auth"]);
    assert_eq!(open.etcdctl().ok(&["get", "a", "--print-value-only"]).trim(), "1");
    assert_eq!(open.etcdctl().ok(&["user", "list"]).trim(), "root");

    let between = restore("between", &[]);
    assert!(between.etcdctl().fails(&["get", "a"]).contains("user name is empty"));
    let again = dir.path().join("again.db").display().to_string();
    between
        .etcdctl()
        .ok(&["snapshot", "save", &again, "--user=root:secret"]);
    let restored = serve(Binary::oracle(), dir.path(), &again);
    let theirs = restored.etcdctl();
    assert!(theirs.fails(&["get", "a"]).contains("user name is empty"));
    let role = theirs.ok(&["role", "get", "reader", "--user=root:secret"]);
    assert!(role.contains("KV Read:\n\ta"), "{role}");
}

/// Scripts of etcd's operators call `etcdutl`.
#[test]
fn the_program_under_the_name_etcdutl_is_one() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let node = Node::start(Config::new(binary(), dir.path()));
    let file = dir.path().join("snapshot.db").display().to_string();
    node.etcdctl().ok(&["put", "a", "1"]);
    node.etcdctl().ok(&["snapshot", "save", &file]);
    let link = dir.path().join("etcdutl");
    std::os::unix::fs::symlink(binary().path.with_file_name("quoratectl"), &link).unwrap();
    let call = |args: &[&str]| {
        let done = Command::new(&link).args(args).output().unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        (done.status.code(), text(done.stdout), text(done.stderr))
    };
    let (code, out, _) = call(&["--write-out=json", "snapshot", "status", &file]);
    let status: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!((code, &status["revision"]), (Some(0), &2.into()), "{out}");
    assert_eq!(call(&["version"]).1, "etcdutl version: 3.7.1\nAPI version: 3.7\n");
    let (code, _, printed) = call(&["snapshot", "status", "missing.db"]);
    assert_eq!(code, Some(1));
    assert_eq!(
        printed,
        "Error: open missing.db: No such file or directory (os error 2)\n"
    );
    let data_dir = dir.path().join("made").display().to_string();
    let restore = |more: &[&str]| call(&[&["snapshot", "restore", &file, "--data-dir", &data_dir], more].concat());
    assert_eq!(restore(&["--bump-revision=5"]).0, Some(128));
    let (code, _, logged) = restore(&[]);
    assert!(code == Some(0) && logged.contains("added member"), "{logged}");
    let (code, _, printed) = restore(&[]);
    assert_eq!(code, Some(1));
    assert_eq!(
        printed,
        format!("Error: data-dir {data_dir:?} not empty or could not be read\n")
    );
}
