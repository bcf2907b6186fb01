//! Particular states of etcd's directory, and the flags of `import --data-dir`.

use std::fs;
use std::os::unix::fs::FileExt;

use quorate_kit::{Binary, Config, Node, requires};
use quorate_types::proto::etcdserverpb::*;

use super::histories::newest;
use super::served::{call, log_in, restart, served};
use super::{import, query};
use crate::quoratectl::{fails, ok};
use crate::support::{TestDir, binary};

fn etcd(dir: &TestDir) -> Config {
    Config::new(Binary::etcd34(), dir.path())
        .flag("--enable-v2")
        .flag("--bcrypt-cost=4")
}

fn successor(dir: &TestDir) -> Config {
    Config {
        name: "new".to_owned(),
        ..Config::new(binary(), dir.path())
    }
}

fn imported(old: &Node, dir: &TestDir, flags: &[&str]) -> (Node, String) {
    let config = successor(dir);
    let (done, printed) = import(&old.config.data_dir(), &config, flags);
    assert!(done, "{printed}");
    (Node::start(config), printed)
}

fn refusal(old: &Node, dir: &TestDir) -> String {
    let config = successor(dir);
    let [dry, (done, printed)] = [&["--dry-run"][..], &[]].map(|flags| import(&old.config.data_dir(), &config, flags));
    assert!(!done && !config.data_dir().exists(), "{printed}");
    assert_eq!(dry, (done, printed.clone()));
    printed
}

fn raise(node: &Node, alarm: AlarmType) {
    let request = AlarmRequest {
        action: alarm_request::AlarmAction::Activate as i32,
        member_id: 0,
        alarm: alarm as i32,
    };
    call::<()>(&node.rpc(), "Maintenance/Alarm", &request).unwrap();
}

#[test]
fn refused_requests_stay_refused_also_without_auth() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut old = Node::start(etcd(&dir));
    let ctl = old.etcdctl();
    for line in ["put /prod/1 x", "user add root:pw", "user add guest:pw", "auth enable"] {
        ctl.ok(&line.split(' ').collect::<Vec<_>>());
    }
    ctl.fails(&["--user=guest:pw", "del", "/prod/", "--prefix"]);
    ctl.fails(&["--user=guest:pw", "user", "add", "friend:pw"]);
    old.terminate();
    let (new, _) = imported(&old, &dir, &["--without-auth"]);
    assert_eq!(new.etcdctl().ok(&["get", "/prod/1"]), "/prod/1\nx\n");
    assert_eq!(new.etcdctl().ok(&["user", "list"]), "guest\nroot\n");
}

#[test]
fn the_alarm_corrupt_stops_the_import_and_nospace_is_named() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut old = Node::start(etcd(&dir));
    raise(&old, AlarmType::Corrupt);
    old.terminate();
    assert!(refusal(&old, &dir).contains("alarm disarm"));
    restart(&mut old);
    old.etcdctl().ok(&["put", "accepted", "1"]);
    raise(&old, AlarmType::Nospace);
    old.etcdctl().fails(&["put", "refused", "1"]);
    old.terminate();
    let (new, printed) = imported(&old, &dir, &[]);
    assert!(printed.contains("NOSPACE"), "{printed}");
    assert_eq!(new.etcdctl().ok(&["get", "refused"]), "");
}

#[test]
fn a_corrupt_log_is_refused_with_advice_that_works() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut old = Node::start(etcd(&dir));
    (0..20).for_each(|number| drop(query(&old, "PUT", &format!("{number}?value=value-{number}-"))));
    old.etcdctl().ok(&["put", "a", "1"]);
    old.terminate();
    let path = newest(&old.config.data_dir().join("member/wal"), ".wal").unwrap();
    let at = fs::read(&path)
        .unwrap()
        .windows(8)
        .position(|bytes| bytes == b"value-5-")
        .unwrap() as u64;
    let log = fs::File::options().write(true).open(path).unwrap();
    log.write_all_at(b"X", at).unwrap();
    assert!(refusal(&old, &dir).contains("has a wrong checksum"));
    log.set_len(at).unwrap();
    let printed = refusal(&old, &dir);
    assert!(printed.contains("writes may be lost"), "{printed}");
    let to = format!("--data-dir={}", dir.path().join("restored").display());
    let advice = printed.split('`').nth(1).unwrap().split(' ').skip(1);
    assert!(ok(&advice.chain([&to[..]]).collect::<Vec<_>>()).contains("at revision 2"));
}

/// The state of a follower that crashed before it renamed the database that the leader had sent.
#[test]
fn a_database_older_than_the_raft_snapshot_needs_the_received_one() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut old = Node::start(etcd(&dir).flag("--snapshot-count=5"));
    let directory = old.config.data_dir().join("member/snap");
    old.terminate();
    let early = fs::read(directory.join("db")).unwrap();
    old.restart();
    (0..12).for_each(|number| drop(old.etcdctl().ok(&["put", "a", &number.to_string()])));
    old.terminate();
    let late = fs::read(directory.join("db")).unwrap();
    fs::write(directory.join("db"), early).unwrap();
    assert!(refusal(&old, &dir).contains("before the raft snapshot"));
    let snapshot = newest(&directory, ".snap").unwrap();
    let (_, name) = snapshot.to_str().unwrap().rsplit_once('-').unwrap();
    fs::write(directory.join(format!("{name}.db")), late).unwrap();
    let (new, _) = imported(&old, &dir, &[]);
    old.restart();
    assert_eq!(served(&new, true), served(&old, true));
}

