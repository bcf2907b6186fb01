//! Rows that compaction has removed from the index, but not yet from the file.
//!
//! The index yields them in key order, the file stores them by revision. Removed in key order, each row makes a commit
//! rewrite the pages around it. In file order, neighbours are removed together and most pages are freed without a
//! write.
//!
//! They are lost in a crash. The next start finds the rows in the file again, and compaction starts over.

use std::collections::BTreeSet;

use roaring::RoaringTreemap;

use crate::backend::RowId;

/// Limits `others` to a few MiB. When it is full, rows are handed to the backend before more are collected.
const OTHERS_MAX: usize = 1 << 16;

#[derive(Debug, Default)]
pub(super) struct Removal {
    /// Revisions whose first row is to be removed; most have only this one. Each takes between one bit and two bytes.
    first: RoaringTreemap,
    /// Further rows of a transaction.
    others: BTreeSet<RowId>,
}

impl Removal {
    pub fn add(&mut self, rows: &[RowId]) {
        for row in rows {
            match u64::try_from(row.main) {
                Ok(main) if row.sub == 0 => drop(self.first.insert(main)),
                _ => drop(self.others.insert(*row)),
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.first.is_empty() && self.others.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.others.len() >= OTHERS_MAX
    }

    /// Takes roughly `rows_max` of the oldest rows, ascending.
    pub fn take(&mut self, rows_max: usize) -> Vec<RowId> {
        let first: Vec<u64> = self.first.iter().take(rows_max).collect();
        let (Some(oldest), Some(newest)) = (first.first(), first.last()) else {
            return std::iter::from_fn(|| self.others.pop_first()).take(rows_max).collect();
        };
        self.first.remove_range(*oldest..=*newest);
        let row = |main| RowId { main, sub: 0 };
        let mut rows: Vec<_> = first.iter().map(|main| row(*main as i64)).collect();
        // Further rows of the same revisions are stored beside these.
        let later = self.others.split_off(&row(*newest as i64 + 1));
        let neighbours = std::mem::replace(&mut self.others, later);
        if !neighbours.is_empty() {
            rows.extend(neighbours);
            rows.sort_unstable();
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(main: i64, sub: u32) -> RowId {
        RowId { main, sub }
    }

    #[test]
    fn rows_come_out_in_the_order_of_the_file() {
        let mut removal = Removal::default();
        removal.add(&[
            row(9, 0),
            row(1 << 40, 0),
            row(2, 1),
            row(5, 0),
            row(5, 2),
            row(2, 0),
            row(9, 1),
        ]);
        removal.add(&[row(1 << 40, 7)]);
        assert_eq!(removal.take(2), [row(2, 0), row(2, 1), row(5, 0), row(5, 2)]);
        assert_eq!(removal.take(1), [row(9, 0), row(9, 1)]);
        assert!(!removal.is_empty());
        assert_eq!(removal.take(5), [row(1 << 40, 0), row(1 << 40, 7)]);
        removal.add(&[row(7, 3), row(7, 1)]);
        assert_eq!(removal.take(1), [row(7, 1)]);
        assert_eq!(removal.take(1), [row(7, 3)]);
        assert!(removal.is_empty() && removal.take(1).is_empty());
    }
}
