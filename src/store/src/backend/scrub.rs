//! Looks for corruption in the data that no client reads. A scrub works in slices, and pins nothing between them.
//!
//! For example, a slice reads the table `pieces` from its root, and has used up its MiB after the leaf that ends with row 4,100.
//! It remembers the table's name and that key, but no page, because commits move the pages. The next slice starts at the root of
//! the newest commit, and skips each subtree whose keys end at or before 4,100. A page that a commit writes behind that
//! position waits for the next pass.

use std::io;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use redb::ReadableTable;

use super::change::RowId;
use super::damage::Damage;
use super::disk::trees::{Trees, Walk};
use super::disk::{Reader, check_superblock};
use super::error::Error;
use super::format;
use super::snapshot_export::Image;
use crate::file_reads;

const SLICE_BYTES: usize = 1 << 20;

/// Checks each page in use against its checksum, as the disk has it. Free pages don't count. Corruption that it finds
/// ends nothing.
#[derive(Debug, Default)]
pub struct PageScrub {
    /// The tables with lower names are done.
    table: Vec<u8>,
    after: Option<Vec<u8>>,
    skips_cache: bool,
    pub found: Option<Damage>,
}

/// Checks each value against its own CRC. A commit that rewrites a corrupt leaf gives it a valid checksum, so only this
/// finds such a value, and tells its key.
#[derive(Debug, Default)]
pub struct ValueScrub {
    after: Option<RowId>,
    last: Option<RowId>,
    /// The first ones.
    pub lost: Vec<LostValue>,
    pub lost_count: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostValue {
    pub id: RowId,
    pub key: Bytes,
}

impl PageScrub {
    /// With `skips_cache`, the pass reads from the device, and not from the page cache.
    pub fn new(skips_cache: bool) -> Self {
        Self {
            skips_cache,
            ..Self::default()
        }
    }

    /// Breaks after the last slice.
    pub(crate) fn step(&mut self, image: &Image) -> Result<ControlFlow<()>, Error> {
        file_reads::assert_allowed();
        let disk = image.tables.disk.upgrade().ok_or(Error::Closed)?;
        let disk = Reader {
            disk: &*disk,
            skips_cache: self.skips_cache,
        };
        // Apart from earlier findings, because those may concern a file that was replaced since.
        let mut found = None;
        let flow = match check_superblock(disk).and_then(|()| self.check_slice(disk, &mut found).map_err(failed)) {
            // Also for an unreadable sector. redb has not seen this error, and nobody may need these bytes before the repair.
            Err(error) => {
                error.damage(false).add_to(&mut found);
                ControlFlow::Break(())
            }
            Ok(flow) => flow,
        };
        if let Some(found) = found {
            image.tables.damage.note(found.clone());
            found.add_to(&mut self.found);
        }
        Ok(flow)
    }

    fn check_slice(&mut self, disk: Reader<'_>, found: &mut Option<Damage>) -> io::Result<ControlFlow<()>> {
        let trees = Trees::read(disk)?;
        let mut walk = Walk {
            bytes_left: SLICE_BYTES,
            ..Walk::default()
        };
        for table in trees.tables()? {
            if table.name < self.table {
                continue;
            }
            walk.after = self.after.take().filter(|_| table.name == self.table);
            let flow = trees.check(&table, &mut walk)?;
            for (node, error) in walk.corrupt.drain(..) {
                failed(error).damage(trees.is_usable_leaf(node)).add_to(found);
            }
            if flow.is_break() {
                self.table = table.name;
                self.after = walk.after;
                return Ok(ControlFlow::Continue(()));
            }
        }
        // Again, because a later commit may have reused the pages of redb's tables during the slice.
        let trees = Trees::read(disk)?;
        match check_redb_tables(&trees) {
            Err(error) if failed_by_corruption(&error) && !trees.is_current()? => {}
            checked => checked?,
        }
        Ok(ControlFlow::Break(()))
    }
}

/// They are small, and their keys don't sort by their bytes, so they take one slice.
fn check_redb_tables(trees: &Trees<'_>) -> io::Result<()> {
    let mut walk = Walk {
        bytes_left: 16 * SLICE_BYTES,
        ..Walk::default()
    };
    for table in trees.redb_tables()? {
        let _ = trees.check(&table, &mut walk)?;
    }
    walk.corrupt.pop().map_or(Ok(()), |(_, error)| Err(error))
}

fn failed(error: io::Error) -> Error {
    Error::database("scrub the file")(error.into())
}

fn failed_by_corruption(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
}

impl ValueScrub {
    const LISTED_MAX: usize = 100;

    /// Leaves out the values of later revisions.
    pub fn up_to(revision: i64) -> Self {
        Self {
            last: Some(RowId::last_of(revision)),
            ..Self::default()
        }
    }

    /// Breaks after the last slice.
    pub(crate) fn step(&mut self, image: &Image) -> Result<ControlFlow<()>, Error> {
        let from = self.after.map_or(Bound::Unbounded, Bound::Excluded);
        let to = self.last.map_or(Bound::Unbounded, Bound::Included);
        let mut values = image.tables.values.reader(|error| image.shared.read_failed(error));
        let mut bytes = 0;
        for row in image.file(image.tables.meta.range((from, to)))? {
            let (id, stored) = image.file(row)?;
            let id = id.value();
            let meta = format::decode_meta(id, stored.value())?;
            if !meta.tombstone {
                match values.read(id, |sealed| format::decode_value(id, sealed).map(drop)) {
                    Err(error) if error.is_corruption() => self.lose(id, meta.key),
                    read => read?,
                }
            }
            self.after = Some(id);
            bytes += stored.value().len() + meta.value_len as usize;
            if bytes >= SLICE_BYTES {
                return Ok(ControlFlow::Continue(()));
            }
        }
        Ok(ControlFlow::Break(()))
    }

    fn lose(&mut self, id: RowId, key: &[u8]) {
        self.lost_count += 1;
        if self.lost.len() < Self::LISTED_MAX {
            let key = Bytes::copy_from_slice(key);
            self.lost.push(LostValue { id, key });
        }
    }
}
