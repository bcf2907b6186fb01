//! A whole consensus node in this process, on real files or in memory.

#![allow(clippy::unwrap_used)]

mod kit;

use kit::{Disks, MEMBER, put, runtime, start, value};
use quorate_raft::lessor::TimeToLive;
use quorate_store::Store;
use quorate_store::command::{Command, Outcome, Reply};
use quorate_types::proto::quorate as wire;
use quorate_wal::disk::Tear;
use std::time::{Duration, Instant};

#[test]
fn a_sole_voter_leads_at_once_and_applies_in_order() {
    // A start that waited for a part of this timeout would not return during the test.
    let options = quorate_raft::Options {
        election_timeout: Duration::from_secs(24 * 3600),
        ..kit::options()
    };
    let starting = std::thread::spawn(move || Disks::default().try_start(options));
    kit::until("the start", || starting.is_finished());
    let node = starting.join().unwrap().unwrap();
    assert_eq!((node.leader(), node.term()), (Some(MEMBER), 1));
    runtime().block_on(async {
        node.barrier().pass().await.unwrap();
        let responses = (0..100).map(|n| node.proposer().propose(&put("k", n.to_string(), 0)).unwrap());
        let mut last = 1;
        for response in responses.collect::<Vec<_>>() {
            let Outcome { revision, result } = response.await.unwrap().unwrap();
            assert!(matches!(result, Ok(Reply::Put(_))));
            assert_eq!(revision.0, last + 1);
            last = revision.0;
        }
    });
    assert_eq!(value(&node, "k").unwrap(), "99");
    node.stop(Duration::from_secs(60));
}

/// After a crash and a restart, all acknowledged writes are there before the first read. etcd skipped entries after a
/// crash (etcd#13766), and a single member acknowledged writes before they were durable (etcd#14370).
#[test]
fn a_restart_serves_everything_that_was_acknowledged() {
    let mut disks = Disks::default();
    let mut revision = 1;
    for round in 0..3 {
        let node = disks.start();
        assert_eq!(node.store().revision().0, revision, "round {round}");
        runtime().block_on(async {
            for n in 0..20 {
                let outcome = node
                    .propose(&put(format!("k{n}"), format!("{round}.{n}"), 0))
                    .await
                    .unwrap();
                revision = outcome.revision.0;
            }
        });
        assert_eq!(node.term(), round + 1, "each start is an election");
        // The old node keeps running. The next one starts from what is on disk.
        disks = disks.after_power_loss(Tear::Lose);
    }
    let node = disks.start();
    assert_eq!(value(&node, "k19").unwrap(), "2.19");
    node.stop(Duration::from_secs(60));
}

/// When a start returns, the leader is known and old leases have their deadlines.
#[test]
fn a_start_returns_when_leases_have_their_deadlines() {
    let disks = Disks::default();
    for term in 1..20 {
        let node = disks.start();
        assert_eq!((node.leader(), node.term()), (Some(MEMBER), term));
        runtime().block_on(async {
            let left = node.time_to_live(5).await;
            if term == 1 {
                assert_eq!(left, Ok(None));
                let grant = wire::LeaseGrant { id: 5, ttl_secs: 1000 };
                node.propose(&Command::LeaseGrant(grant)).await.unwrap();
            } else {
                assert!(
                    matches!(left, Ok(Some(TimeToLive { granted_secs: 1000, .. }))),
                    "{left:?}"
                );
            }
            assert_eq!(node.renew(5).await, Ok(Some(1000)));
        });
        node.stop(Duration::from_secs(60));
    }
}

/// The lessor learns of a revocation after watchers do. Responses about leases must not contradict what those have seen
/// (etcd#20616).
#[test]
fn keepalive_of_revoked_lease_finds_no_lease() {
    let disks = Disks::default();
    let node = disks.start();
    runtime().block_on(async {
        // The state between the apply of a revocation and the lessor's notice of it.
        node.lessor().granted(5, 1000);
        assert_eq!(node.renew(5).await, Ok(None));
        assert_eq!(node.time_to_live(5).await, Ok(None));
        // The state between the apply of a grant and the lessor's notice of it.
        let grant = wire::LeaseGrant { id: 6, ttl_secs: 1000 };
        node.propose(&Command::LeaseGrant(grant)).await.unwrap();
        node.lessor().revoked(6);
        let queries = async { tokio::join!(node.renew(6), node.time_to_live(6)) };
        let notify = async {
            tokio::task::yield_now().await;
            node.lessor().granted(6, 1000);
            node.propose(&put("k", "v", 0)).await.unwrap();
        };
        let ((renewed, left), ()) = tokio::join!(queries, notify);
        assert_eq!(renewed, Ok(Some(1000)));
        assert_eq!(left.map(|left| left.map(|left| left.granted_secs)), Ok(Some(1000)));
    });
    node.stop(Duration::from_secs(60));
}

