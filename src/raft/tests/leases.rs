//! Leases on three members in this process, with any member asked and any member leading.

#![allow(clippy::unwrap_used)]

mod kit;

use kit::cluster::{Cluster, ELECTION};
use kit::{Disks, options, put, runtime, until, value};
use quorate_raft::lessor::CHECKPOINT_PERIOD;
use quorate_raft::{Node, Options};
use quorate_store::command::{Command, Reply};
use quorate_types::LeaseId;
use quorate_types::proto::quorate as wire;
use std::time::{Duration, Instant};
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(60);

async fn grant(node: &Node, id: i64, ttl_secs: i64) {
    let grant = Command::LeaseGrant(wire::LeaseGrant { id, ttl_secs });
    let outcome = timeout(DEADLINE, node.propose(&grant)).await.unwrap().unwrap();
    assert_eq!(outcome.result, Ok(Reply::LeaseGrant { id, ttl_secs }));
}

async fn revoke(node: &Node, id: i64) {
    let expired_in_term = 0;
    let revoke = Command::LeaseRevoke(wire::LeaseRevoke { id, expired_in_term });
    let outcome = timeout(DEADLINE, node.propose(&revoke)).await.unwrap().unwrap();
    assert_eq!(outcome.result, Ok(Reply::LeaseRevoke));
}

async fn renew(node: &Node, id: i64) -> Option<i64> {
    timeout(DEADLINE, node.renew(id)).await.unwrap().unwrap()
}

/// Whole seconds that the lease has left.
async fn left(node: &Node, id: i64) -> i64 {
    let left = timeout(DEADLINE, node.time_to_live(id)).await.unwrap().unwrap();
    left.unwrap().remaining_secs
}

fn checkpointed(node: &Node, id: i64) -> Option<i64> {
    node.store().lease(LeaseId(id)).and_then(|lease| lease.remaining_secs)
}

/// As soon as one member has acknowledged a grant, every member knows the lease. A member that reports a lease as
/// missing has applied its revocation. etcd responded to keepalives of revoked leases with success (etcd#20616).
#[test]
fn every_member_knows_a_lease_once_its_grant_is_acknowledged() {
    // The leader must outlast the stalls of a busy machine, because each takeover extends the leases.
    let cluster = Cluster::with_election_timeout(CHECKPOINT_PERIOD, Duration::from_secs(10));
    cluster.wait_leader();
    let member = |nth: i64| &cluster.nodes[&(1 + nth as u64 % 3)];
    cluster.runtime.block_on(async {
        for id in 1..150 {
            grant(member(id), id, 1000).await;
            for offset in 0..3 {
                let begun = Instant::now();
                assert_eq!(renew(member(id + offset), id).await, Some(1000), "lease {id}");
                let found = left(member(id + offset), id).await;
                let least = 999 - begun.elapsed().as_secs() as i64;
                assert!((least..=999).contains(&found), "lease {id} has {found} s left");
            }
            let revoker = member(id / 3);
            revoke(revoker, id).await;
            assert_eq!(renew(revoker, id).await, None, "lease {id}, after the revocation");
            for offset in 0..3 {
                let endpoint = member(id + offset);
                // Other members may be behind in apply, as with every response that is not linearizable.
                while renew(endpoint, id).await.is_some() {}
                assert!(
                    endpoint.store().lease(LeaseId(id)).is_none(),
                    "lease {id} is reported as gone, but the member still has it"
                );
                assert_eq!(renew(endpoint, id).await, None, "lease {id}");
            }
        }
    });
    cluster.stop();
}

/// A leader that was cut off serves no lease requests, and must not revoke leases that were renewed at the next leader
/// (etcd#12528, etcd#15247). When it is connected again, it responds as a follower.
#[test]
fn deposed_leader_revokes_nothing() {
    let cluster = Cluster::start(CHECKPOINT_PERIOD);
    let old = cluster.wait_leader();
    let isolated = &cluster.nodes[&old];
    cluster.runtime.block_on(async {
        grant(isolated, 5, 2).await;
        timeout(DEADLINE, isolated.propose(&put("k", "v", 5)))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(renew(isolated, 5).await, Some(2));
    });
    cluster.cut_off(old);
    let new = cluster.wait_leader();
    assert_ne!(new, old);
    let other = cluster
        .nodes
        .keys()
        .copied()
        .find(|member| *member != old && *member != new);
    cluster.runtime.block_on(async {
        let begun = Instant::now();
        let mut healed = false;
        while begun.elapsed() < Duration::from_secs(4) {
            assert_eq!(renew(&cluster.nodes[&other.unwrap()], 5).await, Some(2));
            // By the old leader's own clock the lease expires after two seconds.
            if !healed && begun.elapsed() > Duration::from_millis(2500) {
                cluster.heal();
                healed = true;
            }
            let result = timeout(Duration::from_millis(50), isolated.renew(5)).await;
            assert!(healed || result.is_err(), "cut off, it said {result:?}");
            let result = timeout(Duration::from_millis(50), isolated.time_to_live(5)).await;
            assert!(healed || result.is_err(), "cut off, it said {result:?}");
        }
        assert_eq!(renew(isolated, 5).await, Some(2));
    });
    for node in cluster.nodes.values() {
        until("the value", || value(node, "k").is_some());
        assert!(node.store().lease(LeaseId(5)).is_some());
    }
    cluster.stop();
}

