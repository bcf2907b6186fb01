//! Compaction with transactions, watches, crashes and waiting callers.

use std::sync::mpsc;
use std::time::Duration;

use quorate_store::backend::SyncedLog;
use quorate_store::event::EventKind;
use quorate_store::testing::{MemLocation, Op};
use quorate_store::{Error, Options, Store};
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::{Error as ApiError, KeyRange, Revision};

use crate::kit::backend_run::{at, wait_for};
use crate::kit::node::{Node, compact, delete, everything, options, put, put_request, txn};
use crate::kit::workload;

/// Whether a revision is compacted depends on the order of entries only, not on how far the removal has come. Otherwise
/// members could differ (etcd#18667).
#[test]
fn txn_on_compacted_revision_is_equal_everywhere() {
    let run = |remove: bool| {
        let mut node = Node::new();
        node.apply(vec![
            put("a", "1"),
            put("a", "2"),
            put("b", "3"),
            delete("b", ""),
            put("a", "4"),
        ]);
        node.one(compact(5)).unwrap();
        if remove {
            node.compact_all();
        }
        let reads = (-2..9).map(|revision| node.one(txn(vec![Request::RequestRange(everything(revision))])));
        let reads: Vec<_> = reads.collect();
        let outside: Vec<_> = (1..9)
            .map(|revision| node.all(revision).map_err(|error| error.to_string()))
            .collect();
        let pairs: Vec<_> = (1..9)
            .map(|at| node.store.pair_at(b"a", Revision(at)).unwrap())
            .collect();
        let history = node.store.history(&KeyRange::all(), Revision(5), 10, 1 << 20).unwrap();
        (reads, outside, pairs, history, node.store.hash_kv(0).unwrap())
    };
    assert_eq!(run(false), run(true));
}

/// A deletion at the compaction revision itself stays visible to a watch that starts there (etcd#18089, etcd#19179).
#[test]
fn compaction_on_delete_keeps_the_event() {
    let mut node = Node::new();
    node.apply(vec![put("a", "1"), put("b", "2"), delete("a", ""), put("c", "3")]);
    node.one(compact(4)).unwrap();
    node.compact_all();
    for _ in 0..2 {
        let history = node.store.history(&KeyRange::all(), Revision(4), 10, 1 << 20).unwrap();
        assert_eq!(history.batches.len(), 2);
        assert_eq!(history.batches[0].events[0].kind, EventKind::Delete);
        assert_eq!(history.batches[0].events[0].key, "a");
        let below = node.store.history(&KeyRange::all(), Revision(3), 10, 1 << 20);
        assert!(matches!(below, Err(Error::Refused(ApiError::Compacted))));
        assert_eq!(node.all(4).unwrap(), [("b".into(), "2".into(), 3)]);
        node = node.restart();
    }
}

/// A crash between two slices of a removal must not lower the revision (etcd#17780).
#[test]
fn crash_in_compaction_never_lowers_revision() {
    let mut node = Node::new();
    for round in 0..4 {
        let puts = (0..300).map(|key| put(&format!("{key:04}"), &format!("{round}")));
        node.apply(puts.collect());
        node.one(delete("0250", "\0")).unwrap();
    }
    let revision = node.store.revision();
    let state = node.all(0).unwrap();
    node.one(compact(revision.0)).unwrap();
    let mut crashes = 0;
    loop {
        let more = node.applier.compact_step(64).unwrap();
        node = node.restart();
        assert_eq!((node.store.revision(), node.store.compacted()), (revision, revision.0));
        assert_eq!(node.all(0).unwrap(), state);
        crashes += 1;
        // After a restart the removal starts again, so let it get one slice further each time.
        for _ in 0..crashes {
            node.applier.compact_step(64).unwrap();
        }
        if !more || crashes > 12 {
            break;
        }
    }
    node.compact_all();
    let node = node.restart();
    let history = node.store.history(&KeyRange::all(), revision, 10, 1 << 20).unwrap();
    assert_eq!(history.batches[0].events.len(), 50, "what the last revision deleted");
    assert_eq!(node.all(0).unwrap(), state);
}

/// A caller that waits for a compaction always gets a response, even if the store closes before or after the call.
#[test]
fn a_waiter_for_a_compaction_is_always_notified() {
    for background_compaction in [false, true] {
        let mut node = Node::with(Options {
            background_compaction,
            ..options()
        });
        node.one(put("a", "1")).unwrap();
        let (done, reported) = mpsc::channel();
        let request = |store: &Store| {
            let done = done.clone();
            store.on_compacted(2, move |result| done.send(result.is_ok()).unwrap());
        };
        request(&node.store);
        drop(node.applier);
        request(&node.store);
        drop(done);
        assert_eq!(reported.iter().collect::<Vec<_>>(), [false, false]);
    }
}

const QUOTA: usize = 1 << 20;

fn with_quota() -> Node {
    Node::with(Options {
        state_bytes: QUOTA,
        background_compaction: true,
        ..options()
    })
}

/// Puts keys that take about a twentieth of [`QUOTA`].
fn put_some(node: &mut Node, prefix: &str) {
    node.apply((0..100).map(|key| put(&format!("{prefix}/{key:0400}"), "v")).collect());
}

fn compact_to_newest(node: &mut Node) {
    let revision = node.store.revision();
    node.one(compact(revision.0)).unwrap();
}

/// Like a member that catches up: the writes were admitted one round at a time, and now come all at once.
#[test]
fn apply_does_not_outrun_compaction_beyond_the_memory_quota() {
    let mut node = with_quota();
    for round in 0..30 {
        for part in 0..10 {
            put_some(&mut node, &format!("{round}/{part}"));
            let used = node.store.footprint().total();
            assert!(used < QUOTA + QUOTA / 8, "{used} bytes in round {round}");
        }
        node.apply(vec![delete("0", "\0"), put("last", "v")]);
        compact_to_newest(&mut node);
    }
}

