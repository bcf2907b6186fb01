//! Defragmentation gives the same store in a smaller file, whatever happens meanwhile and wherever it fails.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use quorate_store::backend::{self, Applied};
use quorate_store::command::Command;
use quorate_store::testing::{Fail, MemDisk, MemLocation, Rng};
use quorate_store::{Applier, Error, Store};
use quorate_types::Code;
use quorate_types::proto::etcdserverpb::{self as pb};

use crate::kit::backend_run::wait_for;
use crate::kit::file_swap::{FileSwap, open_in};
use crate::kit::workload::{StoreDump, Workload, dump, options};

fn open(path: &Path) -> (Store, Applier) {
    Store::open(path, options(), Box::new(())).unwrap()
}

fn put(key: String, value: Vec<u8>) -> Command {
    Command::Put(pb::PutRequest {
        key: key.into(),
        value: value.into(),
        ..Default::default()
    })
}

fn compact(store: &Store, workload: &mut Workload, applier: &mut Applier) {
    let revision = store.revision().0;
    let request = pb::CompactionRequest {
        revision,
        physical: false,
    };
    workload.apply(applier, Command::Compact(request));
    while applier.compact_step(1000).unwrap() {}
}

#[test]
fn what_is_free_goes_back_to_the_disk_and_nothing_else_changes() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("backend");
    let (store, mut applier) = open(&path);
    let mut workload = Workload::new(1);
    workload.found(&mut applier, 7);
    for n in 0..400u32 {
        let value = Rng(n.into()).bytes(30_000);
        workload.apply(&mut applier, put(format!("big{}", n % 10), value));
    }
    workload.steps(200, &store, &mut applier);
    workload.alarms(&mut applier, false);
    compact(&store, &mut workload, &mut applier);
    workload.steps(30, &store, &mut applier);
    store.flush().unwrap();
    let before = dump(&store);
    let sizes = store.sizes();
    let durable = store.durable();
    // An image is read from the old file at the same time.
    let image = store.image().unwrap();
    let pieces = || image.read().map(|piece| piece.unwrap()).collect::<Vec<Bytes>>();
    let read = pieces();
    store.defragment().unwrap();
    assert_eq!(dump(&store), before);
    assert_eq!(store.durable(), durable);
    let after = store.sizes();
    assert_eq!(after.in_use_bytes, sizes.in_use_bytes);
    assert!(
        after.total_bytes < sizes.total_bytes / 4,
        "{} bytes of {}",
        after.total_bytes,
        sizes.total_bytes
    );
    assert_eq!(pieces(), read, "the old file is still readable");
    let names = || {
        let entries = std::fs::read_dir(directory.path()).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        names
    };
    assert_eq!(names(), ["backend", "backend.reserve"]);
    workload.steps(30, &store, &mut applier);
    store.flush().unwrap();
    store.defragment().unwrap();
    let after = dump(&store);
    drop((image, store, applier));
    let (store, applier) = open(&path);
    assert_eq!(dump(&store), after);
    assert_eq!(
        applier.raft_membership().as_deref(),
        Some(b"voters of 7".as_slice()),
        "records that no command writes are copied, too"
    );
}

/// Operators have alerts that compare the two sizes. A defragmentation must clear them.
#[test]
fn all_of_a_file_is_in_use_after_a_copy() {
    for (len, count) in [
        (0, 0),
        (0, 30_000),
        (100, 1000),
        (600, 5000),
        (1400, 3000),
        (2500, 2000),
        (5000, 100),
        (17_000, 300),
        (65_600, 100),
        (1_000_000, 30),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let (store, mut applier) = open(&directory.path().join("backend"));
        let mut workload = Workload::new(1);
        workload.found(&mut applier, 7);
        for n in 0..count {
            workload.apply(
                &mut applier,
                put(format!("/registry/pods/default/{n}"), Rng(n).bytes(len)),
            );
        }
        store.flush().unwrap();
        store.defragment().unwrap();
        let sizes = store.sizes();
        let share = sizes.in_use_bytes as f64 / sizes.total_bytes as f64;
        assert!(
            (0.95..=1.0).contains(&share),
            "{count} values of {len} bytes: {share:.3} of {sizes:?}"
        );
    }
}