#[test]
fn entries_that_may_be_uncommitted_are_imported_and_named() {
    requires!(Etcd34);
    let dir = TestDir::new();
    // The leader accepts writes for an election timeout after it has lost its quorum.
    let mut old = Node::start(
        etcd(&dir)
            .flag("--heartbeat-interval=400")
            .flag("--election-timeout=4000"),
    );
    let rpc = old.rpc();
    let absent = MemberAddRequest {
        peer_ur_ls: vec![successor(&dir).peer_url()],
        is_learner: false,
    };
    call::<()>(&rpc, "Cluster/MemberAdd", &absent).unwrap();
    old.etcdctl().fails(&["--command-timeout=1s", "put", "unknown", "1"]);
    old.kill();
    let (new, printed) = imported(&old, &dir, &[]);
    assert!(printed.contains("did not know whether log entries"), "{printed}");
    assert_eq!(new.etcdctl().ok(&["get", "unknown"]), "unknown\n1\n");
}

#[test]
fn no_flag_is_ignored_and_the_member_keeps_its_peer_url() {
    requires!(Etcd34);
    for program in [Binary::etcd34(), binary()] {
        let dir = TestDir::new();
        let mut old = Node::start(Config::new(program, dir.path()));
        old.etcdctl().ok(&["put", "a", "1"]);
        old.terminate();
        let config = Config {
            binary: binary(),
            dir: dir.path().join("new"),
            ..old.config.clone()
        };
        let from = format!("--data-dir={}", old.config.data_dir().display());
        let to = format!("--to={}", config.data_dir().display());
        for flag in [
            "--prefix=/a",
            "--dest-prefix=/b",
            "--v2",
            "--replace",
            "--follow",
            "--from-user=u",
        ] {
            assert!(
                fails(&["import", &from, &to, flag]).contains("works only with --from"),
                "{flag}"
            );
        }
        let printed = ok(&["import", &from, &to, "--dry-run", "--user=u"]);
        assert!(
            printed.contains("at revision 2") && printed.contains("--user has no effect"),
            "{printed}"
        );
        assert!(!config.dir.exists());
        let url = config.peer_url();
        assert!(ok(&["import", &from, &to]).contains(&url));
        assert!(fails(&["import", &from, &to, "--dry-run"]).contains("not empty"));
        assert!(Node::start(config).etcdctl().ok(&["member", "list"]).contains(&url));
    }
}

#[test]
fn a_request_on_which_releases_disagree_is_left_to_etcd() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut old = Node::start(etcd(&dir).flag("--backend-batch-interval=1h"));
    for line in ["user add root:one", "user add guest:one", "auth enable"] {
        old.etcdctl().ok(&line.split(' ').collect::<Vec<_>>());
    }
    let txn = |request| TxnRequest {
        success: vec![RequestOp { request: Some(request) }],
        ..Default::default()
    };
    let put = request_op::Request::RequestPut(PutRequest {
        key: "a".into(),
        ..Default::default()
    });
    let nested = txn(request_op::Request::RequestTxn(txn(put)));
    println!(
        "{:?}",
        call::<()>(&log_in(&old, "guest", "one").unwrap(), "KV/Txn", &nested)
    );
    old.kill();
    assert!(refusal(&old, &dir).contains("--snapshot-count=1"));
    old.config.extra.push("--snapshot-count=1".to_owned());
    restart(&mut old);
    old.terminate();
    let (new, _) = imported(&old, &dir, &[]);
    restart(&mut old);
    assert_eq!(served(&new, true), served(&old, true));
}

#[test]
fn directories_of_etcdctl_backup_are_imported() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut old = Node::start(etcd(&dir));
    query(&old, "PUT", "a?value=kept");
    old.etcdctl().ok(&["put", "b", "1"]);
    old.terminate();
    for (flag, v3_keys) in [("--with-v3=false", ""), ("--with-v3", "b\n1\n")] {
        let dir = TestDir::new();
        let backup = dir.path().join("backup");
        let config = successor(&dir);
        let mut etcdctl = std::process::Command::new(quorate_kit::etcdctl::program());
        etcdctl
            .env("ETCDCTL_API", "2")
            .args(["backup", flag, "--data-dir"])
            .arg(old.config.data_dir());
        assert!(
            etcdctl
                .arg("--backup-dir")
                .arg(&backup)
                .output()
                .unwrap()
                .status
                .success()
        );
        let (done, printed) = import(&backup, &config, &[]);
        assert!(done, "{printed}");
        let new = Node::start(config);
        assert!(query(&new, "GET", "a").text().contains("kept"));
        assert_eq!(new.etcdctl().ok(&["get", "b"]), v3_keys);
    }
}

#[test]
fn a_source_in_a_temporary_directory_of_the_import_is_not_deleted() {
    let dir = TestDir::new();
    let mut old = Node::start(Config::new(binary(), dir.path()));
    old.terminate();
    let config = successor(&dir);
    fs::create_dir(config.data_dir()).unwrap();
    for source in [
        config.data_dir().join("restoring"),
        config.data_dir().with_added_extension("importing"),
    ] {
        fs::rename(old.config.data_dir(), &source).unwrap();
        let (done, printed) = import(&source, &config, &[]);
        assert!(!done && printed.contains("temporary files"), "{printed}");
        fs::rename(&source, old.config.data_dir()).unwrap();
    }
    old.restart();
}
