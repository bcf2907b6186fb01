//! Runs the ledger in simulated time against a model of a member with small limits. Clients write, delete and stall at random,
//! and only the ledger's steps free space.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const TICK: Duration = Duration::from_millis(20);
const REQUEST_TIMEOUT_TICKS: u32 = 350;
const SETTLING_TICKS: usize = 200;
const ROW_MEMORY_BYTES: u64 = 50;

/// One revision of a key.
struct Row {
    key: u32,
    /// 0 for a tombstone.
    value_bytes: u64,
    /// A compaction at this revision or later removes the row.
    obsolete_at: Option<i64>,
}

struct Member {
    quota: u64,
    memory: u64,
    rows: Vec<Row>,
    /// The revision at each tick so far.
    revisions: Vec<i64>,
    revision: i64,
    compacted: i64,
    reads: Vec<Read>,
    /// How many compacted rows it removes in a tick.
    removal_rate: usize,
    ended_reads: usize,
}

impl Member {
    /// The ledger for a write of a value with this length.
    fn ledger(&self, write: Option<u64>) -> Ledger {
        let usage = |resource, limit, bytes_of: fn(u64) -> u64| {
            let bytes = |row: &Row| bytes_of(row.value_bytes);
            let old_rows = self.rows.iter().filter(|row| row.obsolete_at.is_some());
            Usage {
                resource,
                limit,
                used: self.rows.iter().map(bytes).sum(),
                history: old_rows.map(bytes).sum(),
                demand: write.map_or(0, bytes_of),
            }
        };
        Ledger {
            usages: vec![
                usage(Resource::Quota, self.quota, |value_bytes| value_bytes + 20),
                usage(Resource::Memory, self.memory, |_| ROW_MEMORY_BYTES),
            ],
            revision: self.revision,
            settled_revision: self.revisions.iter().nth_back(SETTLING_TICKS).copied().unwrap_or(0),
            compacted: self.compacted,
            may_compact: true,
            is_removing: self.rows.iter().any(|row| row.is_obsolete_at(self.compacted)),
            reads: self.reads.clone(),
            ..Ledger::default()
        }
    }

    /// Takes the ledger's step, and lets one tick pass. False if there was no step.
    fn tick(&mut self, write: Option<u64>) -> bool {
        let step = self.ledger(write).next_step();
        match step {
            Some(Step::Compact { revision, .. }) => {
                assert!(self.compacted < revision && revision <= self.revision + 1);
                self.compacted = revision;
                self.revision = self.revision.max(revision);
            }
            Some(Step::EndRead { id, .. }) => {
                self.reads.retain(|read| read.id != id);
                self.ended_reads += 1;
            }
            Some(Step::AwaitRemoval { .. } | Step::AwaitWatchers) | None => {}
        }
        let pinned = self.reads.iter().filter_map(|read| read.revision).min();
        let removable = self.compacted.min(pinned.unwrap_or(i64::MAX));
        let removed = self.rows.extract_if(.., |row| row.is_obsolete_at(removable));
        removed.take(self.removal_rate).for_each(drop);
        self.reads.iter_mut().for_each(|read| read.age += TICK);
        self.revisions.push(self.revision);
        step.is_some()
    }

    /// Waits for room as a request does. False if the write is refused.
    fn put(&mut self, key: u32, value_bytes: u64) -> bool {
        for _ in 0..REQUEST_TIMEOUT_TICKS {
            let usages = self.ledger(Some(value_bytes)).usages;
            if usages.iter().all(|usage| usage.demand < usage.free()) {
                self.apply(key, value_bytes);
                return true;
            }
            if !self.tick(Some(value_bytes)) {
                let is_full = |usage: &Usage| usage.used - usage.history + usage.demand >= usage.limit;
                assert!(usages.iter().any(is_full), "refused although it fits: {usages:?}");
                return false;
            }
        }
        panic!("a write has timed out: {:?}", self.ledger(Some(value_bytes)));
    }

    fn apply(&mut self, key: u32, value_bytes: u64) {
        self.revision += 1;
        for row in self.rows.iter_mut().filter(|row| row.key == key) {
            row.obsolete_at.get_or_insert(self.revision);
        }
        self.rows.push(Row {
            key,
            value_bytes,
            obsolete_at: (value_bytes == 0).then_some(self.revision + 1),
        });
    }

    fn stall_a_read(&mut self) {
        self.reads.push(Read {
            id: self.revisions.len() as u64,
            age: Duration::ZERO,
            stalled_for: Duration::ZERO,
            revision: Some(self.revision),
            file_bytes: None,
        });
    }
}

impl Row {
    fn is_obsolete_at(&self, revision: i64) -> bool {
        self.obsolete_at.is_some_and(|at| at <= revision)
    }
}

#[test]
fn a_write_is_refused_only_if_live_data_leave_no_room_and_freeing_finishes() {
    let (mut refusals, mut ended_reads) = (0, 0);
    for seed in 0..40 {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let mut member = Member {
            quota: rng.random_range(10_000..60_000),
            memory: rng.random_range(3000..10_000),
            rows: Vec::new(),
            revisions: Vec::new(),
            revision: 1,
            compacted: -1,
            reads: Vec::new(),
            removal_rate: rng.random_range(2..50),
            ended_reads: 0,
        };
        let keys = rng.random_range(1..80);
        for _ in 0..1000 {
            let key = rng.random_range(0..keys);
            match rng.random_range(0..100) {
                0 | 1 => member.stall_a_read(),
                // A delete is never refused, so its tombstone may exceed a limit.
                2..10 => member.apply(key, 0),
                _ => refusals += usize::from(!member.put(key, rng.random_range(1..1000))),
            }
            member.tick(None);
        }
        // The ledger spares a read while no write needs its room. It then ends at the deadline for stalled clients.
        member.reads.clear();
        let comes_to_rest = (0..REQUEST_TIMEOUT_TICKS).any(|_| !member.tick(None));
        assert!(comes_to_rest, "{:?}", member.ledger(None));
        ended_reads += member.ended_reads;
    }
    assert!(refusals > 0 && ended_reads > 0, "the limits were not reached");
}