/// Defragmentations run while entries are applied, compacted and committed. The result equals a store without any.
#[test]
fn entries_that_come_meanwhile_are_in_it() {
    const COPIES: usize = 4;
    for seed in 0..4 {
        let location = MemLocation::default();
        let (store, mut applier) = open_in(&location);
        let (twin, mut other) = open_in(&MemLocation::default());
        let mut workload = Workload::new(seed);
        let mut twin_feed = Workload::new(seed);
        workload.found(&mut applier, 7);
        twin_feed.found(&mut other, 7);
        let copies = AtomicUsize::new(0);
        let steps = std::thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..COPIES {
                    store.defragment().unwrap();
                    copies.fetch_add(1, Ordering::Release);
                }
            });
            let mut rng = Rng(seed);
            let mut steps = 0;
            while steps < 500 || copies.load(Ordering::Acquire) < COPIES {
                workload.step(&store, &mut applier);
                steps += 1;
                if rng.chance(3) {
                    store.flush().unwrap();
                }
            }
            steps
        });
        for _ in 0..steps {
            twin_feed.step(&twin, &mut other);
        }
        assert_eq!(dump(&store), dump(&twin), "seed {seed}");
        store.flush().unwrap();
        twin.flush().unwrap();
        assert_eq!(store.sizes().in_use_bytes, twin.sizes().in_use_bytes, "seed {seed}");
        drop((store, applier));
        let (store, _) = open_in(&MemLocation::with(location.disk()));
        assert_eq!(dump(&store), dump(&twin), "seed {seed}, after a restart");
    }
}

fn populated(location: &MemLocation) -> (Store, Applier, Workload, StoreDump) {
    let (store, mut applier) = open_in(location);
    let mut workload = Workload::new(5);
    workload.found(&mut applier, 7);
    workload.steps(150, &store, &mut applier);
    store.flush().unwrap();
    let before = dump(&store);
    (store, applier, workload, before)
}

/// The power fails at any write during a defragmentation or after it. In etcd, revisions differed after a crash during
/// defragmentation (etcd#14685).
#[test]
fn crash_at_each_defrag_step_keeps_revision() {
    let location = MemLocation::default();
    let (store, mut applier, mut workload, before) = populated(&location);
    let mut swap = FileSwap::begin(&location, before.clone());
    store.defragment().unwrap();
    assert_eq!(dump(&store), before);
    swap.go_on(&store, &mut applier, &mut workload);
    drop((store, applier));
    swap.survives_power_loss();
}

fn assert_no_space(refused: Result<(), Error>) {
    let error = refused.unwrap_err();
    assert!(
        matches!(error, Error::NotDefragmented(backend::Error::NoSpaceForCopy)),
        "{error:?}"
    );
    assert_eq!(error.status().code, Code::ResourceExhausted);
}

const NEVER: u64 = 1 << 60;

/// If the new disk fails, only the defragmentation fails. In etcd it could corrupt the data (etcd#11613).
#[test]
fn interrupted_defrag_loses_nothing() {
    let location = MemLocation::default();
    let (store, mut applier, mut workload, _) = populated(&location);
    let mut failed = 0;
    for good in 0.. {
        let disk = MemDisk::default();
        match good % 2 {
            0 => disk.fail_sync_after(good / 2),
            _ => disk.fail_write_after(good / 2 * 5),
        }
        location.set_next_disk(disk.clone());
        match store.defragment() {
            Ok(()) => {
                // From now on this is the store's own disk.
                disk.fail_sync_after(NEVER);
                disk.fail_write_after(NEVER);
                break;
            }
            Err(Error::NotDefragmented(backend::Error::Disk { .. } | backend::Error::Database { .. })) => failed += 1,
            Err(error) => panic!("{error:?}"),
        }
        assert!(!location.has_incoming() && store.failure().is_none(), "after {good}");
        workload.step(&store, &mut applier);
        store.flush().unwrap();
    }
    assert!(failed > 5, "{failed} times");
    let small = MemDisk::default();
    small.set_capacity(64 << 10);
    location.set_next_disk(small);
    assert_no_space(store.defragment());
    assert!(!store.is_full(), "the store's own file is not affected");
    let corrupt = MemDisk::default();
    corrupt.fail_reads(true);
    location.set_next_disk(corrupt);
    assert!(store.defragment().is_err(), "the new file is read back first");
    assert!(store.failure().is_none());
    workload.step(&store, &mut applier);
    store.flush().unwrap();
    store.defragment().unwrap();
    let last = dump(&store);
    drop((store, applier));
    assert_eq!(dump(&open_in(&MemLocation::with(location.disk())).0), last);
}

