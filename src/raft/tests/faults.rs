//! A node whose disks fail: slow, hanging, full, dead, and without power.

#![allow(clippy::unwrap_used)]

mod kit;

use bytes::Bytes;
use kit::cluster::Cluster;
use kit::{Disks, counting, delete, options, put, runtime, until, value};
use quorate_raft::peer::clocks::Clocks;
use quorate_raft::{Node, Options, ProposeError, StartError};
use quorate_store::command::{Command, Reply};
use quorate_store::testing::{ALL_CASES, MemDisk, Replay, Rng, Survives};
use quorate_types::proto::etcdserverpb::compare::{CompareResult, CompareTarget};
use quorate_types::proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, TxnRequest};
use quorate_wal::disk::Tear;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Longer than any test takes. A wait that ends only at its timeout takes this long.
const LONG: Duration = Duration::from_secs(60);

/// A single member must not respond before its log is synced either. etcd's did (etcd#14370).
#[test]
fn single_member_acks_only_after_sync() {
    let disks = Disks::default();
    let node = disks.start();
    runtime().block_on(async {
        node.propose(&put("k", "before", 0)).await.unwrap();
        let applied = *node.applied().borrow();
        let first = Path::new("/wal/0000000000000001.wal");
        let written = disks.log.contents(first).unwrap();
        disks.log.hold_syncs(true);
        let mut response = node.proposer().propose(&put("k", "after", 0)).unwrap();
        until("the batch is written", || disks.log.contents(first).unwrap() != written);
        let early = tokio::time::timeout(Duration::from_millis(100), &mut response).await;
        assert!(early.is_err(), "completed before its sync: {early:?}");
        assert_eq!(*node.applied().borrow(), applied);
        assert_eq!(value(&node, "k").unwrap(), "before");
        disks.log.hold_syncs(false);
        assert_eq!(response.await.unwrap().unwrap().revision.0, 3);
        assert_eq!(value(&node, "k").unwrap(), "after");
    });
    node.stop(LONG);
}

/// After a failed sync no write is acknowledged, and the node asks the process to exit. The kernel may have marked the
/// unsynced pages as clean, so another sync would prove nothing.
#[test]
fn fsync_error_stops_the_node() {
    // Without prepared segments the next sync is that of the log, which is the one to fail.
    let disks = Disks {
        log_options: Some(quorate_wal::Options {
            prepare_ahead: false,
            ..quorate_wal::Options::new("/wal")
        }),
        ..Disks::default()
    };
    let (options, ends) = counting();
    let node = disks.try_start(options).unwrap();
    let runtime = runtime();
    let revision = runtime.block_on(async {
        let mut revision = 0;
        for n in 0..10 {
            revision = node.propose(&put(format!("k{n}"), "v", 0)).await.unwrap().revision.0;
        }
        disks.log.fail_sync(1);
        let refused = node.propose(&put("lost", "v", 0)).await.unwrap_err();
        assert_eq!(refused, ProposeError::Unknown, "it may be on disk or not");
        revision
    });
    until("the fatal error is reported", || ends.load(Ordering::SeqCst) > 0);
    for _ in 0..3 {
        let refused = runtime.block_on(node.propose(&put("later", "v", 0))).unwrap_err();
        assert_eq!(refused, ProposeError::Stopped);
    }
    assert_eq!(value(&node, "lost"), None);
    node.stop(LONG);
    assert_eq!(ends.load(Ordering::SeqCst), 1, "told once");

    disks.log.power_loss(Tear::Lose);
    let node = disks.start();
    assert_eq!(node.store().revision().0, revision);
    assert!((0..10).all(|n| value(&node, format!("k{n}")).is_some()));
    runtime.block_on(node.propose(&put("later", "v", 0))).unwrap();
    node.stop(LONG);
}

