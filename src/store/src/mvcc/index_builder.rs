//! Rebuilds the index from stored rows. They are ordered by revision, not by key.
//!
//! Inserting them one by one would touch another leaf for each row, and in a large store most leaves are not in the
//! CPU's cache. So rows are collected and sorted by key first: then several of them in turn belong to the same leaf.

use super::index::Index;
use super::version::Version;
use crate::backend::MetaRow;
use crate::yielding::Yielding;

/// Most rows per batch; about 15 MiB with their keys.
const ROWS_MAX: usize = 128 << 10;
/// A batch also ends when its keys take this much for each row that it may have.
const KEY_BYTES: usize = 64;

#[derive(Debug)]
pub struct IndexBuilder {
    index: Index,
    /// The keys of the batch, end to end.
    keys: Vec<u8>,
    rows: Vec<Row>,
    batch_rows: usize,
}

#[derive(Debug)]
struct Row {
    /// The offset of the key in `keys`.
    begin: u32,
    len: u32,
    version: Version,
}

impl IndexBuilder {
    /// For a state that may take `state_bytes_max`. A batch takes about a sixteenth of that.
    pub fn new(state_bytes_max: usize) -> Self {
        Self::in_batches((state_bytes_max / 16 / (size_of::<Row>() + KEY_BYTES)).clamp(1, ROWS_MAX))
    }

    /// The memory of the index so far.
    pub fn heap_bytes(&self) -> usize {
        self.index.heap_bytes()
    }

    fn in_batches(batch_rows: usize) -> Self {
        Self {
            index: Index::default(),
            keys: Vec::new(),
            rows: Vec::new(),
            batch_rows,
        }
    }

    /// Rows must come in ascending order of their ids.
    pub fn add(&mut self, row: &MetaRow<'_>) {
        self.rows.push(Row {
            // The casts can't overflow, because a batch ends long before 4 GiB and a key arrived in a request.
            begin: self.keys.len() as u32,
            len: row.key.len() as u32,
            version: Version::of(row),
        });
        self.keys.extend_from_slice(row.key);
        if self.rows.len() >= self.batch_rows || self.keys.len() >= self.batch_rows.saturating_mul(KEY_BYTES) {
            self.take_in();
        }
    }

    pub fn finish(mut self) -> Index {
        self.take_in();
        self.index
    }

    fn take_in(&mut self) {
        let key = |row: &Row| &self.keys[row.begin as usize..][..row.len as usize];
        // Ties are ordered by row, because the versions of a key must ascend.
        self.rows
            .sort_unstable_by(|a, b| key(a).cmp(key(b)).then(a.version.row().cmp(&b.version.row())));
        let mut yielding = Yielding::default();
        for row in &self.rows {
            self.index.restore(key(row), row.version);
            yielding.pass(row.len as usize);
        }
        self.keys.clear();
        self.rows.clear();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::backend::RowId;

    fn key() -> impl Strategy<Value = String> {
        prop_oneof![4 => "[a-c]{1,3}", 1 => Just(String::new())]
    }

    proptest! {
        #[test]
        fn batches_make_the_same_index(
            keys in proptest::collection::vec((key(), any::<bool>()), 0..200),
            batch in 1..50_usize,
        ) {
            let mut one_by_one = Index::default();
            let mut batches = IndexBuilder::in_batches(batch);
            for (at, (key, tombstone)) in keys.iter().enumerate() {
                let row = MetaRow {
                    id: RowId { main: at as i64 + 2, sub: 0 },
                    key: key.as_bytes(),
                    create: at as i64 + 2,
                    version: 1,
                    lease: 0,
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
