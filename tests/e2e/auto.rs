//! `--initial-cluster-state=auto`: one command line for the first start, a restart, a lost disk and a member that is
//! added later.

use std::time::Duration;

use quorate_kit::tls::Material;
use quorate_kit::wait::until;
use quorate_kit::{Config, Node, requires};

use crate::mounts::Freezable;
use crate::support::{self, TestDir, binary};

pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The lines that members log at the steps of a first start.
pub const STEPS: [&str; 3] = [
    "finds out whether it founds a cluster",
    "decided the ids of this member",
    "published local member",
];

/// The connections between members.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Peers {
    Plain,
    Tls,
    MutualTls,
}

impl Peers {
    pub const ALL: [Self; 3] = [Self::Plain, Self::Tls, Self::MutualTls];

    pub fn material(self, dir: &TestDir) -> Option<Material> {
        (self != Self::Plain).then(|| Material::create(&dir.path().join("tls")))
    }

    /// Gives the member its certificates.
    pub fn of(self, mut config: Config, material: &Option<Material>) -> Config {
        config.peer_tls = material.clone();
        match self {
            Self::Tls => config.flag("--peer-client-cert-auth=false"),
            Self::Plain | Self::MutualTls => config,
        }
    }
}

/// Members that are not started yet. The list names the first `founders`.
pub fn members(dir: &TestDir, count: usize, founders: usize, peers: Peers) -> Vec<Node> {
    let tls = peers.material(dir);
    let member = |number| {
        let mut config = Config::new(binary(), dir.path());
        config.name = format!("m{number}");
        config.initial_cluster_state = "auto".to_owned();
        config.metrics_port = Some(quorate_kit::ports::free());
        peers.of(config, &tls)
    };
    let mut configs: Vec<_> = (0..count).map(member).collect();
    let listed = configs[..founders].iter();
    let listed: Vec<_> = listed
        .map(|member| format!("{}={}", member.name, member.peer_url()))
        .collect();
    for config in &mut configs {
        config.initial_cluster = listed.join(",");
    }
    configs.into_iter().map(Node::prepare).collect()
}

pub fn wait_for_log(node: &Node, text: &str) {
    until(&format!("{} to log {text:?}", node.config.name), WAIT_TIMEOUT, || {
        node.log().contains(text).then_some(())
    });
}

/// Runs an etcdctl command until the cluster accepts it, because it refuses changes for some seconds after others.
pub fn change(node: &Node, args: &[&str]) {
    let mut may_be_done = false;
    until(&args.join(" "), WAIT_TIMEOUT, || {
        let call = node.etcdctl().call(args);
        let says = |texts: [&str; 2]| texts.iter().any(|text| call.err.contains(text));
        // An attempt that has timed out can take effect all the same.
        let is_done = may_be_done && says(["member not found", "Peer URLs already exists"]);
        may_be_done |= says(["timed out", "deadline exceeded"]);
        (call.ok || is_done).then_some(())
    });
}

pub fn id_of(node: &Node, name: &str) -> String {
    let listed = node.etcdctl().ok(&["member", "list"]);
    let row = listed.lines().find(|row| row.contains(&format!(" {name},")));
    row.unwrap().split(',').next().unwrap().to_owned()
}

pub fn serve_together(nodes: &mut [Node], key: &str) {
    nodes.iter_mut().for_each(|node| node.wait_healthy(WAIT_TIMEOUT));
    let listed = nodes[0].etcdctl().ok(&["member", "list"]);
    assert_eq!(listed.lines().count(), nodes.len(), "{listed}");
    nodes[0].etcdctl().ok(&["put", key, "value"]);
    for node in nodes {
        assert_eq!(node.etcdctl().ok(&["get", key, "--print-value-only"]).trim(), "value");
    }
}

#[test]
fn members_that_are_killed_at_any_step_found_one_cluster() {
    requires!(Etcd34);
    for peers in Peers::ALL {
        for count in [1, 3, 5] {
            let dir = TestDir::new();
            let mut nodes = members(&dir, count, count, peers);
            nodes.iter_mut().for_each(Node::relaunch);
            for (number, step) in STEPS.into_iter().enumerate() {
                let node = &mut nodes[number % count];
                if count == 1 {
                    // After a kill it has gone on without the other steps.
                    node.kill();
                    node.wipe();
                    node.relaunch();
                }
                wait_for_log(node, step);
                node.kill();
                node.relaunch();
            }
            serve_together(&mut nodes, "first");
            nodes.iter_mut().for_each(Node::kill);
            nodes.iter_mut().for_each(Node::relaunch);
            serve_together(&mut nodes, "second");
        }
    }
}