/// If the log does not reach back to the store's last entry, the start fails with the reason and does not end the
/// process.
#[test]
fn a_store_that_the_log_can_not_continue_is_refused_with_its_reason() {
    let disks = Disks::default();
    let node = disks.try_start(purging()).unwrap();
    runtime().block_on(async {
        for n in 0..20 {
            node.propose(&put(format!("k{n}"), "v", 0)).await.unwrap();
        }
    });
    purge(&node);
    node.stop(LONG);
    drop(node);
    let lost = Disks {
        store: MemDisk::default(),
        ..disks
    };
    match lost.try_start(options()) {
        Err(StartError::Raft(reason)) => assert!(reason.contains("the log has no entry 0"), "{reason}"),
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("started without what the log no longer has"),
    }
}

/// A disk that fails during the start is reported as the reason, too.
#[test]
fn a_sync_that_fails_during_the_start_is_its_reason() {
    let disks = Disks {
        log_options: Some(quorate_wal::Options {
            prepare_ahead: false,
            ..quorate_wal::Options::new("/wal")
        }),
        ..Disks::default()
    };
    disks.start().stop(LONG);
    let (wal, store, applier) = disks.open();
    disks.log.fail_sync(1);
    match Node::start(
        quorate_raft::node::RaftRuntime::start().unwrap(),
        counting().0,
        wal,
        store,
        applier,
    ) {
        Err(StartError::Raft(reason)) => assert!(reason.contains("sync log segment"), "{reason}"),
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("started without a sync"),
    }
}

/// A start has no time limit, because short timers for a local network may meet a slow disk.
#[test]
fn a_slow_disk_only_makes_the_start_slow() {
    let disks = Disks::default();
    for _ in 0..2 {
        disks.log.slow_syncs(Duration::from_millis(60));
        let quick = Options {
            heartbeat: Duration::from_millis(1),
            election_timeout: Duration::from_millis(5),
            ..options()
        };
        let node = disks.try_start(quick).unwrap();
        runtime().block_on(node.propose(&put("k", "v", 0))).unwrap();
        disks.log.slow_syncs(Duration::ZERO);
        node.stop(LONG);
    }
}

/// A disk that hangs must not delay the exit beyond its deadline.
#[test]
fn a_stop_has_a_deadline() {
    let disks = Disks::default();
    let node = disks.start();
    runtime().block_on(async {
        node.propose(&put("k", "acknowledged", 0)).await.unwrap();
        disks.log.hold_syncs(true);
        let response = node.proposer().propose(&put("k", "never synced", 0)).unwrap();
        let stopping = node.clone();
        let stopped = tokio::task::spawn_blocking(move || stopping.stop(Duration::from_millis(400)));
        let stopped = tokio::time::timeout(LONG, stopped).await;
        stopped.expect("the stop returns while the sync still hangs").unwrap();
        assert_eq!(response.await.unwrap().unwrap_err(), ProposeError::Stopped);
    });
    let after = disks.after_power_loss(Tear::Lose);
    disks.log.hold_syncs(false);
    let node = after.start();
    assert_eq!(value(&node, "k").unwrap(), "acknowledged");
    node.stop(LONG);
}

/// A stopping node refuses new commands and completes the accepted ones.
#[test]
fn a_stop_completes_accepted_commands() {
    let disks = Disks::default();
    let node = disks.start();
    disks.log.slow_syncs(Duration::from_millis(5));
    let propose = |n| node.proposer().propose(&put(format!("k{n}"), "v", 0)).unwrap();
    let responses: Vec<_> = (0..1000).map(propose).collect();
    node.stop(LONG);
    for response in responses {
        assert!(response.blocking_recv().unwrap().is_ok());
    }
    assert_eq!(
        node.proposer().propose(&put("k", "v", 0)).unwrap_err(),
        ProposeError::Stopped
    );
}

/// Disks with room for three log segments. The store commits only when it is asked to.
fn small() -> Disks {
    Disks {
        log_options: Some(quorate_wal::Options {
            segment_bytes: 8 << 20,
            ..quorate_wal::Options::new("/wal")
        }),
        quiet_store: true,
        ..Disks::default()
    }
}