/// If it is uncertain which file has the name, the store accepts nothing more. The next start finds either file, with
/// equal data.
#[test]
fn a_defrag_that_breaks_off_at_the_name_is_final() {
    for fail in [Fail::Rename, Fail::FolderSync] {
        let location = MemLocation::default();
        let (store, mut applier, mut workload, before) = populated(&location);
        location.fail(fail);
        assert!(matches!(store.defragment(), Err(Error::Backend(_))));
        assert!(store.failure().is_some());
        assert_eq!(dump(&store), before, "readers keep what they have");
        workload.index += 1;
        let at = Applied {
            index: workload.index,
            term: 9,
        };
        assert!(applier.apply_empty(at, None).is_err());
        assert!(store.defragment().is_err());
        drop((store, applier));
        let (store, _) = open_in(&MemLocation::with(location.disk()));
        assert_eq!(dump(&store), before);
    }
}

/// The copy needs space beside the file, and the file has priority.
#[test]
fn a_full_disk_is_not_filled_by_a_copy() {
    let location = MemLocation::default();
    let (store, mut applier) = {
        let mut options = options();
        options.backend.reserve_bytes = 1 << 20;
        Store::open_in(Box::new(location.clone()), options, Box::new(())).unwrap()
    };
    let mut workload = Workload::new(6);
    workload.found(&mut applier, 7);
    let disk = location.disk();
    disk.set_capacity(disk.used() + (64 << 10));
    for n in 0..40 {
        workload.apply(&mut applier, put(format!("k{n}"), Rng(n).bytes(10_000)));
    }
    store.flush().unwrap();
    assert!(store.is_full());
    assert_no_space(store.defragment());
    disk.set_capacity(u64::MAX);
    workload.apply(&mut applier, put("k".into(), vec![]));
    store.flush().unwrap();
    // The backend looks for space after the commit.
    while store.is_full() {
        std::thread::yield_now();
    }
    store.defragment().unwrap();
}

/// Tombstones of long keys take far more space than the reserve has.
#[test]
fn a_store_that_counts_as_full_has_room_to_delete_all_keys() {
    let location = MemLocation::default();
    let mut options = options();
    options.backend.reserve_bytes = 1 << 20;
    let (store, mut applier) = Store::open_in(Box::new(location.clone()), options, Box::new(())).unwrap();
    let mut workload = Workload::new(6);
    workload.found(&mut applier, 7);
    let disk = location.disk();
    disk.set_capacity(disk.used() + (8 << 20));
    let mut written = 0;
    while !store.is_full() {
        for _ in 0..100 {
            workload.apply(&mut applier, put(format!("k{written:0500}"), vec![]));
            written += 1;
        }
        store.flush().unwrap();
    }
    assert!(written * 500 > 2 << 20, "{written} keys");
    // A commit without space would wait for ever.
    let capacity = disk.used() + backend::disk::Disk::available(&disk).unwrap();
    assert!(
        capacity - disk.used() < store.sizes().in_use_bytes,
        "it keeps no more room than for a copy"
    );
    disk.set_capacity(u64::MAX);
    let delete = pb::DeleteRangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..Default::default()
    };
    workload.apply(&mut applier, Command::DeleteRange(delete));
    store.flush().unwrap();
    // A full disk would have released the reserve. Half of it must be left for the compaction.
    let needed = disk.used() - (512 << 10);
    assert!(needed <= capacity, "{needed} of {capacity} bytes");
}

/// The reserve is whole, and the log has room.
#[test]
fn free_pages_make_room_for_tombstones() {
    let location = MemLocation::default();
    let mut options = options();
    options.background_compaction = true;
    options.backend.reserve_bytes = 1 << 20;
    let (store, mut applier) = Store::open_in(Box::new(location.clone()), options, Box::new(())).unwrap();
    let mut workload = Workload::new(6);
    workload.found(&mut applier, 7);
    let key = |number: u32| format!("k{number:0500}");
    for number in 0..8_000 {
        workload.apply(&mut applier, put(key(number), vec![]));
    }
    store.flush().unwrap();
    let disk = location.disk();
    disk.set_capacity(disk.used() + (7 << 19));
    let delete = pb::DeleteRangeRequest {
        key: key(0).into(),
        range_end: key(1_000).into(),
        ..Default::default()
    };
    workload.apply(&mut applier, Command::DeleteRange(delete));
    workload.apply(&mut applier, put("last".into(), vec![]));
    store.flush().unwrap();
    wait_for("a lack of room", || store.is_full());
    let compact = pb::CompactionRequest {
        revision: store.revision().0,
        physical: false,
    };
    workload.apply(&mut applier, Command::Compact(compact));
    wait_for("room", || {
        store.flush().unwrap();
        store.trim_soon();
        !store.is_full()
    });
}

