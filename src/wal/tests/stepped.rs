//! Tests of the log without threads: it behaves like the log with threads, and each run of a seed is the same.
#![allow(clippy::unwrap_used)]

mod kit;

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use kit::{Runs, Step, World, all, entry, options, pos, until};
use quorate_wal::disk::{FaultyDisk, Tear};
use quorate_wal::{Done, Error, Recovered, Stepper, Wal};

/// Random numbers by splitmix64.
struct Rng(u64);

impl Rng {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % end
    }

    fn byte(&mut self) -> u8 {
        self.below(256) as u8
    }

    fn step(&mut self) -> Step {
        match self.below(40) {
            0..14 => Step::Append {
                entries: 1 + self.below(4) as u8,
                bytes: self.below(1500) as u16,
                new_term: self.below(5) == 0,
            },
            14..17 => Step::Vote(self.byte()),
            17..20 => Step::Commit(self.byte()),
            20..22 => Step::Truncate(self.byte()),
            22..25 => Step::Purge(self.byte()),
            25 => Step::Reset(self.byte()),
            26..34 => Step::Turn,
            34 => Step::Wait,
            35 => Step::Close,
            36 => Step::Drop,
            37 => Step::Kill,
            38 => Step::Power(Tear::Mix(self.below(u64::MAX))),
            _ if self.below(2) == 0 => Step::FailSync(self.byte() % 4),
            _ => Step::FailWrite(self.byte() % 4),
        }
    }
}

fn picture(disk: &FaultyDisk) -> Vec<(std::path::PathBuf, Option<Vec<u8>>)> {
    let paths = disk.paths().into_iter();
    paths.map(|path| (path.clone(), disk.contents(&path))).collect()
}

/// Runs `steps`. Returns a hash of all that a run shows (results in order, results of recovery, files and their names
/// after every step), and the results themselves.
fn run(seed: u64, runs: Runs, settles: bool, steps: impl IntoIterator<Item = Step>) -> (u64, Vec<String>) {
    let mut world = World::new(FaultyDisk::new(), runs);
    let mut hasher = DefaultHasher::new();
    world.open().unwrap();
    for step in steps {
        println!("seed {seed}: {step:?}");
        if matches!(step, Step::Close | Step::Drop | Step::Kill) {
            // Faults during recovery are tested in `crash.rs`, so move them out of reach.
            world.disk.fail_sync(1 << 40);
            world.disk.fail_write(1 << 40);
        }
        world.step(&step);
        if settles {
            world.settle();
        }
        picture(&world.disk).hash(&mut hasher);
        (world.disk.calls(), world.disk.syncs(), world.disk.renames()).hash(&mut hasher);
    }
    world.settle();
    picture(&world.disk).hash(&mut hasher);
    let results = world.results.lock().unwrap().clone();
    results.hash(&mut hasher);
    (hasher.finish(), results)
}

#[test]
fn a_seed_gives_the_same_run_again() {
    let mut hashes = Vec::new();
    for seed in 0..40 {
        let steps = || {
            let mut rng = Rng(seed);
            (0..150).map(move |_| rng.step())
        };
        let first = run(seed, Runs::Stepped, false, steps());
        let again = run(seed, Runs::Stepped, false, steps());
        assert_eq!(first, again, "seed {seed}");
        hashes.push(first.0);
    }
    hashes.sort_unstable();
    hashes.dedup();
    assert_eq!(hashes.len(), 40, "other seeds give other runs");
}

/// Each operation gets its own batch, because the thread could otherwise form other batches. Then both logs make the
/// same disk calls.
#[test]
fn threads_and_steps_come_to_the_same() {
    for seed in 0..40 {
        let steps = || {
            let mut rng = Rng(seed);
            let steps = (0..80).map(move |_| rng.step());
            // A killed process loses whatever its thread has not written yet, so that step is not reproducible with a
            // thread.
            steps.filter(|step| !matches!(step, Step::Turn | Step::Kill))
        };
        let stepped = run(seed, Runs::Stepped, true, steps());
        let threaded = run(seed, Runs::Between, true, steps());
        assert_eq!(stepped, threaded, "seed {seed}");
    }
}

fn open(disk: &FaultyDisk) -> (Wal, Recovered, Stepper) {
    Wal::open_stepped(options(), Arc::new(disk.clone()), || {}).unwrap()
}

type Results = Arc<Mutex<VecDeque<Result<(), Error>>>>;

fn collect_into(results: &Results) -> Done {
    let results = results.clone();
    Box::new(move |outcome| results.lock().unwrap().push_back(outcome))
}

/// Operations that are queued while a batch is written form the next batch, with and without a thread.
#[test]
fn batches_are_cut_alike() {
    let threaded = FaultyDisk::new();
    let (wal, _) = Wal::open(options(), Arc::new(threaded.clone())).unwrap();
    threaded.hold_syncs(true);
    let before = threaded.writes();
    let results = Results::default();
    wal.append(vec![entry(1, 0, 10)], collect_into(&results));
    until("the first batch is being written", || threaded.writes() > before);
    (1..30).for_each(|i| wal.append(vec![entry(1, i, 10)], collect_into(&results)));
    threaded.hold_syncs(false);
    wal.close().unwrap();

    let stepped = FaultyDisk::new();
    let (wal, _, mut stepper) = open(&stepped);
    let results = Results::default();
    wal.append(vec![entry(1, 0, 10)], collect_into(&results));
    assert!(!stepper.step());
    (1..30).for_each(|i| wal.append(vec![entry(1, i, 10)], collect_into(&results)));
    let syncs = stepped.syncs();
    assert!(!stepper.step());
    assert_eq!(stepped.syncs(), syncs + 1, "one sync for all that were queued");
    wal.close().unwrap();
    assert_eq!(picture(&stepped), picture(&threaded));
    assert_eq!(stepped.calls(), threaded.calls());
}

