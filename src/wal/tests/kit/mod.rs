//! A log on a faulty disk, and a simple model of the states that recovery may find after a stop, crash or power loss.
#![allow(dead_code)] // each test binary uses only some of this

use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use proptest::test_runner::{Config as ProptestConfig, RngSeed};
use quorate_wal::disk::{FaultyDisk, Tear};
use quorate_wal::{Done, Entry, Error, LogPos, Options, Recovered, Stepper, Wal};

pub const DIR: &str = "/member/wal";
pub const OWNER: u64 = 0x1122_3344_5566_7788;

pub fn pos(term: u64, index: u64) -> LogPos {
    LogPos { term, index }
}

/// An entry whose payload depends only on its position and size.
pub fn entry(term: u64, index: u64, bytes: usize) -> Entry {
    let mut seed = term.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ index.wrapping_mul(0xbf58_476d_1ce4_e5b9) ^ bytes as u64;
    let payload: Vec<u8> = (0..bytes)
        .map(|_| {
            seed = seed
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (seed >> 56) as u8
        })
        .collect();
    Entry {
        pos: pos(term, index),
        payload: payload.into(),
    }
}

pub fn options() -> Options {
    Options {
        segment_bytes: 4096,
        cache_bytes: 300,
        prepare_ahead: false,
        owner: OWNER,
        ..Options::new(DIR)
    }
}

/// The same `cases` in each run, unless `QUORATE_CASES` and `QUORATE_SEED` ask for others.
pub fn generated(cases: u32) -> ProptestConfig {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    ProptestConfig {
        cases: number("QUORATE_CASES").map_or(cases, |cases| cases.try_into().unwrap()),
        rng_seed: RngSeed::Fixed(number("QUORATE_SEED").unwrap_or(0x51ed)),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// Makes a call and waits for its result.
pub fn wait(call: impl FnOnce(Done)) -> Result<(), Error> {
    let (sender, receiver) = mpsc::channel();
    call(Box::new(move |outcome| drop(sender.send(outcome))));
    receiver.recv().unwrap()
}

/// Waits until `holds` returns true. `what` names the condition in the panic message.
pub fn until(what: &str, holds: impl Fn() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < Duration::from_secs(30), "timed out before {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

pub fn open(disk: &FaultyDisk) -> Result<(Wal, Recovered), Error> {
    Wal::open(options(), Arc::new(disk.clone()))
}

pub fn segment(number: u64) -> std::path::PathBuf {
    Path::new(DIR).join(format!("{number:016x}.wal"))
}

pub fn all(wal: &Wal) -> Vec<Entry> {
    wal.read(0..u64::MAX, usize::MAX).unwrap()
}

/// Contents of a log.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct State {
    pub vote: Option<Bytes>,
    pub purged: Option<LogPos>,
    pub entries: Vec<Entry>,
}

impl fmt::Debug for State {
    /// Prints positions and sizes only, because the payloads follow from them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries: Vec<_> = self
            .entries
            .iter()
            .map(|entry| format!("{}+{}", entry.pos, entry.payload.len()))
            .collect();
        write!(
            f,
            "{{purged {:?}, vote {:?}, entries {entries:?}}}",
            self.purged, self.vote
        )
    }
}

impl State {
    pub fn last(&self) -> Option<LogPos> {
        self.entries.last().map(|entry| entry.pos).or(self.purged)
    }

    pub fn next(&self) -> u64 {
        self.last().map_or(0, |last| last.index + 1)
    }

    fn seen(wal: &Wal, found: &Recovered) -> Result<Self, Error> {
        let seen = Self {
            vote: wal.vote(),
            purged: wal.state().0,
            entries: wal.read(0..u64::MAX, usize::MAX)?,
        };
        assert_eq!((seen.purged, seen.last()), (found.purged, found.last));
        assert_eq!(seen.vote, found.vote);
        assert_eq!(wal.committed(), found.committed);
        Ok(seen)
    }
}

#[derive(Clone, Debug)]
pub enum Step {
    Append {
        entries: u8,
        bytes: u16,
        new_term: bool,
    },
    Vote(u8),
    Commit(u8),
    Truncate(u8),
    Purge(u8),
    Reset(u8),
    /// Waits for all results.
    Wait,
    Close,
    Drop,
    Power(Tear),
    FailSync(u8),
    FailWrite(u8),
    /// Handles one batch. Only for a log without threads.
    Turn,
    /// Kills the process, which loses the queued operations. Only for a log without threads.
    Kill,
}

/// How the log's work is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Runs {
    /// By the writer thread and a thread that prepares segments.
    Ahead,
    /// By the writer thread, which prepares segments between batches.
    Between,
    /// Without threads, by the test's calls of the stepper.
    Stepped,
}

