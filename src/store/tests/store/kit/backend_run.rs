//! A recorded run of a backend, and helpers for tests that push changes by hand.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_store::backend::{Applied, Backend, Format, Row, RowId};
use quorate_store::testing::{MemDisk, Op};

use crate::kit::backend_model::{State, Writer, open};

pub const PAGE: u64 = 4096;

/// A scripted run: the disk's trace, the state after each applied index, and what was durable when.
pub struct Run {
    pub start: Vec<u8>,
    pub trace: Vec<Op>,
    pub states: BTreeMap<u64, State>,
    /// From which position in the trace on which applied index was durable, and the one of the commit before.
    pub promises: Vec<(usize, u64, u64)>,
}

/// The formats of a file's values.
#[derive(Clone, Copy, Debug)]
pub enum Age {
    Old,
    Mixed,
    New,
}

impl Age {
    pub const ALL: [Self; 3] = [Self::Old, Self::Mixed, Self::New];

    /// Call this before each step of a run that has about `steps` steps.
    pub fn choose_format(self, backend: &Backend, step: usize, steps: usize) {
        let format = match self {
            Self::Old => Format::WholeValues,
            Self::Mixed if step < steps / 2 => Format::WholeValues,
            Self::Mixed | Self::New => Format::Pieces,
        };
        backend.set_format(format);
    }
}

pub fn scripted_run(seed: u64, commits: usize, age: Age) -> Run {
    let disk = MemDisk::default();
    let (backend, _) = open(&disk).unwrap();
    let start = disk.start_trace();
    let mut writer = Writer::new(seed);
    let mut states = BTreeMap::from([(0, State::default())]);
    let mut promises = vec![(0, 0, 0)];
    for commit in 0..commits {
        age.choose_format(&backend, commit, commits);
        for _ in 0..=writer.rng.below(3) {
            backend.push(writer.change()).unwrap();
            states.insert(writer.index, writer.state.clone());
        }
        let durable = backend.flush().unwrap();
        assert_eq!(durable.last.index, writer.index);
        promises.push((disk.trace_len(), durable.last.index, durable.last_but_one.index));
    }
    backend.close().unwrap();
    let trace = disk.trace();
    Run {
        start,
        trace,
        states,
        promises,
    }
}

pub fn at(index: u64) -> Applied {
    Applied {
        index,
        term: u64::from(index > 0),
    }
}

pub fn row(main: i64, value: &[u8]) -> Row {
    Row {
        id: RowId { main, sub: 0 },
        key: format!("key {main}").into(),
        create: main,
        version: 1,
        lease: 0,
        tombstone: false,
        value: Bytes::copy_from_slice(value),
    }
}

pub fn wait_for(what: &str, mut done: impl FnMut() -> bool) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < Duration::from_secs(30), "waited too long for {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}
