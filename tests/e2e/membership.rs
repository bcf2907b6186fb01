//! Clusters of several members: how they are created, how their members change, and which peers they refuse.
//!
//! - [`founding`]: creation of a cluster from static flags, with any order of starts;
//! - [`changes`]: members are added, promoted, updated and removed;
//! - [`growth`]: growth from one member to five and back under a checked load, and snapshots for members that lag
//!   behind;
//! - [`votes`]: promotions and removals succeed only once Raft has followed them;
//! - [`foreign_peers`]: members with a wiped disk, members of another cluster, and a real etcd;
//! - [`forged`]: a peer with a valid certificate that sends forged requests.

mod changes;
mod foreign_peers;
mod forged;
mod founding;
mod growth;
mod votes;

use std::time::Duration;

use quorate_kit::cluster::Options;
use quorate_kit::{Cluster, Etcdctl, Node};

use crate::support::binary;

/// Limit for what a process does without being asked, such as to catch up or to exit.
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);

/// A new cluster with short timeouts, which elects a leader within a second.
fn of(size: usize) -> Options {
    Cluster::of(&binary()).members(size).heartbeat_ms(50).election_ms(500)
}

/// An etcdctl that uses only this member.
fn ctl(cluster: &Cluster, member: usize) -> Etcdctl {
    cluster[member].etcdctl()
}

fn put(cluster: &Cluster, member: usize, key: &str, value: &str) {
    assert_eq!(ctl(cluster, member).ok(&["put", key, value]), "OK\n");
}

fn assert_has(cluster: &Cluster, member: usize, key: &str, value: &str) {
    assert_eq!(
        ctl(cluster, member).ok(&["get", key, "--print-value-only"]),
        format!("{value}\n")
    );
}

/// `member list`, one line each: id, status, name, peer URLs, client URLs, is learner.
fn listed(ctl: &Etcdctl) -> Vec<Vec<String>> {
    let words = |line: &str| line.split(", ").map(str::to_owned).collect();
    ctl.ok(&["member", "list"]).lines().map(words).collect()
}

fn hex(id: u64) -> String {
    format!("{id:x}")
}

/// The records that the node has logged at these levels since its latest start: the message and the whole line of each.
fn logged(node: &Node, levels: &[&str]) -> Vec<(String, String)> {
    let log = node.log();
    let records = log.lines().filter_map(|line| {
        let record: serde_json::Value = serde_json::from_str(line).ok()?;
        let level = record["level"].as_str()?;
        levels
            .contains(&level)
            .then(|| (record["msg"].as_str().unwrap_or_default().to_owned(), line.to_owned()))
    });
    records.collect()
}

/// Asserts that the node has logged nothing at level error or above since its latest start.
fn assert_quiet(node: &Node) {
    let loud = logged(node, &["error", "fatal", "panic", "dpanic"]);
    assert!(loud.is_empty(), "{} has logged {loud:#?}", node.config.name);
}

/// The error in the fatal record of a node that failed to start.
fn fatal(node: &Node) -> String {
    let last = logged(node, &["fatal"]).pop();
    let (_, line) = last.unwrap_or_else(|| panic!("{} ended without a reason: {}", node.config.name, node.tail()));
    let record: serde_json::Value = serde_json::from_str(&line).unwrap();
    record["error"].as_str().unwrap_or_default().to_owned()
}
