//! Installing a snapshot on a disk that fails or loses power: the next start finds the old store or the new one, whole.

use std::sync::Arc;

use quorate_store::testing::{Fail, MemDisk, MemLocation};
use quorate_store::{Applier, Error, Store};

use crate::kit::file_swap::{FileSwap, open_in};
use crate::kit::workload::{StoreDump, Workload, dump, options};

/// A store with some data, all of it durable.
fn old(seed: u64) -> (MemLocation, Store, Applier, StoreDump, Workload) {
    let location = MemLocation::default();
    let (store, mut applier) = open_in(&location);
    let mut workload = Workload::new(seed);
    workload.found(&mut applier, 7);
    workload.steps(20, &store, &mut applier);
    store.flush().unwrap();
    let before = dump(&store);
    (location, store, applier, before, workload)
}

/// The image of a newer store, the expected state, and a feed to continue it.
fn newer() -> (Vec<bytes::Bytes>, StoreDump, Workload) {
    let (store, mut applier) = open_in(&MemLocation::default());
    let mut workload = Workload::new(2);
    workload.found(&mut applier, 7);
    workload.steps(150, &store, &mut applier);
    store.flush().unwrap();
    let pieces = store.image().unwrap().read().map(|piece| piece.unwrap()).collect();
    (pieces, dump(&store), workload)
}

fn receive(store: &Store, pieces: &[bytes::Bytes]) -> Result<quorate_store::Received, Error> {
    let mut incoming = store.receive()?;
    pieces.iter().try_for_each(|piece| incoming.push(piece.clone()))?;
    incoming.finish()
}

/// The power fails at any write during an install or after it. etcd did not sync the directory of a received snapshot
/// (etcd#22401).
#[test]
fn received_snapshot_survives_power_loss() {
    let (pieces, after, mut workload) = newer();
    let (location, store, mut applier, before, _) = old(1);
    let old_disk = location.disk();
    let mut swap = FileSwap::begin(&location, before);
    let received = receive(&store, &pieces).unwrap();
    assert!(location.has_incoming(), "received is not installed");
    assert_eq!(old_disk.trace_len(), 0, "the old file is left alone");
    applier.install(received).unwrap();
    assert_eq!(dump(&store), after);
    swap.go_on(&store, &mut applier, &mut workload);
    drop((store, applier));
    swap.survives_power_loss();
}

/// If the new disk fails during a transfer, only the transfer fails.
#[test]
fn a_failing_transfer_leaves_the_store_alone() {
    let (pieces, after, _) = newer();
    let (location, store, mut applier, _, mut workload) = old(3);
    let mut failed = 0;
    for good in 0.. {
        let disk = MemDisk::default();
        disk.fail_sync_after(good);
        location.set_next_disk(disk);
        match receive(&store, &pieces) {
            Err(Error::Backend(_)) => failed += 1,
            Err(error) => panic!("{error}"),
            Ok(received) => {
                drop(received);
                break;
            }
        }
        assert!(!location.has_incoming());
        workload.step(&store, &mut applier);
        store.flush().unwrap();
    }
    assert_eq!(
        failed, 2,
        "the file is synced at its end and when it is opened, and not with each commit"
    );
    let small = MemDisk::default();
    small.set_capacity(64 << 10);
    location.set_next_disk(small);
    assert!(receive(&store, &pieces).is_err(), "no space for the new file");
    assert!(!store.is_full(), "the store's own file is not affected");
    let corrupt = MemDisk::default();
    location.set_next_disk(corrupt.clone());
    let mut incoming = store.receive().unwrap();
    pieces.iter().for_each(|piece| incoming.push(piece.clone()).unwrap());
    corrupt.fail_reads(true);
    let unreadable = incoming.finish();
    assert!(unreadable.is_err(), "the new file is read back before it is accepted");
    assert!(store.failure().is_none());
    workload.step(&store, &mut applier);
    store.flush().unwrap();
    applier.install(receive(&store, &pieces).unwrap()).unwrap();
    assert_eq!(dump(&store), after);
}

/// After an install that fails halfway, the store accepts nothing more. The next start finds the old state or the new
/// one.
#[test]
fn an_install_that_breaks_off_leaves_old_or_new() {
    let (pieces, after, _) = newer();
    for fail in [Fail::Rename, Fail::FolderSync] {
        let (location, store, mut applier, before, mut workload) = old(4);
        let received = receive(&store, &pieces).unwrap();
        location.fail(fail);
        assert!(matches!(applier.install(received), Err(Error::Backend(_))));
        assert_eq!(dump(&store), before, "readers keep what they have");
        workload.index += 1000;
        let at = quorate_store::Applied {
            index: workload.index,
            term: 9,
        };
        assert!(matches!(applier.apply_empty(at, None), Err(Error::Poisoned)));
        let again = receive(&store, &pieces).unwrap();
        assert!(matches!(applier.install(again), Err(Error::Poisoned)));
        drop((store, applier));
        let (store, _) = open_in(&MemLocation::with(location.disk()));
        let expected = if fail == Fail::Rename { &before } else { &after };
        assert_eq!(&dump(&store), expected);
    }
}

/// The new file takes over the reserve for a full disk.
#[test]
fn the_new_file_has_the_reserve() {
    let (pieces, _, _) = newer();
    let directory = Arc::new(tempfile::tempdir().unwrap());
    let mut options = options();
    options.backend.reserve_bytes = 1 << 20;
    let path = directory.path().join("backend");
    let (store, mut applier) = Store::open(&path, options, Box::new(())).unwrap();
    let reserve = || {
        std::fs::metadata(directory.path().join("backend.reserve"))
            .unwrap()
            .len()
    };
    assert_eq!(reserve(), 1 << 20);
    let received = receive(&store, &pieces).unwrap();
    assert_eq!(reserve(), 1 << 20);
    applier.install(received).unwrap();
    assert_eq!(reserve(), 1 << 20);
    assert!(!store.is_full());
    assert!(!directory.path().join("backend.incoming").exists());
}
