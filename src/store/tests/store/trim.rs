//! On a short volume, the file gives its free pages back, and nothing else.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_store::backend::disk::Disk;
use quorate_store::backend::{Backend, Change, Options, Record, Row, RowId, SystemTable};
use quorate_store::testing::{ALL_CASES, MemDisk, Replay, Rng};

use crate::kit::backend_model::{State, Writer, open, options};
use crate::kit::backend_run::{at, row, wait_for};

const MIB: u64 = 1 << 20;
const RESERVE: u64 = 4 * MIB;

/// A file with 12 MiB of values, and what it should hold.
struct Filled {
    disk: MemDisk,
    backend: Backend,
    state: State,
    index: u64,
}

impl Filled {
    const ROWS: Range<i64> = 2..98;

    fn new() -> Self {
        Self::with(
            RESERVE,
            Self::ROWS.map(|main| row(main, &Rng(main as u64).bytes(128 << 10))),
        )
    }

    /// Removes half of 12 MiB of rows, so that nearly each page keeps a part of them. Every hundredth value is long.
    fn with_gaps(key_len: usize, value_len: usize) -> Self {
        let mut rng = Rng(1);
        let rows = (0..(12 << 20) / (key_len + value_len) as u32).map(|sub| Row {
            id: RowId { main: 2, sub },
            key: rng.bytes(key_len).into(),
            ..row(2, &rng.bytes(value_len * if sub % 100 == 0 { 20 } else { 1 }))
        });
        let mut file = Self::with(8 * RESERVE, rows);
        let removed = file.state.rows.keys().filter(|id| id.sub % 2 == 1).copied().collect();
        file.commit(Change {
            removed,
            ..Change::default()
        });
        file
    }

    /// Another program takes so much of the reserve that the volume stays short.
    fn take_half_of_reserve(&mut self) {
        self.disk.reserve(4 * RESERVE).unwrap();
        self.fill_volume();
    }

    fn wait_for_repack(&self) {
        wait_for("the gaps to close", || {
            self.disk.allocated().unwrap() <= self.backend.sizes().in_use_bytes / 8 * 9
        });
    }

    fn with(reserve_bytes: u64, rows: impl Iterator<Item = Row>) -> Self {
        let disk = MemDisk::default();
        let options = Options {
            reserve_bytes,
            ..options()
        };
        let mut filled = Self {
            backend: Backend::open_disk(Arc::new(disk.clone()), options).unwrap().0,
            disk,
            state: State::default(),
            index: 0,
        };
        filled.commit(Change {
            rows: rows.collect(),
            ..Change::default()
        });
        filled
    }

    fn commit(&mut self, mut change: Change) {
        self.index += 1;
        change.applied = at(self.index);
        change.revision = Self::ROWS.end - 1;
        self.state.apply(&change);
        self.backend.push(change).unwrap();
        self.backend.flush().unwrap();
    }

    /// Removes three of four rows, so that the free pages lie all over the file.
    fn remove_most(&mut self) {
        let removed = Self::ROWS.filter(|main| main % 4 != 1);
        self.commit(Change {
            removed: removed.map(|main| RowId { main, sub: 0 }).collect(),
            ..Change::default()
        });
    }

    /// Another program takes all the free space.
    fn fill_volume(&mut self) -> u64 {
        let used = self.disk.used();
        self.disk.set_capacity(used);
        self.commit(Change::default());
        used
    }
}

#[test]
fn a_full_volume_gets_the_free_pages_back_when_their_reader_ends() {
    let mut file = Filled::new();
    let (before, reader) = (file.state.clone(), file.backend.view().unwrap());
    file.remove_most();
    let capacity = file.fill_volume();
    // The committer trims before it takes the next change.
    file.commit(Change::default());
    before.compare(&reader).unwrap();
    drop(reader);
    // No commit follows, as on a member that refuses writes.
    wait_for("free space", || {
        !file.backend.is_full() && file.disk.used() + MIB <= capacity
    });
    file.state.compare(&file.backend.view().unwrap()).unwrap();
}

#[test]
fn waiting_writes_get_a_few_free_pages_and_gaps_and_start_no_further_trims() {
    let mut rng = Rng(1);
    let rows = (0..2000).map(|sub| Row {
        id: RowId { main: 2, sub },
        ..row(2, &rng.bytes(1500))
    });
    let mut file = Filled::with(8 * RESERVE, rows);
    let removed = file.state.rows.keys().filter(|id| id.sub % 2 == 1).copied().collect();
    file.commit(Change {
        removed,
        ..Change::default()
    });
    file.take_half_of_reserve();
    file.backend.trim_soon();
    wait_for("the gaps to close", || file.disk.allocated().unwrap() <= 2 * MIB);
    // Each commit is followed by a slice, so the pass has ended after these.
    (0..10).for_each(|_| file.commit(Change::default()));
    let syncs = file.disk.syncs();
    // The committer looks once a second. Only its first look follows a commit, and may make two of its own.
    for _ in 0..25 {
        file.backend.trim_soon();
        std::thread::sleep(Duration::from_millis(100));
    }
    assert!(file.disk.syncs() <= syncs + 4, "{} syncs", file.disk.syncs() - syncs);
    file.state.compare(&file.backend.view().unwrap()).unwrap();
}

