//! Everything that is built on the change stream.
//!
//! - [`migration`]: exact imports; [`inexact`]: the others; [`apiserver`]: one under a running kube-apiserver;
//! - [`cutover`]: signals, crashes and rivals behind the fence; [`logins`]: users and roles;
//! - [`standby`]: an import that keeps running; [`standby_search`]: generated actions of its operator;
//!   [`halts`]: it cannot follow, and keeps what it has;
//!   [`reconnections`]: a connection to the source ends at the worst moment; [`v2`]: imports and snapshots of v2 data;
//! - [`backup`]: restores of generated histories; [`backup_faults`]: damaged backups, other writers, full disks;
//!   [`backup_lineages`]: restored and unrelated clusters, and the last release; [`backup_log`]: the moments of changes;
//!   [`s3`]: a real object store; [`staging`]: restores beside a running member, as the controller runs them;
//! - [`new_history`]: revisions and terms after a restore, a forced start or a promotion;
//!   [`running_clients`]: kube-apiserver and Patroni during a restore.
//!
//! [`history`] generates the writes and compares the states. [`proxy`] holds back a command's requests.

mod apiserver;
mod backup;
mod backup_faults;
mod backup_lineages;
mod backup_log;
mod cutover;
mod halts;
mod history;
mod inexact;
mod logins;
mod migration;
mod new_history;
mod proxy;
mod reconnections;
mod running_clients;
mod s3;
mod staging;
mod standby;
mod standby_search;
mod v2;

use quorate_kit::{Binary, Config, Node};

use crate::support::{TestDir, binary};
use crate::tool::{TIMEOUT, Tool, unique};

fn config(dir: &TestDir, binary: Binary) -> Config {
    let mut config = Config::new(binary, dir.path());
    config.name = unique("node");
    if config.binary.is_34() {
        config.flag("--enable-v2")
    } else {
        config
    }
}

fn start(dir: &TestDir) -> Node {
    Node::start(config(dir, binary()))
}

fn url(node: &Node) -> String {
    node.config.client_url()
}

/// The flags that restore the data directory of this member.
fn member_flags(config: &Config) -> String {
    let name = &config.name;
    let peer = config.advertised_peer_url();
    let cluster = Some(config.initial_cluster.clone()).filter(|cluster| !cluster.is_empty());
    format!(
        "--name={name} --initial-cluster={} --initial-advertise-peer-urls={peer} --data-dir={}",
        cluster.unwrap_or_else(|| format!("{name}={peer}")),
        config.data_dir().display()
    )
}

#[track_caller]
fn ok(dir: &TestDir, line: &str) -> String {
    Tool::spawn(dir.path(), line).ends(true)
}

#[track_caller]
fn fails(dir: &TestDir, line: &str) -> String {
    Tool::spawn(dir.path(), line).ends(false)
}

#[track_caller]
fn assert_has(printed: &str, texts: &[&str]) {
    for text in texts {
        assert!(printed.contains(text), "{text:?} is missing in: {printed}");
    }
}
