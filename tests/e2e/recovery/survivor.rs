//! A member without a quorum tells how far its log is, and gives a snapshot with all that it has acknowledged.

use quorate_kit::requires;
use quorate_kit::wait::until;

use super::site::{Site, WAIT_TIMEOUT};

#[test]
fn a_restarted_survivor_gives_its_index_and_a_complete_snapshot() {
    requires!(Etcd34);
    let mut site = Site::new(3, "new");
    site.write(0);
    let applied = site.report(0)["appliedIndex"].as_u64().unwrap();
    site.nodes.kill_all();
    site.launch(&[0]);
    let ctl = site.nodes[0].etcdctl();
    until("the status", WAIT_TIMEOUT, || {
        ctl.call(&["endpoint", "status"]).ok.then_some(())
    });
    let index = ctl.json(&["endpoint", "status"])[0]["Status"]["raftIndex"]
        .as_u64()
        .unwrap();
    assert!(index >= applied, "{index} < {applied}");
    assert_eq!(site.report(0)["lastIndex"], index);
    ctl.fails(&["--command-timeout=500ms", "get", "key/1", "--consistency=s"]);
    site.snapshot(0);
    let snapshot = site.snapshot(0);
    site.stop(&[0]);
    site.restore(&[0, 1], &snapshot);
    site.start(&[0, 1]);
    site.check(&[0, 1]);
}

#[test]
fn an_administrator_logs_in_without_a_quorum_but_reads_no_keys() {
    requires!(Etcd34);
    let mut site = Site::new(2, "new");
    let ctl = site.nodes[0].etcdctl();
    ctl.ok(&["user", "add", "root:secret"]);
    ctl.ok(&["user", "add", "app:secret"]);
    ctl.ok(&["auth", "enable"]);
    site.nodes[1].kill();
    let file = site.nodes.dir().join("snapshot.db");
    let works = |user: &str, arguments: &[&str]| ctl.call(&[&[user, "--command-timeout=2s"], arguments].concat()).ok;
    let save = ["snapshot", "save", file.to_str().unwrap()];
    until("the status", WAIT_TIMEOUT, || {
        works("--user=root:secret", &["endpoint", "status"]).then_some(())
    });
    assert!(!works("--user=root:secret", &["get", "key/1", "--consistency=s"]));
    site.stop(&[0]);
    site.launch(&[0]);
    until("a snapshot", WAIT_TIMEOUT, || {
        works("--user=root:secret", &save).then_some(())
    });
    for user in ["--user=", "--user=root:wrong", "--user=app:secret"] {
        assert!(!works(user, &save), "{user}");
    }
}
