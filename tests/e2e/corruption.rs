//! Members whose log or identity can't be read, with `--initial-cluster-state=auto`: they continue, keep their data, and come back
//! as new members once a quorum has removed them.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_kit::http::get;
use quorate_kit::{Node, requires};
use serde_json::Value;

use crate::auto::{Peers, WAIT_TIMEOUT, change, id_of, members, serve_together};
use crate::member_status::wait_to_log;
use crate::support::TestDir;

const KEYS: usize = 30;

/// A key whose name and value are easy to find in the files.
const NAME: &str = "needle-in-a-haystack";
const VALUE: &str = "the value that will be corrupted";

#[derive(Clone, Copy, Debug)]
enum Corruption {
    Log,
    Identity,
    /// The log is lost, and the rest is there.
    NoLog,
    /// The store is of another cluster.
    OtherStore,
}

impl Corruption {
    const ALL: [Self; 4] = [Self::Log, Self::Identity, Self::NoLog, Self::OtherStore];

    /// Corrupts the data of a stopped member. Returns the corrupt file and the text that names it.
    fn cause(self, node: &Node, dir: &Path) -> (PathBuf, &'static str) {
        let member = node.config.data_dir().join("member");
        let log = member.join("wal/0000000000000001.wal");
        let store = member.join("store.redb");
        match self {
            Self::Log => {
                erase_record(&log, VALUE);
                (log, "log segment 0000000000000001 is corrupt")
            }
            Self::Identity => {
                let identity = member.join("identity.json");
                fs::write(&identity, "{").unwrap();
                (identity, "identity.json can't be read")
            }
            Self::NoLog => {
                fs::remove_file(&log).unwrap();
                for entry in fs::read_dir(member.join("wal")).unwrap() {
                    let path = entry.unwrap().path();
                    if path.extension().is_some_and(|extension| extension != "lock") {
                        fs::remove_file(path).unwrap();
                    }
                }
                (log, "is not in")
            }
            Self::OtherStore => {
                let mut other = members(&TestDir::new(), 1, 1, Peers::Plain);
                other[0].config.dir = dir.join("other");
                fs::create_dir(&other[0].config.dir).unwrap();
                other[0].relaunch();
                serve_together(&mut other, "other");
                other[0].terminate();
                fs::copy(other[0].config.data_dir().join("member/store.redb"), &store).unwrap();
                (store, "do not belong together")
            }
        }
    }
}

/// Zeroes the record of the log that has `text`, with its head. A member would tolerate a corrupt payload.
pub fn erase_record(segment: &Path, text: &str) -> usize {
    let mut bytes = fs::read(segment).unwrap();
    let at = memchr::memmem::find(&bytes, text.as_bytes()).unwrap();
    bytes[at - 200..at].fill(0);
    fs::write(segment, bytes).unwrap();
    at
}

fn write_keys(node: &Node) {
    let ctl = node.etcdctl();
    ctl.ok(&["put", NAME, VALUE]);
    for number in 0..KEYS {
        ctl.ok(&["put", &format!("key/{number}"), "value"]);
    }
}

fn assert_has_all(node: &Node) {
    let ctl = node.etcdctl();
    assert_eq!(
        ctl.ok(&["get", NAME, "--print-value-only", "--consistency=s"]).trim(),
        VALUE
    );
    let keys = ctl.ok(&["get", "key/", "--prefix", "--keys-only", "--consistency=s"]);
    assert_eq!(keys.split_whitespace().count(), KEYS);
}

fn wait_corrupt(node: &Node, cause: &str) -> Value {
    wait_to_log(node, "that its data are corrupt", |report| {
        let reason = report["reasons"][0].as_str().unwrap_or_default();
        report["state"] == "damaged" && reason.contains(cause)
    })
}

fn status(node: &Node, path: &str) -> u16 {
    get(node.metrics_address().unwrap(), path).unwrap().status
}

#[test]
fn a_corrupt_member_comes_back_with_all_data_once_it_is_replaced() {
    requires!(Etcd34);
    for corruption in Corruption::ALL {
        let dir = TestDir::new();
        let mut nodes = members(&dir, 3, 3, Peers::Plain);
        nodes.iter_mut().for_each(Node::relaunch);
        serve_together(&mut nodes, "first");
        write_keys(&nodes[2]);
        nodes[2].terminate();
        let (file, cause) = corruption.cause(&nodes[2], dir.path());
        let corrupt = fs::read(&file).ok();
        let id = id_of(&nodes[0], "m2");
        // A supervisor may start it again.
        for _ in 0..2 {
            nodes[2].relaunch();
            let says = |report: &Value| report["state"] == "damaged" && report["memberId"] == *id;
            wait_to_log(&nodes[2], "which member is corrupt", says);
            let report = wait_corrupt(&nodes[2], cause);
            assert_eq!(report.get("lostDisk"), None, "{corruption:?}");
            assert_eq!((status(&nodes[2], "/livez"), status(&nodes[2], "/readyz")), (200, 503));
            assert_eq!(status(&nodes[2], "/health"), 503);
            nodes[0].etcdctl().ok(&["put", "meanwhile", "value"]);
            assert!(nodes[2].is_running());
            nodes[2].terminate();
        }
        // A store that can be opened notes in its file that it is open.
        let is_opened = matches!(corruption, Corruption::OtherStore);
        assert!(is_opened || fs::read(&file).ok() == corrupt, "{corruption:?}");

        nodes[2].relaunch();
        wait_corrupt(&nodes[2], cause);
        let pid = nodes[2].pid();
        change(&nodes[0], &["member", "remove", &id]);
        wait_to_log(&nodes[2], "that it waits", |report| report["state"] == "waits");
        let url = format!("--peer-urls={}", nodes[2].config.peer_url());
        change(&nodes[0], &["member", "add", "m2", &url]);
        nodes[2].wait_healthy(WAIT_TIMEOUT);
        serve_together(&mut nodes, "second");
        assert_has_all(&nodes[2]);
        assert_eq!(nodes[2].pid(), pid, "the process goes on");
        let kept = nodes[2].config.data_dir().join("member.removed");
        let file = kept.join(file.strip_prefix(nodes[2].config.data_dir().join("member")).unwrap());
        assert_eq!(file.exists(), corrupt.is_some(), "{corruption:?}");
    }
}

/// Nothing can replace the data of a sole member, so it keeps them until someone has repaired them.
#[test]
fn a_sole_member_never_loses_its_corrupt_data() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut nodes = members(&dir, 1, 1, Peers::Plain);
    nodes[0].relaunch();
    serve_together(&mut nodes, "first");
    write_keys(&nodes[0]);
    nodes[0].terminate();
    let log = nodes[0].config.data_dir().join("member/wal/0000000000000001.wal");
    let whole = fs::read(&log).unwrap();
    erase_record(&log, VALUE);
    nodes[0].relaunch();
    let report = wait_to_log(&nodes[0], "that no quorum responds", |report| {
        let reasons = report["reasons"].as_array().unwrap();
        reasons
            .iter()
            .any(|reason| reason.as_str().unwrap().contains("no quorum of this member's cluster"))
    });
    assert_eq!(report["state"], "damaged");
    nodes[0].kill();
    assert!(!nodes[0].config.data_dir().join("member.removed").exists());
    fs::write(&log, whole).unwrap();
    nodes[0].relaunch();
    nodes[0].wait_healthy(WAIT_TIMEOUT);
    assert_has_all(&nodes[0]);
}
