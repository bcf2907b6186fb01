//! Closes the gaps that removed rows leave within pages, in a file that has no room for a copy.
//!
//! redb merges only leaves that are less than a third full. A *repack* rewrites the others in place, one slice of a table in
//! each commit. So it needs room for one slice only, and a [trim](super::disk::WaitingDisk::trim) gives the old pages back:
//!
//! ```text
//!  before  │ A    │      │      │ D    │ E    │      │      │ H    │
//!  after   │ A    │ D    │ E    │ H    │ free page   │ free page   │
//! ```
//!
//! The rows stay the same, so a crash needs no recovery. Like a [scrub](super::scrub), a pass remembers only a table and a key.

use std::io;
use std::ops::Bound;

use redb::{CursorMut, Database, Key, Range, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

use super::database;
use super::disk::WaitingDisk;
use super::disk::trees::{Trees, Walk};
use super::error::{Context, Error};
use super::format;
use super::values::{PIECES, recut};

/// Gaps are worth a rewrite if they take one in this many bytes.
pub(super) const GAPS_PART: u64 = 32;

type Stored = &'static [u8];

/// One pass over all tables.
#[derive(Debug, Default)]
pub(super) struct Repack {
    /// The tables with lower names are done.
    table: Vec<u8>,
    after: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repacked {
    /// A commit has rewritten the slice.
    Slice,
    Nothing,
    /// The pass is over.
    All,
}

/// The keys of a table above `after`, up to and including `last`.
struct Slice {
    table: Vec<u8>,
    after: Option<Vec<u8>>,
    last: Option<Vec<u8>>,
    is_worth_a_rewrite: bool,
}

impl Repack {
    /// Looks at about `bytes` of the file, and writes at most twice as much. No other commit may run meanwhile.
    pub fn step(&mut self, db: &Database, disk: &WaitingDisk, bytes: usize) -> Result<Repacked, Error> {
        // Nothing depends on a repack. If the disk is faulty, the next commit or the scrub reports that.
        let Ok(Some(slice)) = self.next_slice(disk, bytes) else {
            return Ok(Repacked::All);
        };
        if !slice.is_worth_a_rewrite {
            return Ok(Repacked::Nothing);
        }
        let write = database::begin(db)?;
        let rewritten = match &slice.table[..] {
            b"meta" => slice.rewrite(db, &write, format::META, copy),
            b"pieces" => slice.rewrite(db, &write, PIECES, recut),
            b"system" => slice.rewrite(db, &write, format::SYSTEM, copy),
            b"values" => slice.rewrite(db, &write, format::VALUES, copy),
            _ => return Ok(Repacked::Nothing),
        };
        // A piece's key can be corrupt although its leaf has a valid checksum. Only that value is lost.
        if matches!(rewritten, Err(redb::Error::UnorderedKey)) {
            return Ok(Repacked::Nothing);
        }
        rewritten.during("repack rows")?;
        write.commit().during("repack rows")?;
        Ok(Repacked::Slice)
    }

    /// Reads past redb, which does not tell how full its leaves are.
    fn next_slice(&mut self, disk: &WaitingDisk, bytes: usize) -> io::Result<Option<Slice>> {
        let trees = Trees::read(disk.reader())?;
        let Some(table) = trees.tables()?.into_iter().find(|table| table.name >= self.table) else {
            return Ok(None);
        };
        let after = self.after.take().filter(|_| table.name == self.table);
        let mut walk = Walk {
            after: after.clone(),
            bytes_left: bytes,
            ..Walk::default()
        };
        let goes_on = trees.check(&table, &mut walk)?.is_break();
        self.after = walk.after.filter(|_| goes_on);
        self.table.clone_from(&table.name);
        if !goes_on {
            // The lowest name that follows.
            self.table.push(0);
        }
        let gain = walk.gap_bytes.saturating_sub(walk.padding_bytes);
        let has_gaps = gain as u64 > walk.leaf_bytes as u64 / GAPS_PART;
        Ok(Some(Slice {
            table: table.name,
            after,
            last: self.after.clone(),
            is_worth_a_rewrite: has_gaps && walk.leaf_bytes <= 2 * bytes && walk.corrupt.is_empty(),
        }))
    }
}

impl Slice {
    /// Removes the rows, and lets `refill` insert them again from the last commit. A cursor fills each leaf in turn.
    fn rewrite<K: Key + 'static>(
        &self,
        db: &Database,
        write: &WriteTransaction,
        table: TableDefinition<K, Stored>,
        refill: impl FnOnce(Range<'_, K, Stored>, &mut CursorMut<'_, K, Stored>) -> Result<(), redb::Error>,
    ) -> Result<(), redb::Error> {
        let from = || {
            let after = self.after.as_deref().map(K::from_bytes);
            after.map_or(Bound::Unbounded, Bound::Excluded)
        };
        let to = || {
            let last = self.last.as_deref().map(K::from_bytes);
            last.map_or(Bound::Unbounded, Bound::Included)
        };
        let old = db.begin_read()?.open_table(table)?;
        let mut new = write.open_table(table)?;
        new.retain_in((from(), to()), |_, _| false)?;
        let mut cursor = new.lower_bound_mut(from())?;
        refill(old.range((from(), to()))?, &mut cursor)?;
        Ok(cursor.close()?)
    }
}

fn copy<K: Key + 'static>(rows: Range<'_, K, Stored>, to: &mut CursorMut<'_, K, Stored>) -> Result<(), redb::Error> {
    for row in rows {
        let (key, stored) = row?;
        to.insert_before(key.value(), stored.value())?;
    }
    Ok(())
}
