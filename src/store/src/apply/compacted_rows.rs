//! Rows that compaction has removed from the index, but not yet from the file.
//!
//! The index yields them in key order, the file stores them by revision. Removed in key order, each row makes a commit
//! rewrite the pages around it. In file order, neighbours are removed together and most pages are freed without a
//! write. So all rows of a walk are sorted first: in *runs*, which take a few bytes a row and are merged at the end.
//!
//! They are lost in a crash. The next start finds the rows in the file again, and compaction starts over.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use bytes::{Buf, Bytes};

use crate::backend::{RowId, put_varint, take_varint};

/// Rows of a run. Apply waits while one is sorted, which takes a fraction of a millisecond.
const RUN_ROWS: usize = 1 << 13;

#[derive(Debug, Default)]
pub(super) struct Removal {
    unsorted: Vec<RowId>,
    runs: BinaryHeap<Reverse<Run>>,
}

/// Ascending rows. Runs are ordered by their first row.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Run {
    first: RowId,
    /// For each further row: its revision minus that of the row before, and its sub-revision.
    rest: Bytes,
}

impl Removal {
    pub fn add(&mut self, rows: &[RowId]) {
        self.unsorted.extend_from_slice(rows);
        if self.unsorted.len() >= RUN_ROWS {
            self.end_run();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.unsorted.is_empty() && self.runs.is_empty()
    }

    /// Takes up to `rows_max` of the oldest rows, ascending.
    pub fn take(&mut self, rows_max: usize) -> Vec<RowId> {
        self.end_run();
        std::iter::from_fn(|| self.pop_oldest()).take(rows_max).collect()
    }

    fn end_run(&mut self) {
        self.unsorted.sort_unstable();
        self.runs.extend(Run::of(&self.unsorted).map(Reverse));
        self.unsorted.clear();
    }

    fn pop_oldest(&mut self) -> Option<RowId> {
        let mut run = self.runs.peek_mut()?;
        let oldest = run.0.first;
        if run.0.advance().is_none() {
            PeekMut::pop(run);
        }
        Some(oldest)
    }
}

impl Run {
    fn of(sorted: &[RowId]) -> Option<Self> {
        let first = *sorted.first()?;
        let mut rest = Vec::new();
        for pair in sorted.windows(2) {
            put_varint(&mut rest, pair[1].main.abs_diff(pair[0].main));
            put_varint(&mut rest, pair[1].sub.into());
        }
        let rest = rest.into_boxed_slice().into();
        Some(Self { first, rest })
    }

    /// Drops the first row. `None` if that was the last.
    fn advance(&mut self) -> Option<()> {
        let mut rest = &self.rest[..];
        self.first = RowId {
            main: self.first.main + take_varint(&mut rest)? as i64,
            sub: take_varint(&mut rest)? as u32,
        };
        let taken = self.rest.len() - rest.len();
        self.rest.advance(taken);
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Rng;

    #[test]
    fn rows_come_out_in_the_order_of_the_file() {
        let mut rng = Rng(1);
        let mut row = |_| RowId {
            main: (rng.next() >> (1 + rng.below(63))) as i64,
            sub: (rng.next() >> (32 + rng.below(32))) as u32,
        };
        let mut rows: Vec<RowId> = (0..3 * RUN_ROWS + 5).map(&mut row).collect();
        let mut removal = Removal::default();
        rows.chunks(1000).for_each(|slice| removal.add(slice));
        rows.sort_unstable();
        for slice in rows.chunks(256) {
            assert!(!removal.is_empty());
            assert_eq!(removal.take(256), slice);
        }
        assert!(removal.is_empty() && removal.take(1).is_empty());
    }

    /// A walk collects all its rows, so they must take far less memory than the versions that it frees.
    #[test]
    fn a_row_takes_a_few_bytes() {
        const ROWS: usize = 4 * RUN_ROWS;
        let mut rng = Rng(2);
        let mut removal = Removal::default();
        for _ in 0..ROWS {
            let main = rng.below(10_000_000) as i64;
            let sub = rng.below(1000) as u32;
            removal.add(&[RowId { main, sub }]);
        }
        let bytes: usize = removal.runs.iter().map(|run| run.0.rest.len()).sum();
        assert!(removal.unsorted.is_empty() && bytes <= 4 * ROWS, "{bytes} bytes");
    }
}
