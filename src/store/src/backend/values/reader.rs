//! Reads the sealed values of one commit.

use std::ops::Bound;
use std::sync::Arc;

use redb::{AccessGuard, Cursor, Key, ReadOnlyTable, ReadTransaction, ReadableTable, StorageError, TableError};

use super::pieces::{PIECES, PieceId};
use super::{Placement, StoredValue, distance, packing};
use crate::backend::change::RowId;
use crate::backend::damage::KnownDamage;
use crate::backend::error::{Context, Error};
use crate::backend::format;
use crate::file_reads;

/// For up to this many rows, reading on along the leaf is cheaper than a new search from the root.
const STEPS_MAX: usize = 4;
/// Beside a value of this size, a step over another one would probably read a page only to skip it.
const LONG_VALUE_BYTES: usize = 1 << 10;

const RESERVED_BYTES_MAX: usize = 16 << 20;

type Stored = &'static [u8];

pub(in crate::backend) struct ValueTables {
    placement: Placement,
    whole: ReadOnlyTable<RowId, Stored>,
    /// Missing until a commit of format 2 has made it.
    pieces: Option<ReadOnlyTable<PieceId, Stored>>,
    damage: Arc<KnownDamage>,
}

impl ValueTables {
    pub fn open(read: &ReadTransaction, placement: Placement, damage: Arc<KnownDamage>) -> Result<Self, Error> {
        let pieces = match read.open_table(PIECES) {
            Err(TableError::TableDoesNotExist(_)) => None,
            opened => Some(opened.during("open table pieces")?),
        };
        Ok(Self {
            placement,
            whole: read.open_table(format::VALUES).during("open table values")?,
            pieces,
            damage,
        })
    }

    /// `on_failure` gets the errors of redb itself, after which it serves no reads.
    pub fn reader<F: Fn(&Error)>(&self, on_failure: F) -> ValueReader<'_, F> {
        ValueReader {
            tables: self,
            on_failure,
            whole: None,
            pieces: None,
            last: None,
            joined: Vec::new(),
            unpacked: Vec::new(),
        }
    }
}

/// Reads ascending neighbours with one search of the tree.
pub(in crate::backend) struct ValueReader<'t, F> {
    tables: &'t ValueTables,
    on_failure: F,
    whole: Option<Cursor<'t, RowId, Stored>>,
    pieces: Option<Cursor<'t, PieceId, Stored>>,
    /// The last row that was read, and how many rows further the cursor is still of use.
    last: Option<(RowId, i64)>,
    joined: Vec<u8>,
    unpacked: Vec<u8>,
}

impl<F: Fn(&Error)> ValueReader<'_, F> {
    /// Passes the sealed value to `with`. Its CRC is not checked yet. A missing value is reported as corruption.
    pub fn read<T>(&mut self, id: RowId, with: impl FnOnce(&[u8]) -> Result<T, Error>) -> Result<T, Error> {
        self.read_stored(id, |value| with(value.sealed))
    }

    /// The same, with the packed bytes.
    pub fn read_stored<T>(
        &mut self,
        id: RowId,
        with: impl FnOnce(StoredValue<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let damage = &self.tables.damage;
        self.find_stored(id, with).inspect_err(|error| {
            if error.is_corruption() {
                damage.note(error.damage(true));
            }
        })
    }

    fn find_stored<T>(
        &mut self,
        id: RowId,
        with: impl FnOnce(StoredValue<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        file_reads::assert_allowed();
        let is_near = |(last, reach): (RowId, i64)| last < id && distance(last, id) <= reach;
        if !self.last.take().is_some_and(is_near) {
            self.whole = None;
            self.pieces = None;
        }
        let failed = |error: StorageError| {
            let error = Error::database("read a value")(error.into());
            (self.on_failure)(&error);
            error
        };
        let missing = || Error::missing(id);
        let whole;
        let first;
        let (sealed, packed) = if self.tables.placement.is_in_pieces(id) {
            let table = self.tables.pieces.as_ref().ok_or_else(missing)?;
            let found = find(table, &mut self.pieces, PieceId::before(id), |piece| piece.row);
            let (mut piece, cursor);
            (piece, first, cursor) = found.map_err(failed)?.ok_or_else(missing)?;
            let mut packed = first.value();
            if piece.bytes_after > 0 {
                self.joined.clear();
                // A corrupt key may claim any length.
                self.joined
                    .reserve(packed.len() + (piece.bytes_after as usize).min(RESERVED_BYTES_MAX));
                self.joined.extend_from_slice(packed);
                while piece.bytes_after > 0 {
                    let next = cursor.next().map_err(failed)?;
                    let (next, bytes) = next.filter(|(next, _)| next.value().row == id).ok_or_else(missing)?;
                    piece = next.value();
                    self.joined.extend_from_slice(bytes.value());
                }
                packed = &self.joined;
            }
            let sealed = packing::unpack(packed, &mut self.unpacked);
            (sealed.ok_or_else(|| Error::checksum(id, "pieces"))?, Some(packed))
        } else {
            let found = find(&self.tables.whole, &mut self.whole, id, |row| row);
            (_, whole, _) = found.map_err(failed)?.ok_or_else(missing)?;
            (whole.value(), None)
        };
        let reach = if sealed.len() < LONG_VALUE_BYTES { i64::MAX } else { 1 };
        self.last = Some((id, reach));
        with(StoredValue { sealed, packed })
    }
}

/// An entry, and the cursor behind it.
type Found<'c, 't, K> = (K, AccessGuard<'t, Stored>, &'c mut Cursor<'t, K, Stored>);

/// Finds the first entry of the row to which `from` belongs. An open `cursor` must stand before that row.
fn find<'c, 't, K>(
    table: &'t ReadOnlyTable<K, Stored>,
    cursor: &'c mut Option<Cursor<'t, K, Stored>>,
    from: K,
    row_of: impl Fn(K) -> RowId,
) -> Result<Option<Found<'c, 't, K>>, StorageError>
where
    K: for<'a> Key<SelfType<'a> = K> + Copy + 'static,
{
    let id = row_of(from);
    let mut entry = None;
    if let Some(open) = cursor {
        for _ in 0..STEPS_MAX {
            entry = open.next()?.filter(|(key, _)| row_of(key.value()) >= id);
            if entry.is_some() {
                break;
            }
        }
    }
    if entry.is_none() {
        entry = cursor.insert(table.lower_bound(Bound::Included(from))?).next()?;
    }
    let found = entry.filter(|(key, _)| row_of(key.value()) == id).zip(cursor.as_mut());
    Ok(found.map(|((key, bytes), cursor)| (key.value(), bytes, cursor)))
}
