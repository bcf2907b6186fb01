//! Members of the last release and of this build in one cluster.

use quorate_kit::tools::{self, require};
use quorate_kit::{Cluster, Load};

use super::snapshots::{transfers_begun, write_until_purged};
use super::{millis, move_leader};
use crate::concurrency;
use crate::support::binary;

const OLD: usize = 0;
const NEW: usize = 1;
const THIRD: usize = 2;

fn elect(cluster: &mut Cluster, member: usize) {
    let leader = cluster.wait_leader();
    if leader != member {
        // A leader of 0.3.0 reports a timeout if the election takes longer than 200 ms, although the target wins.
        let target = cluster.member_id(member);
        let response = move_leader(cluster, leader, target);
        assert_eq!(cluster.wait_leader(), member, "{response:?}");
    }
}

/// Each release leads, sends its snapshot to the other, and is killed as the leader. The third member runs the sender's
/// release, so the election after the kill needs the votes of both releases.
#[test]
fn two_releases_serve_through_leader_changes_and_snapshots_in_both_directions() {
    let Some(old) = require(tools::LastRelease) else { return };
    let _permit = concurrency::shared();
    let mut cluster = Cluster::of(&old)
        .members(3)
        .flag("--snapshot-count=50")
        .flag("--snapshot-catchup-entries=10")
        .prepare();
    cluster[NEW].config.binary = binary();
    cluster.start_all();
    let load = Load::on(&cluster).clients(3).watchers(3).thinking(millis(10)).start();
    for (sender, receiver) in [(OLD, NEW), (NEW, OLD)] {
        if sender == NEW {
            cluster[THIRD].terminate();
            cluster[THIRD].config.binary = binary();
            cluster[THIRD].restart();
        }
        elect(&mut cluster, sender);
        load.wait_acknowledged(50);

        cluster[receiver].kill();
        write_until_purged(&cluster, sender);
        cluster[receiver].restart();
        assert!(transfers_begun(&cluster, receiver) > 0, "{}", cluster[receiver].tail());
        load.wait_acknowledged(50);

        elect(&mut cluster, sender);
        cluster[sender].kill();
        elect(&mut cluster, receiver);
        load.wait_acknowledged(50);
        cluster[sender].restart();
    }
    load.wait_acknowledged(50);
    load.finish().check();
    cluster.wait_equal();
}

/// Such a leader confirms keepalives until its lease runs out, even of leases that a successor has revoked.
#[test]
fn a_leader_of_the_last_release_is_not_replaced_early() {
    let Some(old) = require(tools::LastRelease) else { return };
    let _permit = concurrency::shared();
    let mut cluster = Cluster::of(&binary()).members(3).prepare();
    cluster[OLD].config.binary = old;
    cluster.start_all();
    elect(&mut cluster, OLD);
    cluster[OLD].kill();
    cluster.wait_leader();
    for member in [NEW, THIRD] {
        let log = cluster[member].log();
        assert!(!log.contains("the leader seems to have exited"), "{log}");
    }
}