#[test]
fn nothing_completes_before_a_step_and_the_hook_requests_one() {
    let disk = FaultyDisk::new();
    let wakeups = Arc::new(AtomicUsize::new(0));
    let count = wakeups.clone();
    let hook = move || {
        count.fetch_add(1, Ordering::Relaxed);
    };
    let (wal, _, mut stepper) = Wal::open_stepped(options(), Arc::new(disk.clone()), hook).unwrap();
    assert!(!stepper.step(), "a log that was just opened has nothing to do");
    assert_eq!(wakeups.load(Ordering::Relaxed), 0);
    let results = Results::default();
    let calls = disk.calls();
    wal.append(vec![entry(1, 0, 100)], collect_into(&results));
    wal.save_vote("vote".into(), collect_into(&results));
    assert_eq!(wakeups.load(Ordering::Relaxed), 1, "one call until the queue is empty");
    assert!(results.lock().unwrap().is_empty() && disk.calls() == calls);
    assert_eq!(all(&wal).len(), 1, "readers see the entry at once");
    assert!(!wal.is_preparing() && wal.space().load(Ordering::Relaxed) && wal.writable_bytes() > 0);
    assert!(!stepper.step());
    assert_eq!(results.lock().unwrap().len(), 2);
    wal.truncate_after(None, collect_into(&results));
    assert_eq!(wakeups.load(Ordering::Relaxed), 2);
}

#[test]
fn what_is_queued_is_written_on_close_and_on_drop() {
    for close in [true, false] {
        let disk = FaultyDisk::new();
        let (wal, _, mut stepper) = open(&disk);
        let results = Results::default();
        wal.append(vec![entry(1, 0, 100)], collect_into(&results));
        if close {
            let other = wal.clone();
            wal.close().unwrap();
            other.save_vote("late".into(), collect_into(&results));
            assert!(matches!(results.lock().unwrap().pop_back(), Some(Err(Error::Closed))));
        } else {
            drop(wal);
        }
        assert!(matches!(results.lock().unwrap().pop_front(), Some(Ok(()))));
        assert!(!stepper.step(), "the writer has ended");
        let (wal, found, _stepper) = open(&disk);
        assert_eq!((found.clean_stop, found.last), (close, Some(pos(1, 0))));
        drop(wal);
    }
}

/// The callback runs inside the writer, so closing or dropping the log there must not wait for the writer to end.
#[test]
fn a_callback_may_close_the_log_or_hold_its_last_handle() {
    for close in [true, false] {
        let disk = FaultyDisk::new();
        let (wal, _, mut stepper) = open(&disk);
        let last = wal.clone();
        wal.append(
            vec![entry(1, 0, 10)],
            Box::new(move |_| {
                if close {
                    assert!(matches!(last.close(), Err(Error::Closed)), "the writer still runs")
                } else {
                    drop(last)
                }
            }),
        );
        let results = Results::default();
        wal.append(vec![entry(1, 1, 10)], collect_into(&results));
        drop(wal);
        while stepper.step() {}
        assert!(matches!(results.lock().unwrap().pop_front(), Some(Ok(()))));
        let (_wal, found, _stepper) = open(&disk);
        assert_eq!((found.clean_stop, found.last), (close, Some(pos(1, 1))));
    }
}

#[test]
fn a_kill_drops_the_queue_without_callbacks() {
    let disk = FaultyDisk::new();
    let (wal, _, mut stepper) = open(&disk);
    let results = Results::default();
    wal.append(vec![entry(1, 0, 10)], collect_into(&results));
    stepper.step();
    let calls = disk.calls();
    wal.append(vec![entry(1, 1, 10)], collect_into(&results));
    stepper.kill();
    assert_eq!(Arc::strong_count(&results), 1, "the callback is dropped");
    assert_eq!((results.lock().unwrap().len(), disk.calls()), (1, calls));
    wal.append(vec![entry(1, 2, 10)], collect_into(&results));
    assert!(matches!(results.lock().unwrap().pop_back(), Some(Err(Error::Closed))));
    assert!(matches!(wal.close(), Err(Error::Closed)));
    assert_eq!(disk.calls(), calls);
    let (_wal, found, _stepper) = open(&disk);
    assert_eq!((found.clean_stop, found.last), (false, Some(pos(1, 0))));
}

#[test]
fn a_log_that_found_no_space_looks_again_at_every_turn() {
    let disk = FaultyDisk::new();
    let (wal, _, mut stepper) = open(&disk);
    disk.set_capacity(Some(disk.used()));
    let results = Results::default();
    let mut index = 0;
    while wal.space().load(Ordering::Relaxed) {
        wal.append(vec![entry(1, index, 900)], collect_into(&results));
        stepper.step();
        index += 1;
        assert!(index < 100);
    }
    disk.set_capacity(None);
    stepper.step();
    assert!(wal.space().load(Ordering::Relaxed));
}
