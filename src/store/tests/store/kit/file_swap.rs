//! Checks that one file replaces another safely if the power fails at any write to the new one.

use quorate_store::backend::disk::Location;
use quorate_store::testing::{ALL_CASES, MemDisk, MemLocation, Op, Replay, Rng};
use quorate_store::{Applier, Store};

use super::workload::{StoreDump, Workload, dump, options};

pub fn open_in(location: &MemLocation) -> (Store, Applier) {
    Store::open_in(Box::new(location.clone()), options(), Box::new(())).unwrap()
}

/// The recorded replacement of a file.
pub struct FileSwap {
    location: MemLocation,
    incoming: MemDisk,
    /// The content of the old file, and the state it shows.
    old: Vec<u8>,
    before: StoreDump,
    /// The new file's content at the start of its trace.
    start: Vec<u8>,
    /// From which position in the trace on which entry must be there, in ascending order.
    promises: Vec<(usize, u64)>,
    /// The expected state after some of the entries.
    states: Vec<(u64, StoreDump)>,
}

impl FileSwap {
    /// Starts to record the writes to the current file and to the next one.
    pub fn begin(location: &MemLocation, before: StoreDump) -> Self {
        let incoming = MemDisk::default();
        let start = incoming.start_trace();
        location.set_next_disk(incoming.clone());
        location.disk().start_trace();
        Self {
            location: location.clone(),
            incoming,
            old: location.disk().image(),
            before,
            start,
            promises: Vec::new(),
            states: Vec::new(),
        }
    }

    /// Call this after the replacement. Applies more entries, so that power loss is also checked after the rename.
    pub fn go_on(&mut self, store: &Store, applier: &mut Applier, workload: &mut Workload) {
        let renamed_at = self.location.renamed_at().unwrap();
        let pages = |op: &Op| match op {
            Op::Write(_, data) => data.len().div_ceil(4096),
            _ => 0,
        };
        let pages: usize = self.incoming.trace()[..renamed_at].iter().map(pages).sum();
        assert!(pages > 20, "only {pages} pages can be lost");
        self.promises.push((renamed_at, workload.index));
        self.states.push((workload.index, dump(store)));
        for _ in 0..3 {
            workload.steps(4, store, applier);
            store.flush().unwrap();
            self.states.push((workload.index, dump(store)));
            self.promises.push((self.incoming.trace_len(), workload.index));
        }
        assert!(self.incoming.trace_len() > renamed_at);
    }

    /// Until the rename, every start must find the old file, whole. After it, every start must find the new file with
    /// all durable entries.
    pub fn survives_power_loss(&self) {
        let trace = self.incoming.trace();
        let renamed_at = self.promises[0].0;
        let mut replay = Replay::new(self.start.clone());
        for cut in 0..=trace.len() {
            for survives in ALL_CASES {
                let what = format!("cut at {cut} of {}, {survives:?}", trace.len());
                let image = replay.power_loss(survives, &mut Rng(cut as u64));
                if cut <= renamed_at {
                    // The file was not renamed yet, or the rename was not durable.
                    let location = MemLocation::with(MemDisk::with_image(self.old.clone()));
                    location.set_next_disk(MemDisk::with_image(image.clone()));
                    location.incoming().unwrap();
                    let (store, _) = open_in(&location);
                    assert_eq!(dump(&store), self.before, "{what}");
                    assert!(!location.has_incoming(), "{what}");
                }
                if cut >= renamed_at {
                    self.check_new(image, cut, &what);
                }
                if !replay.has_unsynced() {
                    break;
                }
            }
            if let Some(op) = trace.get(cut) {
                replay.step(op);
            }
        }
    }

    fn check_new(&self, image: Vec<u8>, cut: usize, what: &str) {
        let (store, _) = open_in(&MemLocation::with(MemDisk::with_image(image)));
        let index = store.applied_index();
        let promised = self.promises.iter().rev().find(|(from, _)| *from <= cut).unwrap().1;
        assert!(index >= promised, "{what}: entry {index}, promised {promised}");
        let now = dump(&store);
        // A commit may end at any entry, because the backend can commit before a flush is complete.
        if let Some((_, state)) = self.states.iter().find(|(of, _)| *of == index) {
            assert_eq!(&now, state, "{what}");
        }
    }
}
