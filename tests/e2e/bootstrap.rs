//! A new member whose flags contradict a running cluster refuses to start. It says why, and leaves no data directory.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_kit::{Config, Node, http, requires};

use crate::support::{TestDir, binary, start};

/// Starts a second member with an initial cluster that names it and `running`. Returns the error with which it exits.
fn refused(running: &Node, state: &str) -> String {
    let place = TestDir::new();
    let mut config = Config::new(binary(), place.path());
    config.name = "second".to_owned();
    let other = &running.config;
    config.initial_cluster = format!("second={},{}={}", config.peer_url(), other.name, other.peer_url());
    config.initial_cluster_state = state.to_owned();
    let mut node = Node::launch(config);
    let status = node.wait_exit(Duration::from_secs(20));
    let log = node.log();
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(!node.config.data_dir().exists(), "a refusal leaves no trace");
    let fatal = log.lines().find(|line| line.contains(r#""level":"fatal""#)).unwrap();
    let fatal: serde_json::Value = serde_json::from_str(fatal).unwrap();
    assert_eq!(fatal["msg"], "discovery failed");
    fatal["error"].as_str().unwrap().to_owned()
}

#[test]
fn a_start_that_does_not_fit_the_others_is_refused() {
    requires!(Etcd34);
    let own = start();
    let header = &own.node.etcdctl().json(&["get", "a"])["header"];
    let cluster = format!("{:x}", header["cluster_id"].as_u64().unwrap());
    let printed = refused(&own.node, "new");
    let wanted = format!(
        "{} is a member of cluster {cluster}, but these settings create cluster ",
        own.node.config.peer_url()
    );
    assert!(printed.starts_with(&wanted), "{printed}");
    let printed = refused(&own.node, "existing");
    let wanted = format!("error validating peerURLs {{ClusterID:{cluster} Members:[");
    assert!(printed.starts_with(&wanted), "{printed}");
    assert!(
        printed.ends_with("member count is unequal (the cluster has 1, --initial-cluster names 2)"),
        "{printed}"
    );
}

#[test]
fn joining_fails_without_a_running_member() {
    let mut own = start();
    own.node.kill();
    assert_eq!(
        refused(&own.node, "existing"),
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs"
    );
}

#[test]
fn the_peer_port_tells_who_serves_where() {
    requires!(Etcd34);
    let mut own = start();
    let config = own.node.config.clone();
    for _ in 0..2 {
        let response = http::get(SocketAddr::from(([127, 0, 0, 1], config.peer_port)), "/members").unwrap();
        let header = &own.node.etcdctl().json(&["get", "a"])["header"];
        let cluster = format!("{:x}", header["cluster_id"].as_u64().unwrap());
        assert_eq!(
            (response.status, response.header("x-etcd-cluster-id")),
            (200, Some(cluster.as_str()))
        );
        let members: serde_json::Value = serde_json::from_slice(&response.body).unwrap();
        let wanted = serde_json::json!([{
            "id": header["member_id"],
            "peerURLs": [config.peer_url()],
            "name": config.name,
            "clientURLs": [config.client_url()],
        }]);
        assert_eq!(members, wanted);
        own.node.kill();
        own.node.restart();
    }
}

/// Every start gets its own number, also after a kill. Peers use it to tell a process from its predecessor.
#[test]
fn every_start_is_counted() {
    let mut own = start();
    let boot = own.node.config.data_dir().join("member/boot");
    let mut before = 0;
    for _ in 0..3 {
        let content = fs::read_to_string(&boot).unwrap();
        let numbers = content
            .split_whitespace()
            .filter_map(|word| u64::from_str_radix(word, 16).ok());
        let number = numbers.max().unwrap();
        assert!(number > before, "{number} after {before}");
        assert!(content.contains(&format!("boot {number:016x} {number:016x}\n")));
        before = number;
        own.node.kill();
        own.node.restart();
    }
}
