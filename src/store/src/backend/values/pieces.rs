//! Cuts packed values into pieces that fill redb's leaves.
//!
//! A leaf is one page with as many rows as fit, or 2, 4, 8 … pages with a single row. So whole values waste up to half
//! of their pages. A value is cut where its leaf ends instead:
//!
//! ```text
//!  leaves  │ page      │ page      │ two pages             │ page      │
//!  values  │ A    │ B  │ B  │ C    │ C                     │ C │ D  │ …
//! ```
//!
//! redb decides which leaf gets a piece. It fills each leaf in turn, but balances the last two of a commit and of each
//! MiB. That can waste a leaf, which matters only if commits are tiny.

use std::cmp::Ordering;

use redb::{CursorError, CursorMut, Range, TableDefinition, TypeName};

use crate::backend::change::RowId;
use crate::backend::size::{LEAF_HEAD, PAGE, PIECE_HEAD};

pub(in crate::backend) const PIECES: TableDefinition<PieceId, &[u8]> = TableDefinition::new("pieces");

/// A value is not cut for less room than this, because a reader would need one more page for a few bytes.
const PIECE_BYTES_MIN: usize = 128;
/// Larger leaves would save next to nothing, and need longer runs of free pages.
const LEAF_PAGES_MAX: usize = 16;
/// The room of an empty leaf of one page.
const LEAF_ROOM: usize = PAGE - LEAF_HEAD;

const ID_LEN: usize = 16;

/// Pieces sort by their row, and then in the order of their bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::backend) struct PieceId {
    pub row: RowId,
    /// Bytes of the packed value that follow in later pieces. So a reader knows the last piece without reading on.
    pub bytes_after: u32,
}

impl PieceId {
    /// Sorts before all pieces of the row.
    pub fn before(row: RowId) -> Self {
        let bytes_after = u32::MAX;
        Self { row, bytes_after }
    }

    pub fn last(row: RowId) -> Self {
        Self { row, bytes_after: 0 }
    }
}

impl redb::Value for PieceId {
    type SelfType<'a> = PieceId;
    type AsBytes<'a> = [u8; ID_LEN];

    fn fixed_width() -> Option<usize> {
        Some(ID_LEN)
    }

    fn from_bytes<'a>(data: &'a [u8]) -> PieceId
    where
        Self: 'a,
    {
        let inverted = u32::from_be_bytes([data[12], data[13], data[14], data[15]]);
        PieceId {
            row: <RowId as redb::Value>::from_bytes(data),
            bytes_after: !inverted,
        }
    }

    fn as_bytes<'a, 'b: 'a>(id: &'a PieceId) -> [u8; ID_LEN]
    where
        Self: 'b,
    {
        let mut out = [0; ID_LEN];
        out[..12].copy_from_slice(&<RowId as redb::Value>::as_bytes(&id.row));
        out[12..].copy_from_slice(&(!id.bytes_after).to_be_bytes());
        out
    }

    fn type_name() -> TypeName {
        TypeName::new("quorate::PieceId")
    }
}

impl redb::Key for PieceId {
    fn compare(a: &[u8], b: &[u8]) -> Ordering {
        a.cmp(b)
    }
}

type PieceCursor<'t> = CursorMut<'t, PieceId, &'static [u8]>;

/// Joins the pieces of each value, and cuts them anew. The range may begin and end within a value.
pub(in crate::backend) fn recut(
    pieces: Range<'_, PieceId, &'static [u8]>,
    to: &mut PieceCursor<'_>,
) -> Result<(), redb::Error> {
    let mut cutter = Cutter::default();
    let mut joined = Vec::new();
    let mut last: Option<PieceId> = None;
    for piece in pieces {
        let (id, bytes) = piece?;
        let (id, bytes) = (id.value(), bytes.value());
        let goes_on =
            |last: &PieceId| last.row == id.row && last.bytes_after as usize == bytes.len() + id.bytes_after as usize;
        if let Some(last) = last.replace(id).filter(|last| !goes_on(last)) {
            cutter.insert(to, last, &joined)?;
            joined.clear();
        }
        joined.extend_from_slice(bytes);
    }
    Ok(last.map_or(Ok(()), |last| cutter.insert(to, last, &joined))?)
}

/// Tracks the room in the leaf that is being filled.
#[derive(Debug, Default)]
pub(in crate::backend) struct Cutter {
    room: usize,
}

impl Cutter {
    /// Inserts the bytes of a packed value, or a part of them. `last` is the key of their last piece.
    pub(super) fn insert(
        &mut self,
        to: &mut PieceCursor<'_>,
        last: PieceId,
        mut left: &[u8],
    ) -> Result<(), CursorError> {
        while !left.is_empty() {
            let piece;
            (piece, left) = left.split_at(self.next_len(left.len()));
            // No request, and so no value, reaches 4 GiB.
            let bytes_after = last.bytes_after + left.len() as u32;
            to.insert_before(PieceId { bytes_after, ..last }, piece)?;
        }
        Ok(())
    }

    /// The length of the next piece of a value of which `left` bytes remain.
    fn next_len(&mut self, left: usize) -> usize {
        if self.room < PIECE_HEAD + left.min(PIECE_BYTES_MIN) {
            let pages = ((LEAF_HEAD + PIECE_HEAD + left) / PAGE).min(LEAF_PAGES_MAX);
            let leaf_pages = 1 << pages.max(1).ilog2();
            self.room = LEAF_ROOM + (leaf_pages - 1) * PAGE;
        }
        let len = left.min(self.room - PIECE_HEAD);
        self.room -= PIECE_HEAD + len;
        len
    }
}

#[cfg(test)]
mod tests {
    use redb::{Key, Value};

    use super::*;

    fn cut(cutter: &mut Cutter, mut left: usize) -> Vec<usize> {
        let mut lens = Vec::new();
        while left > 0 {
            let len = cutter.next_len(left);
            lens.push(len);
            left -= len;
        }
        lens
    }

    #[test]
    fn values_are_cut_where_a_leaf_ends() {
        let mut cutter = Cutter::default();
        assert_eq!(cut(&mut cutter, 2500), [2500]);
        assert_eq!(cut(&mut cutter, 2500), [1552, 948]);
        assert_eq!(cut(&mut cutter, 110_000), [3104, 65_512, 32_744, 8168, 472]);
        assert_eq!(cut(&mut cutter, 3500), [3500]);
        assert_eq!(cut(&mut cutter, 200), [200], "60 bytes are too few for a piece");
    }

    #[test]
    fn pieces_sort_in_the_order_of_their_bytes() {
        let row = |main| RowId { main, sub: 1 };
        let middle = PieceId {
            row: row(5),
            bytes_after: 256,
        };
        let ids = [
            PieceId::last(row(4)),
            PieceId::before(row(5)),
            middle,
            PieceId::last(row(5)),
        ];
        for pair in ids.windows(2) {
            let (a, b) = (PieceId::as_bytes(&pair[0]), PieceId::as_bytes(&pair[1]));
            assert_eq!(PieceId::compare(&a, &b), Ordering::Less);
            assert_eq!(PieceId::from_bytes(&b), pair[1]);
        }
    }
}
