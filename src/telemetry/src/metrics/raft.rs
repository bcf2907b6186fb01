//! Metrics of consensus: leader, members, committed and applied entries, and ReadIndex requests.

use quorate_raft::Node;
use quorate_raft::read_index::Barrier;
use quorate_runtime::metrics::{Kind, Page, labels};
use quorate_types::MemberId;

/// `node` is `None` until the member serves. The metrics are zero then.
pub fn write(page: &mut Page, node: Option<&Node>) {
    let raft = node.map(Node::status);
    let leads = raft.is_some_and(|raft| raft.leader.is_some() && raft.leader == node.map(Node::member));
    let value = |read: fn(&quorate_raft::RaftStatus) -> u64| raft.as_ref().map_or(0, read) as f64;
    if let Some(node) = node {
        let id = MemberId(node.member()).to_string();
        page.family("etcd_server_id", "This member.", Kind::Gauge)
            .sample(&labels(&[("server_id", &id)]), 1.0);
        let mut peers = page.family(
            "etcd_network_known_peers",
            "Members that this one knows, itself included.",
            Kind::Gauge,
        );
        for known in node.store().members() {
            let remote = MemberId(known.id).to_string();
            peers.sample(&labels(&[("Local", &id), ("Remote", &remote)]), 1.0);
        }
    }
    let has_leader = raft.is_some_and(|raft| raft.leader.is_some());
    let mut gauge = |name, help: &str, value: f64| page.single(name, help, Kind::Gauge, value);
    gauge(
        "etcd_server_has_leader",
        "1 while this member knows a leader.",
        f64::from(u8::from(has_leader)),
    );
    gauge(
        "etcd_server_is_leader",
        "1 while this member leads.",
        f64::from(u8::from(leads)),
    );
    let is_learner = node.is_some_and(|node| node.is_learner(node.member()));
    gauge(
        "etcd_server_is_learner",
        "1 while this member has no vote.",
        f64::from(u8::from(is_learner)),
    );
    gauge(
        "etcd_server_proposals_committed_total",
        "Last committed entry.",
        value(|raft| raft.committed),
    );
    gauge(
        "etcd_server_proposals_applied_total",
        "Last applied entry.",
        value(|raft| raft.applied),
    );
    let mut counter = |name, help: &str, value: f64| page.single(name, help, Kind::Counter, value);
    counter(
        "etcd_server_leader_changes_seen_total",
        "Changes of leader.",
        value(|raft| raft.leader_changes),
    );
    let barriers = node.map(Node::barrier);
    counter(
        "etcd_server_read_indexes_failed_total",
        "Read barriers that a change of leader interrupted.",
        barriers.map_or(0, Barrier::failed) as f64,
    );
    counter(
        "etcd_server_slow_read_indexes_total",
        "Read barriers that got no response in time.",
        barriers.map_or(0, Barrier::slow) as f64,
    );
}