#[test]
fn a_large_deletion_waits_for_the_memory_that_compaction_frees() {
    let mut node = with_quota();
    for _ in 0..2 {
        node.apply((0..4000).map(|key| put(&format!("{key:04}"), "v")).collect());
    }
    assert!(node.store.footprint().total() < QUOTA);
    compact_to_newest(&mut node);
    node.one(delete("0", "\0")).unwrap();
    assert!(!node.store.is_compacting());
}

/// Alarms and changes of the membership come as entries, and so must pass.
#[test]
fn apply_does_not_wait_for_a_compaction_that_a_full_disk_has_stopped() {
    let location = MemLocation::default();
    let options = Options {
        state_bytes: QUOTA,
        background_compaction: true,
        ..workload::options()
    };
    let (store, mut applier) = Store::open_in(Box::new(location.clone()), options, Box::new(())).unwrap();
    location.disk().set_capacity(location.disk().used());
    let (done, applied) = mpsc::channel();
    let applying = std::thread::spawn(move || {
        for index in 1..60 {
            let command = |key| match index {
                15 => compact(100),
                _ => put(&format!("{index}/{key:0400}"), "v"),
            };
            let commands: Vec<_> = (0..100).map(command).collect();
            applier.apply(at(index), commands, &mut Vec::new()).unwrap();
        }
        done.send(()).unwrap();
    });
    applied.recv_timeout(Duration::from_secs(30)).unwrap();
    assert!(store.footprint().total() > 2 * QUOTA);
    location.disk().set_capacity(u64::MAX);
    applying.join().unwrap();
}

#[test]
fn a_store_above_its_quota_applies_while_a_read_blocks_compaction() {
    let mut node = with_quota();
    put_some(&mut node, "read");
    let open_read = node.store.range(&everything(0)).unwrap();
    for round in 0..50 {
        put_some(&mut node, &format!("{round}"));
        compact_to_newest(&mut node);
    }
    assert!(node.store.footprint().total() > 2 * QUOTA);
    assert_eq!(open_read.into_kvs().unwrap().len(), 100);
}

/// Commits wait for the log, so this stops them as a slow disk does.
fn hold_commits(store: &Store) {
    store.set_synced_log(SyncedLog {
        upto: 0,
        has_failed: false,
    });
}

/// A backend that is behind never has less than a full commit queued, and apply waits for it most of the time.
#[test]
fn compaction_goes_on_while_apply_waits_for_the_backend() {
    let mut options = Options {
        background_compaction: true,
        ..workload::options()
    };
    options.backend.pending_bytes_max = 2 << 20;
    let (store, mut applier) = Store::open_in(Box::new(MemLocation::default()), options, Box::new(())).unwrap();
    hold_commits(&store);
    let value = "v".repeat(1000);
    let puts = || (0..3000).map(|_| put("key", &value));
    let applying = std::thread::scope(|scope| {
        let applying = scope.spawn(|| {
            let entries = [puts().chain([compact(3000)]).collect::<Vec<_>>(), puts().collect()];
            for (commands, index) in entries.into_iter().zip(1..) {
                applier.apply(at(index), commands, &mut Vec::new()).unwrap();
            }
        });
        let has_walked = || store.compacted() == 3000 && !store.is_compacting();
        let walked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| wait_for("the walk", has_walked)));
        let was_held = !applying.is_finished() && store.is_freeing_space();
        // Also after a failure, or the scope would wait for ever.
        store.set_synced_log(SyncedLog::default());
        walked.map(|()| was_held)
    });
    assert!(applying.unwrap());
    store.flush().unwrap();
    wait_for("the compacting thread", || !store.is_freeing_space());
    assert!(store.quota_used_bytes() < 3002 * 1500, "{}", store.quota_used_bytes());
}

/// As after the expiry of Kubernetes' events: the order of the keys is not that of the file, and most rows have a
/// sub-revision. Each further pass over the file would rewrite all its pages.
#[test]
fn many_rows_of_transactions_are_removed_in_one_pass() {
    const KEYS: u32 = 80_000;
    let location = MemLocation::default();
    let mut options = workload::options();
    options.backend.commit_bytes = 2 << 20;
    let (store, mut applier) = Store::open_in(Box::new(location.clone()), options, Box::new(())).unwrap();
    let mut index = 0;
    let mut apply = |applier: &mut quorate_store::Applier, command| {
        index += 1;
        applier.apply(at(index), vec![command], &mut Vec::new()).unwrap();
    };
    let value = "v".repeat(100);
    let create = |number: u32| {
        let key = format!("{:08x}", number.wrapping_mul(2_654_435_761));
        Request::RequestPut(put_request(&key, &value))
    };
    for first in (0..KEYS).step_by(100) {
        apply(&mut applier, txn((first..first + 100).map(create).collect()));
    }
    apply(&mut applier, delete("\0", "\0"));
    apply(&mut applier, put("last", "v"));
    apply(&mut applier, compact(store.revision().0));
    store.flush().unwrap();
    let data_bytes = store.quota_used_bytes();
    location.disk().start_trace();
    while applier.compact_step(1000).unwrap() {}
    store.flush().unwrap();
    assert!(store.quota_used_bytes() < 10_000);
    let len = |op: &Op| match op {
        Op::Write(_, bytes) => bytes.len() as u64,
        Op::SetLen(_) | Op::Sync => 0,
    };
    let written: u64 = location.disk().trace().iter().map(len).sum();
    assert!(
        written < data_bytes / 8,
        "{written} bytes written to remove {data_bytes}"
    );
}
