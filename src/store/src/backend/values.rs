//! The values of rows, as the file stores them.
//!
//! Outside of this module a value is *sealed*: its CRC and its plain bytes, as [`format::encode_value`] makes them.
//! Format 1 stores that as one row of the table `values`. Format 2 stores it in `pieces`:
//!
//! ```text
//!  sealed value ── packing ──► its length, then its bytes or their LZ4 block ── cutting ──► pieces that fill pages
//! ```
//!
//! A file that was raised to format 2 keeps its older values where they are. Rows are appended, so one row ID divides
//! the two tables.
//!
//! [`format::encode_value`]: super::format::encode_value

mod packing;
mod pieces;
mod reader;
mod writer;

use super::change::RowId;

pub(super) use self::packing::{Packer, sealed_len};
pub(super) use self::pieces::{Cutter, PIECES, recut};
pub(super) use self::reader::ValueTables;
pub(super) use self::writer::{ValueWriter, remove_run};

/// How a value is given to the file, or arrives in a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Sealed,
    /// It needs no second compression.
    Packed,
}

/// A value as it was read.
#[derive(Clone, Copy)]
pub(super) struct StoredValue<'a> {
    pub sealed: &'a [u8],
    /// `None` if the file has it whole.
    pub packed: Option<&'a [u8]>,
}

/// Which table has the value of which row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Placement {
    /// The values up to this row were written in format 1.
    pub last_whole: Option<RowId>,
}

impl Placement {
    /// It stays true for a while after compaction has removed the last one.
    pub fn has_whole_values(self) -> bool {
        self.last_whole.is_some()
    }

    fn is_in_pieces(self, id: RowId) -> bool {
        self.last_whole.is_none_or(|last_whole| id > last_whole)
    }
}

/// About how many rows lie from `a` to `b`. Their positions within their transactions hint at the size of those between.
pub(super) fn distance(a: RowId, b: RowId) -> i64 {
    match b.main - a.main {
        0 => i64::from(b.sub - a.sub),
        revisions => revisions.saturating_mul(i64::from(a.sub.max(b.sub)) + 1),
    }
}