/// The next leader continues from the remainder in the log, or from the full TTL if the lease was renewed (etcd#9395).
#[test]
fn leader_change_does_not_renew_leases() {
    let cluster = Cluster::start(Duration::from_millis(500));
    let first = cluster.wait_leader();
    cluster.runtime.block_on(grant(&cluster.nodes[&first], 5, 600));
    let followers = cluster.followers();
    until("a remainder", || {
        followers
            .iter()
            .all(|member| checkpointed(&cluster.nodes[member], 5).is_some_and(|left| left < 599))
    });
    let before = checkpointed(&cluster.nodes[&followers[0]], 5).unwrap();
    cluster.cut_off(first);
    let second = cluster.wait_leader();
    cluster.runtime.block_on(async {
        let found = left(&cluster.nodes[&second], 5).await;
        // The election timeout is added to the remainder.
        assert!(found <= before, "{found} of {before}");
        assert!(found >= before - 5, "{found} of {before}");
    });
    cluster.heal();
    cluster.wait_leader();
    let endpoint = cluster
        .nodes
        .keys()
        .copied()
        .find(|member| *member != cluster.wait_leader());
    let endpoint = &cluster.nodes[&endpoint.unwrap()];
    cluster.runtime.block_on(async {
        // Renew for two periods, so that some renewals find a remainder and some don't.
        let begun = Instant::now();
        let mut met = false;
        while begun.elapsed() < Duration::from_millis(1500) || !met {
            let was = checkpointed(endpoint, 5);
            assert_eq!(renew(endpoint, 5).await, Some(600));
            met |= was.is_some();
            tokio::time::sleep(Duration::from_millis(if met { 5 } else { 700 })).await;
        }
        assert!(met, "no renewal found a remainder");
    });
    let third = cluster.wait_leader();
    until("the reset", || checkpointed(&cluster.nodes[&third], 5).is_none());
    cluster.cut_off(third);
    let fourth = cluster.wait_leader();
    cluster.runtime.block_on(async {
        let found = left(&cluster.nodes[&fourth], 5).await;
        assert!(found >= 598, "a renewed lease has {found} s left");
    });
    cluster.stop();
}

/// A new leader spreads the expiry of many leases, so that puts don't have to wait for them (etcd#9360).
#[test]
fn many_leases_expire_in_slices_after_an_election() {
    const LEASES: i64 = 3000;
    let cluster = Cluster::start(CHECKPOINT_PERIOD);
    let old = cluster.wait_leader();
    cluster.runtime.block_on(async {
        let propose = |id| {
            let grant = Command::LeaseGrant(wire::LeaseGrant { id, ttl_secs: 2 });
            cluster.nodes[&old].proposer().propose(&grant).unwrap()
        };
        for response in (1..=LEASES).map(propose).collect::<Vec<_>>() {
            response.await.unwrap().unwrap();
        }
    });
    cluster.cut_off(old);
    let new = cluster.wait_leader();
    let node = &cluster.nodes[&new];
    let elected = Instant::now();
    assert_eq!(node.store().leases().len() as i64, LEASES);
    let mut counts_after_puts = std::collections::BTreeSet::new();
    while !node.store().leases().is_empty() {
        assert!(
            elected.elapsed() < DEADLINE,
            "{} leases left",
            node.store().leases().len()
        );
        cluster.runtime.block_on(async {
            timeout(DEADLINE, node.propose(&put("k", "v", 0)))
                .await
                .unwrap()
                .unwrap()
        });
        counts_after_puts.insert(node.store().leases().len() as i64);
    }
    // Four slices of 750 leases expire a second apart, the first one after the TTL.
    let took = elected.elapsed();
    assert!(took > Duration::from_secs(2 + 2), "not spread: {took:?}");
    let between = counts_after_puts.range(1..LEASES).count();
    assert!(between >= 3, "puts complete between the slices: {counts_after_puts:?}");
    cluster.stop();
}

/// After a restart a lease has its remainder. A renewal gives it the full TTL again, and resets the remainder.
#[test]
fn a_remainder_survives_a_restart() {
    let mut disks = Disks::default();
    let start = |disks: &Disks| {
        let options = Options {
            lease_checkpoint_period: Duration::from_millis(200),
            ..options()
        };
        disks.try_start(options).unwrap()
    };
    let node = start(&disks);
    runtime().block_on(grant(&node, 5, 600));
    until("a remainder", || checkpointed(&node, 5).is_some_and(|left| left < 600));
    let before = checkpointed(&node, 5).unwrap();
    disks = disks.after_power_loss(quorate_wal::disk::Tear::Lose);
    let node = start(&disks);
    runtime().block_on(async {
        let found = left(&node, 5).await;
        assert!(found <= before, "{found} of {before}");
        assert_eq!(renew(&node, 5).await, Some(600));
    });
    // The remainder may have been noted again at once, but with the full TTL.
    assert!(checkpointed(&node, 5).is_none_or(|left| left >= 599));
    node.stop(Duration::from_secs(60));
    assert!(ELECTION < Duration::from_secs(1));
}