/// Starts a node that refuses each client of [`fill`]. It purges nothing, because a purge would make room for the last
/// clients again and again. Its proposals don't expire, because on a busy machine those clients would get a timeout.
fn start_for_fill(disks: &Disks) -> Arc<Node> {
    let options = Options {
        purge_interval: Duration::from_secs(3600),
        ..options()
    };
    let clocks = Arc::new(Clocks::new(options.identity.boot, LONG));
    disks.try_start(Options { clocks, ..options }).unwrap()
}

/// A hundred clients put values of 100 KB until each is refused. Returns the number of acknowledged puts.
async fn fill(node: &Arc<Node>) -> usize {
    let acknowledged = Arc::new(AtomicUsize::new(0));
    let client = |client: usize| {
        let node = node.clone();
        let acknowledged = acknowledged.clone();
        tokio::spawn(async move {
            for n in 0..1000 {
                let put = put(format!("{client}/{n}"), vec![b'x'; 100 << 10], 0);
                match node.propose(&put).await {
                    Ok(_) => acknowledged.fetch_add(1, Ordering::SeqCst),
                    Err(error) => return error,
                };
            }
            panic!("the disk is full and a thousand writes went on");
        })
    };
    for client in (0..100).map(client).collect::<Vec<_>>() {
        assert_eq!(client.await.unwrap(), ProposeError::NoSpace);
    }
    acknowledged.load(Ordering::SeqCst)
}