/// A log, its disk, and every state that recovery may find.
pub struct World {
    pub disk: FaultyDisk,
    wal: Option<Wal>,
    /// The state when the log was opened, and the state after each record that was requested since.
    states: Vec<State>,
    /// For each of `states`, the committed position that must be durable once that state is.
    committed_floor: Vec<Option<LogPos>>,
    committed: Option<LogPos>,
    /// Index in `states` of the newest acknowledged state.
    acked: Arc<AtomicUsize>,
    waiting: Vec<mpsc::Receiver<Result<(), Error>>>,
    term: u64,
    runs: Runs,
    stepper: Option<Stepper>,
    /// The result of every operation and of every recovery, in order.
    pub results: Arc<Mutex<Vec<String>>>,
    /// A fault was injected since the log was opened, so the log will refuse all operations from some point on.
    faulted: bool,
}

impl World {
    pub fn new(disk: FaultyDisk, runs: Runs) -> Self {
        Self {
            disk,
            wal: None,
            states: vec![State::default()],
            committed_floor: vec![None],
            committed: None,
            acked: Arc::default(),
            waiting: Vec::new(),
            term: 1,
            runs,
            stepper: None,
            results: Arc::default(),
            faulted: false,
        }
    }

    pub fn state(&self) -> &State {
        self.states.last().unwrap()
    }

    fn options(&self) -> Options {
        Options {
            prepare_ahead: self.runs == Runs::Ahead,
            ..options()
        }
    }

    /// A copy with an independent copy of the disk. Its log is not open.
    pub fn fork(&self) -> Self {
        Self {
            disk: self.disk.fork(),
            wal: None,
            states: self.states.clone(),
            committed_floor: self.committed_floor.clone(),
            acked: Arc::new(AtomicUsize::new(self.acked.load(Ordering::SeqCst))),
            waiting: Vec::new(),
            stepper: None,
            results: Arc::default(),
            ..*self
        }
    }

    /// Opens the log and checks that recovery found one of the permitted states.
    pub fn open(&mut self) -> Result<Recovered, Error> {
        let disk = Arc::new(self.disk.clone());
        let (wal, found) = if self.runs == Runs::Stepped {
            let (wal, found, stepper) = Wal::open_stepped(self.options(), disk, || {})?;
            self.stepper = Some(stepper);
            (wal, found)
        } else {
            Wal::open(self.options(), disk)?
        };
        self.results.lock().unwrap().push(format!("{found:?}"));
        let seen = match State::seen(&wal, &found) {
            // The power may be cut after the log is open, while the next segment is being prepared.
            Err(error) if self.disk.is_off() => return Err(error),
            seen => seen.unwrap(),
        };
        let acked = self.acked.load(Ordering::SeqCst);
        let at = self.states[acked..].iter().position(|state| *state == seen);
        let Some(at) = at else {
            panic!(
                "found {seen:?}\nwhich is none of {:?}\nacknowledged: {:?}",
                &self.states[acked..],
                self.states[acked]
            );
        };
        assert!(
            found.committed >= self.committed_floor[acked] && found.committed <= self.committed,
            "committed {:?} is not within {:?} and {:?}",
            found.committed,
            self.committed_floor[acked],
            self.committed
        );
        self.states = vec![self.states.swap_remove(acked + at)];
        self.committed = found.committed;
        self.committed_floor = vec![found.committed];
        self.acked = Arc::default();
        self.term = self.term.max(seen.last().map_or(1, |last| last.term));
        self.wal = Some(wal);
        self.faulted = false;
        Ok(found)
    }

    pub fn down(&mut self) {
        self.wal = None;
        self.waiting.clear();
    }

    /// A callback for the latest state. Results keep the order of the calls, so it acknowledges all earlier states,
    /// too.
    fn done(&mut self) -> Done {
        let (sender, receiver) = mpsc::channel();
        self.waiting.push(receiver);
        let state = self.states.len() - 1;
        let acked = self.acked.clone();
        let results = self.results.clone();
        Box::new(move |outcome| {
            results.lock().unwrap().push(format!("state {state}: {outcome:?}"));
            if outcome.is_ok() {
                assert!(acked.swap(state, Ordering::SeqCst) <= state, "results out of order");
            }
            let _ = sender.send(outcome);
        })
    }

    fn push(&mut self, state: State) {
        let reached = self
            .committed
            .filter(|pos| state.last().is_some_and(|last| last.index >= pos.index));
        self.committed_floor
            .push(reached.max(self.committed_floor.last().copied().flatten()));
        self.states.push(state);
    }

    /// Waits for all results. Returns false if any was an error.
    pub fn wait(&mut self) -> bool {
        while self.stepper.as_mut().is_some_and(Stepper::step) {}
        let outcomes: Vec<_> = self
            .waiting
            .drain(..)
            .map(|receiver| receiver.recv().unwrap())
            .collect();
        outcomes.iter().all(Result::is_ok)
    }