/// The process continues with the same id, because Kubernetes starts an ended one again ever more slowly.
#[test]
fn a_member_without_its_disk_or_removed_waits_until_it_is_added_again() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut nodes = members(&dir, 3, 3, Peers::Plain);
    nodes.iter_mut().for_each(Node::relaunch);
    serve_together(&mut nodes, "first");

    nodes[2].kill();
    nodes[2].wipe();
    nodes[2].relaunch();
    wait_for_log(&nodes[2], "so its disk was lost");
    let pid = nodes[2].pid();
    let url = format!("--peer-urls={}", nodes[2].config.peer_url());
    for reason in ["does not list this member", "joined again"] {
        let id = id_of(&nodes[0], "m2");
        change(&nodes[0], &["member", "remove", &id]);
        wait_for_log(&nodes[2], "does not list this member");
        change(&nodes[0], &["member", "add", "m2", &url]);
        nodes[2].wait_healthy(WAIT_TIMEOUT);
        assert_eq!(nodes[2].pid(), pid, "{reason}");
        serve_together(&mut nodes, reason);
    }
    // The second time it had data, of which one copy is kept.
    assert!(nodes[2].config.data_dir().join("member.removed/store.redb").exists());
    assert!(!nodes[0].config.data_dir().join("member.removed").exists());
}

/// A supervisor restarts only a process that has failed.
#[test]
fn a_removed_member_whose_disk_hangs_fails_and_waits_after_its_restart() {
    requires!(Etcd34, Mounts, program("fsfreeze"));
    let dir = TestDir::new();
    let volume = dir.path().join("volume");
    std::fs::create_dir(&volume).unwrap();
    let disk = Freezable::mount(&dir.path().join("image"), &volume, 400);
    let mut nodes = members(&dir, 3, 3, Peers::Plain);
    let own_flags = [
        format!("--data-dir={}/data", volume.display()),
        "--leader-priority=0".to_owned(),
    ];
    nodes[2].config.extra.extend(own_flags);
    nodes.iter_mut().for_each(Node::relaunch);
    serve_together(&mut nodes, "first");
    let id = id_of(&nodes[0], "m2");
    until("another member to lead", WAIT_TIMEOUT, || {
        (support::metric(&nodes[2], "etcd_server_is_leader") == 0.0).then_some(())
    });
    disk.freeze();
    change(&nodes[0], &["member", "remove", &id]);
    until("the shutdown to time out", WAIT_TIMEOUT, || {
        let log = std::fs::read_to_string(nodes[2].config.log_file()).unwrap();
        log.contains("shutdown timed out; exiting now").then_some(())
    });
    disk.thaw();
    assert_eq!(nodes[2].wait_exit(WAIT_TIMEOUT).code(), Some(1));
    nodes[2].relaunch();
    wait_for_log(&nodes[2], "does not list this member");
}

/// Two of three members are a quorum, but the third one has all data.
#[test]
fn a_majority_without_disks_founds_nothing() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut nodes = members(&dir, 3, 3, Peers::Plain);
    nodes.iter_mut().for_each(Node::relaunch);
    serve_together(&mut nodes, "first");
    nodes.iter_mut().for_each(Node::kill);
    for node in &mut nodes[..2] {
        node.wipe();
        node.relaunch();
    }
    let third = nodes[2].config.peer_url();
    for node in &nodes[..2] {
        wait_for_log(node, &format!("\"reasons\":\"{third} does not respond"));
    }
    nodes[2].relaunch();
    for node in &nodes[..2] {
        wait_for_log(node, "did not found it with this data directory");
        assert!(!node.config.data_dir().join("member/identity.json").exists());
    }
}

#[test]
fn a_cluster_of_one_grows_and_is_not_founded_again() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut nodes = members(&dir, 3, 1, Peers::Plain);
    nodes[0].relaunch();
    serve_together(&mut nodes[..1], "first");
    let status = nodes[0].etcdctl().json(&["endpoint", "status"]);
    let id = status[0]["Status"]["header"]["cluster_id"].as_u64().unwrap();
    let all: Vec<_> = nodes
        .iter()
        .map(|node| format!("{}={}", node.config.name, node.config.peer_url()))
        .collect();
    for node in &mut nodes {
        node.config.extra.push(format!("--expect-cluster-id={id:x}"));
        node.config.initial_cluster = all.join(",");
    }
    for number in 1..3 {
        nodes[number].relaunch();
        wait_for_log(&nodes[number], "does not list this member");
        let url = format!("--peer-urls={}", nodes[number].config.peer_url());
        change(&nodes[0], &["member", "add", &format!("m{number}"), &url]);
        serve_together(&mut nodes[..=number], &format!("with {number}"));
    }
    // The first one would found its cluster of one again.
    nodes[0].kill();
    nodes[0].wipe();
    nodes[0].relaunch();
    wait_for_log(&nodes[0], "so its disk was lost");
    let lost = id_of(&nodes[1], "m0");
    let url = format!("--peer-urls={}", nodes[0].config.peer_url());
    change(&nodes[1], &["member", "remove", &lost]);
    change(&nodes[1], &["member", "add", "m0", &url]);
    serve_together(&mut nodes, "last");
}
