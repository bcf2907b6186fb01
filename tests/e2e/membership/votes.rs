//! A member is shown as a voter only once Raft counts it.

use std::time::Duration;

use quorate_kit::cluster::LIMIT;
use quorate_kit::wait::until;
use quorate_kit::{Cluster, http, requires};

use super::{ctl, hex, listed, of, put};
use crate::concurrency;

/// Whether the member list, the member's status and its readiness each say that it is a learner.
fn is_learner(cluster: &mut Cluster, member: usize) -> [bool; 3] {
    let id = hex(cluster.member_id(member));
    let rows = listed(&ctl(cluster, 0));
    let row = rows.iter().find(|row| row[0] == id).unwrap();
    let ready = http::get(cluster[member].address(), "/readyz/non_learner").unwrap();
    [
        row[5] == "true",
        cluster.status(member).unwrap().is_learner,
        ready.status != 200,
    ]
}

#[test]
fn an_added_voter_is_a_learner_until_it_has_its_vote() {
    requires!(Etcd34, Procfs);
    let _permit = concurrency::shared();
    // Only the leader has the short timeout, by which the new member responds too late.
    let mut cluster = of(1).flag_of(1, "--election-timeout=2000").with_links().start();
    let added = cluster.add();
    cluster.links().delay_all(Duration::from_millis(270), Duration::ZERO);
    cluster[added].relaunch();
    until("the member to serve without a vote", 2 * LIMIT, || {
        cluster[added]
            .log()
            .contains("ready to serve client requests")
            .then_some(())
    });
    assert_eq!(is_learner(&mut cluster, added), [true; 3]);
    let refusal = ctl(&cluster, 0).fails(&["member", "promote", &hex(cluster.member_id(added))]);
    assert!(refusal.contains("in sync with leader"), "{refusal}");
    let refusal = ctl(&cluster, 0).fails(&["member", "remove", &hex(cluster.member_id(0))]);
    assert!(refusal.contains("not enough started members"), "{refusal}");
    cluster.links().heal_all();
    until("the member to vote", LIMIT, || {
        (is_learner(&mut cluster, added) == [false; 3]).then_some(())
    });
}

#[test]
fn a_promoted_member_can_stand_in_for_another_at_once() {
    requires!(Etcd34, Procfs);
    let _permit = concurrency::shared();
    let mut cluster = of(2).with_links().start();
    let learner = cluster.add_learner();
    cluster[learner].restart();
    let leader = cluster.wait_leader();
    cluster.links().delay_all(Duration::from_millis(50), Duration::ZERO);
    cluster.promote(learner);
    cluster[1 - leader].kill();
    put(&cluster, leader, "key", "value");
}