#[test]
fn a_power_loss_during_a_trim_loses_nothing() {
    let mut file = Filled::new();
    file.remove_most();
    let mut replay = Replay::new(file.disk.start_trace());
    let capacity = file.fill_volume();
    wait_for("free space", || file.disk.used() + MIB <= capacity);
    file.backend.close().unwrap();
    let mut rng = Rng(1);
    for (cut, op) in file.disk.trace().iter().enumerate() {
        replay.step(op);
        let survives = ALL_CASES[cut % ALL_CASES.len()];
        let (backend, _) = open(&MemDisk::with_image(replay.power_loss(survives, &mut rng))).unwrap();
        let compared = file.state.compare(&backend.view().unwrap());
        compared.unwrap_or_else(|error| panic!("cut after {cut} ({survives:?}): {error}"));
    }
}

/// The volume is full before each commit, so the store trims whenever it can.
#[test]
fn trims_between_random_commits_spare_all_readers() {
    for seed in 0..3 {
        let mut file = Filled::new();
        file.remove_most();
        let mut writer = Writer::resume(seed, file.state.clone(), file.index);
        let mut readers = Vec::new();
        let before = file.disk.used();
        for _ in 0..40 {
            file.disk.set_capacity(file.disk.allocated().unwrap() + RESERVE);
            file.backend.push(writer.change()).unwrap();
            file.backend.flush().unwrap();
            readers.push((writer.state.clone(), file.backend.view().unwrap()));
            readers.retain(|_| writer.rng.below(2) == 0);
        }
        for (state, reader) in readers {
            let mut kept = state.rows.values().filter(|row| !row.tombstone);
            assert!(kept.all(|row| reader.value(row.id).unwrap() == row.value), "{seed}");
        }
        assert!(file.disk.used() + 4 * MIB < before, "{seed}: little was trimmed");
        file.backend.close().unwrap();
        writer
            .state
            .compare(&open(&file.disk).unwrap().0.view().unwrap())
            .unwrap();
    }
}

/// An old reader keeps the volume short, while others come and go.
#[test]
fn reads_start_no_further_trims() {
    let mut file = Filled::new();
    let reader = file.backend.view().unwrap();
    file.remove_most();
    file.fill_volume();
    file.commit(Change::default());
    let syncs = file.disk.syncs();
    let mut views = [file.backend.view().unwrap(), file.backend.view().unwrap()];
    for nth in 0..200 {
        views[nth % 2] = file.backend.view().unwrap();
        std::thread::sleep(Duration::from_millis(1));
    }
    assert!(file.disk.syncs() <= syncs + 8, "{} syncs", file.disk.syncs() - syncs);
    drop(reader);
}

#[test]
fn a_full_volume_gets_the_gaps_within_pages_back() {
    for (key_len, value_len) in [(10, 1500), (900, 10)] {
        let mut file = Filled::with_gaps(key_len, value_len);
        let in_use = file.backend.committed_bytes();
        file.take_half_of_reserve();
        file.wait_for_repack();
        assert_eq!(file.backend.committed_bytes(), in_use);
        file.state.compare(&file.backend.view().unwrap()).unwrap();
        // A removal finds all of the new pieces, and counts them as it did the old ones.
        file.disk.set_capacity(u64::MAX);
        file.commit(Change {
            removed: file.state.rows.keys().copied().collect(),
            ..Change::default()
        });
        assert_eq!(file.backend.committed_bytes(), 0);
    }
}

/// Each of them leaves a gap and some holes in its leaf. A copy would have the same gap, and zeros for the holes.
#[test]
fn a_repack_leaves_long_rows_alone() {
    let mut file = Filled::with_gaps(10, 1500);
    let long = Record::Bytes(Rng(1).bytes(17_000).into());
    let record = |number: u64| (SystemTable::V2, number.to_string().into(), Some(long.clone()));
    file.commit(Change {
        system: (0..200).map(record).collect(),
        ..Change::default()
    });
    file.take_half_of_reserve();
    let closed = file.backend.sizes().in_use_bytes / 8 * 9 + 200 * 4096;
    wait_for("the gaps to close", || file.disk.allocated().unwrap() <= closed);
    // Each commit is followed by a slice, so the pass has ended after these.
    (0..50).for_each(|_| file.commit(Change::default()));
    assert!(file.disk.allocated().unwrap() <= closed);
    file.state.compare(&file.backend.view().unwrap()).unwrap();
}

#[test]
fn a_power_loss_during_a_repack_loses_nothing() {
    let mut file = Filled::with_gaps(10, 2000);
    let mut replay = Replay::new(file.disk.start_trace());
    file.take_half_of_reserve();
    file.wait_for_repack();
    file.backend.close().unwrap();
    let mut rng = Rng(1);
    let trace = file.disk.trace();
    for (cut, op) in trace.iter().enumerate() {
        replay.step(op);
        if cut % (trace.len() / 5) == 0 {
            let survives = ALL_CASES[rng.below(ALL_CASES.len() as u64) as usize];
            let (backend, _) = open(&MemDisk::with_image(replay.power_loss(survives, &mut rng))).unwrap();
            let compared = file.state.compare(&backend.view().unwrap());
            compared.unwrap_or_else(|error| panic!("cut after {cut} ({survives:?}): {error}"));
        }
    }
}

/// Its old pages would stay beside the new ones, until the reserve is used up.
#[test]
fn a_repack_waits_for_an_old_reader() {
    let mut file = Filled::with_gaps(10, 2000);
    let (before, reader) = (file.state.clone(), file.backend.view().unwrap());
    file.take_half_of_reserve();
    file.commit(Change::default());
    let syncs = file.disk.syncs();
    before.compare(&reader).unwrap();
    assert!(file.disk.syncs() <= syncs + 8, "{} syncs", file.disk.syncs() - syncs);
    drop(reader);
    file.wait_for_repack();
}
