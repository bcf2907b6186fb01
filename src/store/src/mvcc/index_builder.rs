//! Rebuilds the index from stored rows. They are ordered by revision, not by key.
//!
//! Inserting them one by one would touch another leaf for each row, and in a large store most leaves are not in the
//! CPU's cache. So rows are collected in batches, and each batch is sorted by key into a run. The runs are merged into
//! the index as late as memory allows. If that happens only once, each key is appended to the last leaf.

use super::index::Index;
use super::sorted_run::{self, Run};
use super::version::Version;
use crate::backend::MetaRow;
use crate::yielding::Yielding;

/// Most rows per batch; about 15 MiB with their keys.
const ROWS_MAX: usize = 128 << 10;
/// Most rows per batch at a start. So few are sorted within the CPU's cache.
const START_ROWS_MAX: usize = 16 << 10;
/// A batch also ends when its keys take this much for each row that it may have.
const KEY_BYTES: usize = 64;

#[derive(Debug)]
pub struct IndexBuilder {
    index: Index,
    batch: Batch,
    runs: Vec<Run>,
    runs_bytes: usize,
    /// The runs may take half of what the index leaves of this.
    room: usize,
}

/// Rows in ascending order of their ids.
#[derive(Debug)]
pub struct Batch {
    /// The keys, end to end.
    keys: Vec<u8>,
    rows: Vec<Row>,
    rows_max: usize,
}

#[derive(Debug)]
struct Row {
    /// The offset of the key in `keys`.
    begin: u32,
    len: u32,
    version: Version,
}

impl Batch {
    /// Adds a row. Returns the rows so far if they fill a batch.
    pub fn add(&mut self, row: &MetaRow<'_>) -> Option<Batch> {
        self.rows.push(Row {
            // The casts can't overflow, because a batch ends long before 4 GiB and a key arrived in a request.
            begin: self.keys.len() as u32,
            len: row.key.len() as u32,
            version: Version::of(row),
        });
        self.keys.extend_from_slice(row.key);
        let is_full = self.rows.len() >= self.rows_max || self.keys.len() >= self.rows_max * KEY_BYTES;
        is_full.then(|| self.take())
    }

    fn new(rows_max: usize) -> Self {
        Self {
            keys: Vec::new(),
            rows: Vec::new(),
            rows_max,
        }
    }

    fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new(self.rows_max))
    }

    fn sort(mut self) -> Run {
        let key = |row: &Row| &self.keys[row.begin as usize..][..row.len as usize];
        // Ties are ordered by row, because the versions of a key must ascend.
        self.rows
            .sort_unstable_by(|a, b| key(a).cmp(key(b)).then_with(|| a.version.row().cmp(&b.version.row())));
        Run::of(self.rows.iter().map(|row| (key(row), row.version)))
    }
}

impl IndexBuilder {
    /// For a start, with a state that may take `state_bytes_max`. A batch takes at most a thirty-second of that.
    pub fn new(state_bytes_max: usize) -> Self {
        Self::with(batch_rows(state_bytes_max / 32).min(START_ROWS_MAX), state_bytes_max)
    }

    /// For a caller that watches [`Self::heap_bytes`]: each batch goes into the index at once.
    pub fn incremental(state_bytes_max: usize) -> Self {
        Self::with(batch_rows(state_bytes_max / 16), 0)
    }

    fn with(batch_rows: usize, room: usize) -> Self {
        Self {
            index: Index::default(),
            batch: Batch::new(batch_rows),
            runs: Vec::new(),
            runs_bytes: 0,
            room,
        }
    }

    /// The memory of the index so far.
    pub fn heap_bytes(&self) -> usize {
        self.index.heap_bytes()
    }

    /// Rows must come in ascending order of their ids.
    pub fn add(&mut self, row: &MetaRow<'_>) {
        if let Some(full) = self.batch.add(row) {
            self.add_batch(full);
        }
    }

    /// An empty batch, for a caller that reads the rows on another thread and does not use [`Self::add`].
    pub fn new_batch(&self) -> Batch {
        Batch::new(self.batch.rows_max)
    }

    /// Batches must come in ascending order of their rows.
    pub fn add_batch(&mut self, batch: Batch) {
        let run = batch.sort();
        self.runs_bytes += run.heap_bytes();
        self.runs.push(run);
        if self.runs_bytes >= self.room.saturating_sub(self.index.heap_bytes()) / 2 {
            self.merge();
        }
    }

    pub fn finish(mut self) -> Index {
        self.runs.push(self.batch.take().sort());
        self.merge();
        self.index
    }

    fn merge(&mut self) {
        self.runs_bytes = 0;
        let mut yielding = Yielding::default();
        sorted_run::merge(std::mem::take(&mut self.runs), |key, version| {
            self.index.restore(key, version);
            yielding.pass(key.len());
        });
    }
}

fn batch_rows(bytes: usize) -> usize {
    (bytes / (size_of::<Row>() + KEY_BYTES)).clamp(1, ROWS_MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::backend::RowId;

    fn key() -> impl Strategy<Value = String> {
        prop_oneof![4 => "[a-c]{1,3}", 1 => Just(String::new()), 1 => "[ab]{1,2}".prop_map(|key| key.repeat(20_000))]
    }

    proptest! {
        #[test]
        fn batches_make_the_same_index(
            keys in proptest::collection::vec((key(), any::<bool>()), 0..200),
            batch in 1..50_usize,
            runs_bytes in prop_oneof![Just(0), Just(200_000), Just(usize::MAX)],
        ) {
            let mut one_by_one = Index::default();
            let mut batches = IndexBuilder::with(batch, runs_bytes);
            for (at, (key, tombstone)) in keys.iter().enumerate() {
                let row = MetaRow {
                    id: RowId { main: at as i64 + 2, sub: 0 },
                    key: key.as_bytes(),
                    create: at as i64 + 2,
                    version: 1,
                    lease: -(at as i64),
                    value_len: at as u64,
                    tombstone: *tombstone,
                };
                one_by_one.restore(row.key, Version::of(&row));
                batches.add(&row);
            }
            let batches = batches.finish();
            prop_assert_eq!(batches.dump(), one_by_one.dump());
            prop_assert_eq!(batches.keys(), one_by_one.keys());
            prop_assert_eq!(batches.live_keys(), one_by_one.live_keys());
        }
    }
}