    /// Waits until all operations are completed and no segment is being prepared.
    pub fn settle(&mut self) {
        self.wait();
        // A refused append writes nothing, and gets its result after all earlier work is done. Do it twice, because a
        // segment that could not be created is retried after the first.
        for _ in 0..2 {
            let (sender, receiver) = mpsc::channel();
            let refused = vec![entry(0, u64::MAX, 0)];
            let done = Box::new(move |outcome: Result<(), Error>| sender.send(outcome).unwrap());
            self.wal.as_ref().unwrap().append(refused, done);
            while self.stepper.as_mut().is_some_and(Stepper::step) {}
            receiver.recv().unwrap().unwrap_err();
        }
    }

    /// The entry at `part`/256 of the log's length.
    fn pick(&self, part: u8) -> Option<Entry> {
        let entries = &self.state().entries;
        entries.get(entries.len() * usize::from(part) / 256).cloned()
    }

    /// Takes one step. Steps that close, drop or kill the log, or cut the power, open it again.
    pub fn step(&mut self, step: &Step) {
        let Some(wal) = self.wal.clone() else {
            panic!("the log is not open")
        };
        match *step {
            Step::Append {
                entries,
                bytes,
                new_term,
            } => {
                self.term += u64::from(new_term);
                let mut state = self.state().clone();
                let entries: Vec<_> = (0..u64::from(entries))
                    .map(|i| entry(self.term, self.state().next() + i, usize::from(bytes)))
                    .collect();
                for entry in &entries {
                    state.entries.push(entry.clone());
                    self.push(state.clone());
                }
                let done = self.done();
                wal.append(entries, done);
                if !self.faulted && !self.disk.is_off() {
                    assert_eq!(wal.state().1, self.state().last(), "appended entries are seen at once");
                }
            }
            Step::Vote(vote) => {
                let vote = Bytes::from(vec![vote; 1 + usize::from(vote) % 40]);
                self.push(State {
                    vote: Some(vote.clone()),
                    ..self.state().clone()
                });
                let done = self.done();
                wal.save_vote(vote, done);
            }
            Step::Commit(part) => {
                if let Some(entry) = self
                    .pick(part)
                    .filter(|e| self.committed.is_none_or(|c| c.index < e.pos.index))
                {
                    self.committed = Some(entry.pos);
                    wal.save_committed(entry.pos);
                }
            }
            Step::Truncate(part) => {
                let Some(Entry { pos, .. }) = self.pick(part) else {
                    return;
                };
                if self.committed.is_some_and(|committed| pos.index < committed.index) {
                    return;
                }
                if Some(pos) == self.state().last() {
                    return; // writes nothing
                }
                let mut state = self.state().clone();
                state.entries.retain(|entry| entry.pos.index <= pos.index);
                self.push(state);
                let done = self.done();
                wal.truncate_after(Some(pos.index), done);
                self.term += 1;
            }
            Step::Purge(part) => {
                let Some(Entry { pos, .. }) = self.pick(part) else {
                    return;
                };
                let mut state = self.state().clone();
                state.purged = Some(pos);
                state.entries.retain(|entry| entry.pos.index > pos.index);
                self.push(state);
                let done = self.done();
                wal.purge(pos, done);
            }
            Step::Reset(ahead) => {
                let upto = pos(self.term, self.state().next() + u64::from(ahead));
                self.push(State {
                    purged: Some(upto),
                    entries: Vec::new(),
                    vote: self.state().vote.clone(),
                });
                let done = self.done();
                wal.reset(upto, done);
            }
            Step::Wait => {
                if self.wait() && !self.faulted {
                    match wal.read(0..u64::MAX, usize::MAX) {
                        Ok(found) => assert!(
                            found == self.state().entries,
                            "{found:?} is not what {:?} holds",
                            self.state()
                        ),
                        Err(error) => assert!(self.disk.is_off(), "{error:?}"),
                    }
                }
            }
            Step::Close => {
                drop(wal);
                let closed = self.wal.take().unwrap().close();
                if self.wait() && closed.is_ok() {
                    let saved = self.committed;
                    assert!(self.open().unwrap().clean_stop);
                    assert_eq!(self.committed, saved, "closing saves the committed position");
                } else {
                    self.open().unwrap();
                }
            }
            Step::Drop => {
                drop(wal);
                self.down();
                self.open().unwrap();
            }
            Step::Power(tear) => {
                self.disk.cut_power_after(0);
                drop(wal);
                self.down();
                self.disk.power_loss(tear);
                self.open().unwrap();
            }
            Step::Turn => {
                if let Some(stepper) = &mut self.stepper {
                    stepper.step();
                }
            }
            Step::Kill => {
                if let Some(stepper) = &mut self.stepper {
                    stepper.kill();
                    drop(wal);
                    self.down();
                    self.open().unwrap();
                }
            }
            Step::FailSync(nth) => {
                self.faulted = true;
                self.disk.fail_sync(1 + u64::from(nth));
            }
            Step::FailWrite(nth) => {
                self.faulted = true;
                self.disk.fail_write(1 + u64::from(nth));
            }
        }
    }
}