async fn once_there_is_room(node: &Node) {
    let begun = Instant::now();
    while let Err(error) = node.propose(&put("after", vec![b'x'; 100 << 10], 0)).await {
        assert_eq!(error, ProposeError::NoSpace);
        assert!(begun.elapsed() < LONG, "never any room again");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// When the disk fills up, each client gets an error and the node keeps running. With free space again, writes succeed
/// without a restart.
#[test]
fn disk_full_recovers_by_itself() {
    let disks = small();
    let node = start_for_fill(&disks);
    runtime().block_on(async {
        disks.log.set_capacity(Some(disks.log.used() + (24 << 20)));
        let acknowledged = fill(&node).await;
        assert!(acknowledged > 100, "{acknowledged}");
        assert_eq!(node.store().live_keys(), acknowledged);
        node.propose(&delete("0/0")).await.expect("what makes room has room");
        disks.log.set_capacity(None);
        once_there_is_room(&node).await;
        assert_eq!(node.store().live_keys(), acknowledged);
    });
    let revision = node.store().revision();
    node.stop(LONG);
    drop(node);
    let node = disks.start();
    assert_eq!(node.store().revision(), revision);
    node.stop(LONG);
}

/// With slow syncs, more batches are in flight than the allocated segments can take. They must not use up the reserve.
#[test]
fn a_slow_disk_that_fills_up_keeps_room_for_deletes() {
    let disks = small();
    let node = start_for_fill(&disks);
    runtime().block_on(async {
        disks.log.set_capacity(Some(disks.log.used() + (9 << 20)));
        disks.log.slow_syncs(Duration::from_millis(400));
        let acknowledged = fill(&node).await;
        disks.log.slow_syncs(Duration::ZERO);
        assert_eq!(node.store().live_keys(), acknowledged);
        node.propose(&delete("0/0")).await.expect("what makes room has room");
    });
    node.stop(LONG);
}

/// On a full disk the log is purged even if it has few entries and the store is quiet, and the freed space is used again.
#[test]
fn a_full_disk_purges_the_log() {
    let disks = small();
    let node = disks.start();
    runtime().block_on(async {
        disks.log.set_capacity(Some(disks.log.used() + (24 << 20)));
        let first = node.log_first();
        // Together, these puts take twice the free space.
        for _ in 0..500 {
            once_there_is_room(&node).await;
        }
        assert!(node.log_first() > first);
    });
    node.stop(LONG);
}

fn purging() -> Options {
    Options {
        snapshot_count: 1,
        purge_interval: Duration::from_millis(1),
        ..options()
    }
}

/// Makes the store commit twice, which allows a purge, and waits for the purge.
fn purge(node: &Node) {
    let first = node.log_first();
    node.store().flush().unwrap();
    runtime().block_on(node.propose(&put("purge", "v", 0))).unwrap();
    node.store().flush().unwrap();
    until("the log is purged", || node.log_first() > first);
}

const PUTS: usize = 60;

fn scripted(n: usize) -> (String, String) {
    (format!("k{}", n % 7), format!("{n}{:100}", ""))
}

/// Writes, with commits of the store in between, until the disk fails or the script ends. Returns the number of
/// acknowledged writes.
fn play(node: &Node) -> usize {
    let acknowledge = |n: usize| {
        let (key, value) = scripted(n);
        let outcome = runtime_of_script().block_on(node.propose(&put(key, value, 0)));
        if n % 5 == 4 {
            node.store().flush().unwrap();
        }
        outcome.is_ok()
    };
    (0..PUTS).take_while(|n| acknowledge(*n)).count()
}

fn runtime_of_script() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

/// Cuts the power at every call that changes the log's files, on both disks, while the store commits and the log is
/// purged. After the restart all acknowledged writes are there, none is missing in between, and none is incomplete
/// (etcd#13766, etcd#11888).
#[test]
fn crash_never_skips_an_entry() {
    let log_options = quorate_wal::Options {
        segment_bytes: 4096,
        cache_bytes: 300,
        ..quorate_wal::Options::new("/wal")
    };
    let mut rng = Rng(0x5eed);
    let mut calls = 0;
    let mut purged = 0;
    let mut cut_short = 0;
    loop {
        let disks = Disks {
            quiet_store: true,
            ..Disks::default()
        };
        let image = disks.store.start_trace();
        // The length of the store's trace when the log's disk lost its power.
        let fatal_at = Arc::new(Mutex::new(None));
        let on_fatal = {
            let fatal_at = fatal_at.clone();
            let store = disks.store.clone();
            move |_: &quorate_wal::Error| {
                fatal_at.lock().unwrap().get_or_insert(store.trace_len());
            }
        };
        let cut = Disks {
            log_options: Some(quorate_wal::Options {
                on_fatal: Arc::new(on_fatal),
                ..log_options.clone()
            }),
            ..disks.clone()
        };
        let ignored = Options {
            on_fatal: Arc::new(|_| {}),
            ..purging()
        };
        let node = cut.try_start(ignored).unwrap();
        disks.log.cut_power_after(calls);
        let acknowledged = play(&node);
        purged += usize::from(node.log_first() > 1);
        let whole = !disks.log.is_off();
        let fatal_at = fatal_at.lock().unwrap().unwrap_or(disks.store.trace_len());
        let log = disks.log.fork();
        drop(node);

        let (survives, tear) = case(calls, &mut rng);
        log.power_loss(tear);
        let mut replay = Replay::new(image);
        disks.store.trace()[..fatal_at].iter().for_each(|op| replay.step(op));
        let after = Disks {
            log,
            store: MemDisk::with_image(replay.power_loss(survives, &mut rng)),
            log_options: Some(log_options.clone()),
            quiet_store: true,
            ..Disks::default()
        };
        let what = format!("power cut at call {calls}, {survives:?}, {tear:?}");
        let node = after.try_start(purging()).unwrap();
        check(&node, acknowledged, &what);
        node.stop(LONG);
        if whole {
            break;
        }
        cut_short += 1;
        calls += 1;
    }
    assert!(
        cut_short > 100 && purged > 10,
        "{cut_short} cuts, {purged} runs with a purge"
    );
}

fn case(calls: u64, rng: &mut Rng) -> (Survives, Tear) {
    let tears = [
        Tear::Lose,
        Tear::Keep,
        Tear::LoseFirst,
        Tear::LoseLast,
        Tear::Mix(rng.next()),
    ];
    let survives = ALL_CASES[rng.below(ALL_CASES.len() as u64) as usize];
    (survives, tears[calls as usize % tears.len()])
}

fn check(node: &Node, acknowledged: usize, what: &str) {
    let found = node.store().revision().0 as usize - 1;
    assert!(
        found >= acknowledged,
        "{what}: {acknowledged} acknowledged, {found} found"
    );
    assert!(found <= acknowledged + 1, "{what}: one at a time was written");
    for key in 0..7 {
        let expected = (0..found).rev().find(|n| n % 7 == key).map(|n| scripted(n).1);
        let found = value(node, format!("k{key}"));
        assert_eq!(
            found.as_deref(),
            expected.as_deref().map(str::as_bytes),
            "{what}: k{key}"
        );
    }
    let (key, value) = scripted(found);
    let next = runtime_of_script().block_on(node.propose(&put(key, value, 0))).unwrap();
    assert_eq!(next.revision.0 as usize, found + 2, "{what}: it goes on from there");
}

/// Consensus has one worker thread, which the deletion of a large range must not occupy.
#[test]
fn heartbeats_go_on_during_a_long_apply() {
    let cluster = Cluster::start(LONG);
    let leader = cluster.wait_leader();
    let node = &cluster.nodes[&leader];
    let gate = &cluster.disks[&leader].apply;
    cluster.runtime.block_on(node.propose(&put("k", "v", 0))).unwrap();
    gate.set_closed(true);
    let delete_range = Command::DeleteRange(DeleteRangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        ..Default::default()
    });
    let response = node.proposer().propose(&delete_range).unwrap();
    until("apply is blocked", || gate.has_blocked());
    let before = cluster.requests_sent(leader);
    until("the leader sends heartbeats", || {
        cluster.requests_sent(leader) > before + 20
    });
    gate.set_closed(false);
    cluster.runtime.block_on(response).unwrap().unwrap();
    assert_eq!(value(node, "k"), None);
    cluster.stop();
}

/// Each of these commands names one key, and needs its old value.
#[test]
fn a_leader_sends_heartbeats_while_apply_waits_for_a_read() {
    // A value that compresses well would stay in the cache.
    let old = Bytes::from(Rng(7).bytes(600_000));
    let put_with = |prev_kv, ignore_value| {
        Command::Put(PutRequest {
            key: "k".into(),
            prev_kv,
            ignore_value,
            ..Default::default()
        })
    };
    let compare = Command::Txn(TxnRequest {
        compare: vec![Compare {
            key: "k".into(),
            target: CompareTarget::Value.into(),
            result: CompareResult::Greater.into(),
            ..Default::default()
        }],
        ..Default::default()
    });
    let cluster = Cluster::start(LONG);
    let leader = cluster.wait_leader();
    let node = &cluster.nodes[&leader];
    let disk = &cluster.disks[&leader].store;
    for command in [put_with(true, false), put_with(false, true), compare] {
        cluster
            .runtime
            .block_on(node.propose(&put("k", old.clone(), 0)))
            .unwrap();
        node.store().flush().unwrap();
        until("the value has left the memory", || {
            node.store().sizes().pending_bytes == 0
        });
        disk.hold_reads(true);
        let response = node.proposer().propose(&command).unwrap();
        until("apply reads", || disk.has_held_a_read());
        let before = cluster.requests_sent(leader);
        until("the leader sends heartbeats", || {
            cluster.requests_sent(leader) > before + 20
        });
        assert_eq!(node.store().live_keys(), 1, "readers of the index do not wait either");
        disk.hold_reads(false);
        match cluster.runtime.block_on(response).unwrap().unwrap().result.unwrap() {
            Reply::Put(response) => {
                let found = response.prev_kv.map(|pair| pair.value).or_else(|| value(node, "k"));
                assert!(found == Some(old.clone()));
            }
            Reply::Txn(response) => assert!(response.succeeded),
            other => panic!("{other:?}"),
        }
    }
    cluster.stop();
}
