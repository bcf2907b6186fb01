//! Appends sealed values to the file, and removes them.

use std::ops::Bound;

use redb::{Table, WriteTransaction};

use super::packing::{self, Packer};
use super::pieces::{Cutter, PIECES, PieceId};
use super::{Form, Placement};
use crate::backend::change::RowId;
use crate::backend::error::{Context, Error};
use crate::backend::format;
use crate::backend::size::Size;

/// Takes the value of a row.
type Append<'a> = &'a mut dyn FnMut(RowId, Form, &[u8]) -> Result<(), Error>;

/// The tables of values in one write transaction.
pub(in crate::backend) struct ValueWriter<'t> {
    placement: Placement,
    whole: Table<'t, RowId, &'static [u8]>,
    pieces: Table<'t, PieceId, &'static [u8]>,
}

impl<'t> ValueWriter<'t> {
    pub fn open(write: &'t WriteTransaction, placement: Placement) -> Result<Self, Error> {
        Ok(Self {
            placement,
            whole: write.open_table(format::VALUES).during("open table values")?,
            pieces: write.open_table(PIECES).during("open table pieces")?,
        })
    }

    /// Appends the values that `feed` passes on. They must ascend and be newer than all in the file. A cursor takes a
    /// quarter to a half less CPU per row than `insert`.
    pub fn append(
        &mut self,
        cutter: &mut Cutter,
        size: &mut Size,
        feed: impl FnOnce(Append<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let doing = "write table pieces";
        let mut end = self.pieces.upper_bound_mut(Bound::<PieceId>::Unbounded).during(doing)?;
        let mut packer = Packer::default();
        feed(&mut |row, form, value| {
            assert!(self.placement.is_in_pieces(row), "no reader would find {row:?}");
            let (sealed_len, packed) = match form {
                Form::Sealed => (value.len(), packer.pack(value)),
                Form::Packed => (packing::sealed_len(value).ok_or_else(|| malformed(row))?, value),
            };
            size.add_pieces(sealed_len, packed.len());
            cutter.insert(&mut end, PieceId::last(row), packed).during(doing)
        })?;
        end.close().during(doing)
    }

    /// Does not count the change of its size.
    #[cfg(any(test, feature = "testing"))]
    pub fn replace(&mut self, id: RowId, sealed: &[u8]) -> Result<(), Error> {
        self.remove(&[id], &[], &mut Size::default())?;
        let replaced = if self.placement.is_in_pieces(id) {
            self.pieces.insert(PieceId::last(id), Packer::default().pack(sealed))
        } else {
            self.whole.insert(id, sealed)
        };
        replaced.map(drop).during("write a value")
    }

    /// Removes the values of one ascending run of rows, in one walk. Rows without a value are skipped. `sealed_lens` has
    /// their lengths in the same order, because a corrupt value does not know its own.
    pub fn remove(&mut self, run: &[RowId], sealed_lens: &[(RowId, usize)], size: &mut Size) -> Result<(), Error> {
        let (whole, in_pieces) = run.split_at(run.partition_point(|id| !self.placement.is_in_pieces(*id)));
        remove_run(&mut self.whole, whole, size, |_, _, _| {})?;
        let (Some(first), Some(last)) = (in_pieces.first(), in_pieces.last()) else {
            return Ok(());
        };
        let mut left = in_pieces;
        let mut counted = None;
        let stays = |piece: PieceId, bytes: &[u8]| {
            let goes = is_next(&mut left, piece.row);
            if goes && counted.replace(piece.row) != Some(piece.row) {
                let known = sealed_lens.binary_search_by_key(&piece.row, |(id, _)| *id);
                let sealed_len = known.map_or(0, |at| sealed_lens[at].1);
                size.subtract_pieces(sealed_len, bytes.len() + piece.bytes_after as usize);
            }
            !goes
        };
        let range = PieceId::before(*first)..=PieceId::last(*last);
        self.pieces.retain_in(range, stays).during("remove compacted rows")
    }
}

/// Only a snapshot brings packed values.
fn malformed(id: RowId) -> Error {
    let what = format!("revision {}.{} has a malformed value", id.main, id.sub);
    Error::Image { what }
}

/// Removes the rows of one ascending run from `meta` or `values`, and passes each row on the way to `visit`, with whether
/// it goes.
pub(in crate::backend) fn remove_run(
    table: &mut Table<'_, RowId, &'static [u8]>,
    run: &[RowId],
    size: &mut Size,
    mut visit: impl FnMut(RowId, &[u8], bool),
) -> Result<(), Error> {
    let (Some(first), Some(last)) = (run.first(), run.last()) else {
        return Ok(());
    };
    if run.len() == 1 {
        if let Some(old) = table.remove(first).during("remove compacted rows")? {
            size.subtract_row(old.value().len());
            visit(*first, old.value(), true);
        }
        return Ok(());
    }
    let mut left = run;
    let stays = |id: RowId, stored: &[u8]| {
        let goes = is_next(&mut left, id);
        if goes {
            size.subtract_row(stored.len());
        }
        visit(id, stored, goes);
        !goes
    };
    table.retain_in(*first..=*last, stays).during("remove compacted rows")
}

/// Drops the rows before `id`, and says whether `id` is the next one.
fn is_next(left: &mut &[RowId], id: RowId) -> bool {
    while left.first().is_some_and(|next| *next < id) {
        *left = &left[1..];
    }
    left.first() == Some(&id)
}