#[test]
fn the_log_is_purged_behind_the_backend_and_a_restart_recovers() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 10);
    let before = node.log_first();
    runtime().block_on(async {
        let limit = Instant::now() + Duration::from_secs(60);
        let mut n = 0;
        while node.log_first() == before {
            assert!(Instant::now() < limit, "never purged");
            node.propose(&put(format!("k{n}"), "v", 0)).await.unwrap();
            n += 1;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    let revision = node.store().revision();
    node.stop(Duration::from_secs(60));
    drop(node); // and with it the last handle of the store
    let node = start(dir.path(), 10);
    assert_eq!(node.store().revision(), revision);
    runtime().block_on(async { node.propose(&put("after", "v", 0)).await.unwrap() });
    node.stop(Duration::from_secs(60));
}

#[test]
fn leases_expire_by_the_leaders_clock_and_delete_their_keys() {
    let disks = Disks::default();
    let node = disks.start();
    runtime().block_on(async {
        let begun = Instant::now();
        for (id, ttl_secs) in [(1, 1), (2, 5)] {
            node.propose(&Command::LeaseGrant(wire::LeaseGrant { id, ttl_secs }))
                .await
                .unwrap();
        }
        node.propose(&put("short", "v", 1)).await.unwrap();
        node.propose(&put("kept", "v", 2)).await.unwrap();
        while value(&node, "short").is_some() {
            node.renew(2).await.unwrap();
            assert!(begun.elapsed() < Duration::from_secs(60), "never expired");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let took = begun.elapsed();
        assert!(took >= Duration::from_secs(1), "expired early: {took:?}");
        assert!(value(&node, "kept").is_some());
        assert_eq!(node.renew(1).await, Ok(None));
    });
    assert_eq!(node.store().leases().len(), 1);
    node.stop(Duration::from_secs(60));
}

/// Refused revocations are proposed again at the next scan, and not in a busy loop.
#[test]
fn refused_revocations_wait_for_the_next_scan() {
    /// The queue takes one command, and each of the 16 batches in flight has one.
    const CAPACITY: usize = 17;
    let disks = Disks::default();
    let mut options = kit::options();
    options.queued_bytes = 1;
    let node = disks.try_start(options).unwrap();
    // The test keeps the receivers, because batches without a caller are dropped.
    let mut callers = Vec::new();
    // A revocation that still finds room is not refused. So if the lease expires before the queue is full, the test
    // begins again with a longer TTL.
    for ttl_secs in [2, 8, 32] {
        let expires_at = Instant::now() + Duration::from_secs(ttl_secs as u64);
        let grant = Command::LeaseGrant(wire::LeaseGrant { id: 1, ttl_secs });
        runtime().block_on(node.propose(&grant)).unwrap();
        disks.log.hold_syncs(true);
        while callers.len() < CAPACITY && Instant::now() < expires_at {
            callers.extend(node.proposer().propose(&put("k", "v", 0)));
            std::thread::sleep(Duration::from_millis(10));
        }
        let is_full = Instant::now() < expires_at;
        if is_full {
            let begun = Instant::now();
            let before = node.proposer().failed();
            kit::until("two revocations are refused", || node.proposer().failed() >= before + 2);
            let refused = node.proposer().failed() - before;
            let scans = 2 + begun.elapsed().as_millis() as u64 / 500;
            assert!(refused <= scans, "{refused} attempts in {scans} scans");
        }
        disks.log.hold_syncs(false);
        for caller in callers.drain(..) {
            let _ = runtime().block_on(caller);
        }
        kit::until("the lease is revoked", || node.store().leases().is_empty());
        if is_full {
            return node.stop(Duration::from_secs(1));
        }
    }
    panic!("the queue never filled");
}

/// A crash between the install of a snapshot and the reset of the log leaves a log that ends before the store does. The
/// next start resets the log, and new entries follow the snapshot.
#[test]
fn a_log_that_ends_before_an_installed_snapshot_is_reset() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let [ahead, behind] = [0, 1].map(|at: usize| {
        let node = start(dirs[at].path(), 10_000);
        runtime().block_on(async {
            for n in 0..10 + 40 * (1 - at) {
                node.propose(&put(format!("k{n}"), at.to_string(), 0)).await.unwrap();
            }
        });
        node.stop(Duration::from_secs(60));
        (node.store().revision(), *node.applied().borrow())
    });
    let open = |at: usize| Store::open(&dirs[at].path().join("store.redb"), Default::default(), Box::new(())).unwrap();
    {
        let (from, _) = open(0);
        let (to, mut applier) = open(1);
        let mut incoming = to.receive().unwrap();
        from.image()
            .unwrap()
            .read()
            .for_each(|piece| incoming.push(piece.unwrap()).unwrap());
        applier.install(incoming.finish().unwrap()).unwrap();
        assert_eq!(to.installed(), Some(to.durable().last));
        assert!(to.durable().last.index > behind.1);
    }
    for _ in 0..2 {
        let node = start(dirs[1].path(), 10_000);
        assert_eq!(node.log_first(), ahead.1 + 1);
        assert!(node.store().revision() >= ahead.0);
        assert_eq!(value(&node, "k49").unwrap(), "0");
        runtime().block_on(async { node.propose(&put("after", "v", 0)).await.unwrap() });
        node.stop(Duration::from_secs(60));
    }
}

/// A true leader has committed all that a follower has applied. So a smaller ReadIndex is of another history.
#[test]
fn no_read_passes_on_a_read_index_below_the_applied_entry() {
    let cluster = kit::cluster::Cluster::start(quorate_raft::lessor::CHECKPOINT_PERIOD);
    let follower = &cluster.nodes[&cluster.followers()[0]];
    cluster.runtime.block_on(async {
        follower.propose(&put("k", "v", 0)).await.unwrap();
        follower.barrier().pass().await.unwrap();
        cluster.give_old_read_indexes();
        let read = tokio::time::timeout(Duration::from_millis(500), follower.barrier().pass()).await;
        assert!(read.is_err(), "the read has ended with {read:?}");
        cluster.heal();
        follower.barrier().pass().await.unwrap();
    });
    cluster.stop();
}