#[test]
fn a_copy_may_take_the_room_for_tombstones() {
    let location = MemLocation::default();
    let mut options = options();
    options.backend.reserve_bytes = 1 << 20;
    let (store, mut applier) = Store::open_in(Box::new(location.clone()), options, Box::new(())).unwrap();
    let mut workload = Workload::new(6);
    workload.found(&mut applier, 7);
    for key in 0..4_000 {
        workload.apply(&mut applier, put(format!("k{key:0500}"), vec![]));
    }
    store.flush().unwrap();
    let (disk, copy) = (location.disk(), MemDisk::default());
    copy.hold_reads(true);
    location.set_next_disk(copy.clone());
    std::thread::scope(|scope| {
        let copying = scope.spawn(|| store.defragment());
        while !copy.has_held_a_read() {
            std::thread::yield_now();
        }
        disk.set_capacity(disk.used() + (1 << 20));
        // The committing thread looks for space after it has reported the first commit.
        for key in ["a", "b"] {
            workload.apply(&mut applier, put(key.into(), vec![]));
            store.flush().unwrap();
        }
        let was_full = store.is_full();
        copy.hold_reads(false);
        copying.join().unwrap().unwrap();
        assert!(!was_full);
    });
}

/// The new file takes over the reserve for a full disk.
#[test]
fn the_new_file_has_the_reserve() {
    let directory = tempfile::tempdir().unwrap();
    let mut options = options();
    options.backend.reserve_bytes = 1 << 20;
    let (store, mut applier) = Store::open(&directory.path().join("backend"), options, Box::new(())).unwrap();
    let mut workload = Workload::new(6);
    workload.found(&mut applier, 7);
    store.flush().unwrap();
    store.defragment().unwrap();
    let reserve = std::fs::metadata(directory.path().join("backend.reserve")).unwrap();
    assert_eq!(reserve.len(), 1 << 20);
    assert!(!store.is_full());
}

/// Only one new file is written at a time, and a snapshot has priority. In etcd both together could corrupt pages
/// (etcd#20271).
#[test]
fn snapshot_install_and_defrag_exclude_each_other() {
    let (from, mut source) = open_in(&MemLocation::default());
    let mut workload = Workload::new(8);
    workload.found(&mut source, 7);
    let location = MemLocation::default();
    let (store, mut applier) = open_in(&location);
    let pieces = |from: &Store| -> Vec<Bytes> {
        from.flush().unwrap();
        from.image().unwrap().read().map(|piece| piece.unwrap()).collect()
    };
    workload.steps(100, &from, &mut source);
    let mut incoming = store.receive().unwrap();
    let gave_way = store.defragment().unwrap_err();
    assert!(matches!(gave_way, Error::SnapshotInProgress));
    assert_eq!(gave_way.status().code, Code::Unavailable);
    pieces(&from)
        .into_iter()
        .for_each(|piece| incoming.push(piece).unwrap());
    let received = incoming.finish().unwrap();
    assert!(
        matches!(store.defragment(), Err(Error::SnapshotInProgress)),
        "until it is installed"
    );
    applier.install(received).unwrap();
    store.defragment().unwrap();

    let ended = AtomicBool::new(false);
    let mut waited = 0;
    let mut gave_way = 0;
    std::thread::scope(|scope| {
        let copying = scope.spawn(|| {
            let mut gave_way = 0;
            while !ended.load(Ordering::Acquire) {
                match store.defragment() {
                    Ok(()) => {}
                    Err(Error::SnapshotInProgress) => {
                        gave_way += 1;
                        // On one core, the next defragmentation would otherwise begin before the receiver runs.
                        std::thread::sleep(std::time::Duration::from_millis(1));
                    }
                    Err(error) => panic!("{error}"),
                }
            }
            gave_way
        });
        for _ in 0..10 {
            workload.steps(20, &from, &mut source);
            let pieces = pieces(&from);
            let mut incoming = loop {
                match store.receive() {
                    Ok(incoming) => break incoming,
                    Err(Error::Defragmenting) => {
                        waited += 1;
                        std::thread::yield_now();
                    }
                    Err(error) => panic!("{error}"),
                }
            };
            pieces.into_iter().for_each(|piece| incoming.push(piece).unwrap());
            let received = incoming.finish().unwrap();
            applier.install(received).unwrap();
            assert_eq!(dump(&store), dump(&from));
        }
        ended.store(true, Ordering::Release);
        gave_way = copying.join().unwrap();
    });
    assert!(
        waited > 0 && gave_way > 0,
        "waited {waited} times, gave way {gave_way} times"
    );
    store.flush().unwrap();
    drop((store, applier));
    assert_eq!(dump(&open_in(&MemLocation::with(location.disk())).0), dump(&from));
}
