//! One piece of the response to a range request, and how its values are read and encoded.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::range_result::Hold;
use crate::backend::RowId;
use crate::error::Error;
use crate::mvcc::pair;
use crate::mvcc::range_scan::{Item, Items, RangeOptions};
use crate::state::Shared;

/// The pairs of one piece: a part of those in memory, or pairs just read from the index.
pub struct Piece {
    pub(super) read: Option<Items>,
    pub(super) part: Range<usize>,
    pub(super) bytes: usize,
    /// The cached values. As long as `part`, or empty if the response shows no values.
    pub(super) known: Vec<Option<Bytes>>,
    /// Rows to read from the backend, ordered by id, each with its position in `part`.
    pub(super) missing: Vec<(RowId, usize)>,
    /// Whether values from the file may take the place of cached ones.
    pub(super) may_evict: bool,
}

impl Piece {
    /// Encoded size of the piece.
    pub fn encoded_len(&self) -> usize {
        self.bytes
    }

    /// How many values have to be read from the backend to encode this piece.
    pub fn reads(&self) -> usize {
        self.missing.len()
    }
}

/// A piece that outlives its result: see [`crate::RangeResult::detach`].
pub struct DetachedPiece {
    pub(super) piece: Piece,
    pub(super) items: Items,
    pub(super) shared: Arc<Shared>,
    pub(super) shape: RangeOptions,
    pub(super) hold: Hold,
}

impl DetachedPiece {
    pub fn piece(&self) -> &Piece {
        &self.piece
    }

    /// Like [`crate::RangeResult::encode`].
    pub fn encode(&self) -> Result<Bytes, Error> {
        let reader = PieceReader {
            piece: &self.piece,
            items: &self.items,
            shared: &self.shared,
            shape: &self.shape,
            hold: &self.hold,
        };
        reader.encode()
    }
}

/// A piece, and what it needs of its result.
pub(super) struct PieceReader<'a> {
    pub piece: &'a Piece,
    pub items: &'a Items,
    pub shared: &'a Shared,
    pub shape: &'a RangeOptions,
    pub hold: &'a Hold,
}

impl PieceReader<'_> {
    fn list(&self) -> &[Item] {
        &self.items.list[self.piece.part.clone()]
    }

    pub fn encode(&self) -> Result<Bytes, Error> {
        let mut out = Vec::with_capacity(self.piece.bytes);
        let tag = self.shape.tag;
        let mut blanks = Vec::with_capacity(self.piece.missing.len());
        for (at, item) in self.list().iter().enumerate() {
            let key = self.items.key(item);
            let version = self.shape.shown(item.version);
            match self.piece.known.get(at) {
                None => pair::put_kvs(&mut out, tag, key, &version, b""),
                Some(Some(value)) => pair::put_kvs(&mut out, tag, key, &version, value),
                Some(None) => blanks.push((at, pair::put_kvs_blank(&mut out, tag, key, &version))),
            }
        }
        self.read(|at, value| {
            // `blanks` is sorted by position.
            if let Ok(found) = blanks.binary_search_by_key(&at, |(at, _)| *at) {
                out[blanks[found].1.clone()].copy_from_slice(value);
            }
        })?;
        Ok(out.into())
    }

    /// Passes each value that was not cached to `take`, with the position of its pair in the piece. The value is only
    /// borrowed, so `take` makes the only copy.
    pub fn read(&self, mut take: impl FnMut(usize, &[u8])) -> Result<(), Error> {
        let piece = self.piece;
        if piece.missing.is_empty() {
            return Ok(());
        }
        let list = self.list();
        let ids: Vec<RowId> = piece.missing.iter().map(|(id, _)| *id).collect();
        let fresh;
        let view = match self.hold {
            Hold::View(view) => view,
            Hold::Pin { .. } | Hold::Nothing => {
                fresh = self.shared.backend.view()?;
                &fresh
            }
        };
        let mut odd: Option<RowId> = None;
        view.values(&ids, |nth, value| {
            let (id, at) = piece.missing[nth];
            if value.len() != list[at].version.value_len as usize {
                odd = Some(id);
                return;
            }
            if self.shared.values.missed(id, value.len()) || piece.may_evict {
                self.shared.values.insert(id, Bytes::copy_from_slice(value), 0);
            }
            take(at, value);
        })?;
        match odd {
            Some(id) => Err(Error::Corrupt {
                what: "value",
                name: format!("revision {}.{}", id.main, id.sub),
            }),
            None => Ok(()),
        }
    }
}
