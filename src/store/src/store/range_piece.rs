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
    /// The other rows, ordered by id, each with its position in `part`.
    pub(super) missing: Vec<(RowId, usize)>,
    /// Whether values from the file may take the place of cached ones.
    pub(super) may_evict: bool,
}

impl Piece {
    /// Encoded size of the piece.
    pub fn encoded_len(&self) -> usize {
        self.bytes
    }

    /// How many values may have to be read from the backend to encode this piece.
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
        self.reader().encode()
    }

    /// The same bytes in parts. The value of a single pair is a part of its own, which saves a copy of it.
    pub fn encode_in_parts(&self) -> Result<Vec<Bytes>, Error> {
        let reader = self.reader();
        let ([item], [_]) = (reader.list(), &self.piece.missing[..]) else {
            return Ok(vec![reader.encode()?]);
        };
        let mut value = Bytes::new();
        reader.read(|_, read| value = read.into_bytes())?;
        let version = self.shape.shown(item.version);
        let (head, tail) = pair::kvs_around_value(self.shape.tag, self.items.key(item), &version);
        Ok(vec![head.into(), value, tail.into()])
    }

    fn reader(&self) -> PieceReader<'_> {
        PieceReader {
            piece: &self.piece,
            items: &self.items,
            shared: &self.shared,
            shape: &self.shape,
            hold: &self.hold,
        }
    }
}

/// A value that a piece did not have. It is copied only where that is needed.
pub(super) enum Value<'a> {
    Shared(Bytes),
    Borrowed(&'a [u8]),
}

impl Value<'_> {
    pub fn into_bytes(self) -> Bytes {
        match self {
            Self::Shared(bytes) => bytes,
            Self::Borrowed(bytes) => Bytes::copy_from_slice(bytes),
        }
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::Shared(bytes) => bytes,
            Self::Borrowed(bytes) => bytes,
        }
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
        self.encode_into(&mut out)?;
        Ok(out.into())
    }

    pub fn encode_into(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        let tag = self.shape.tag;
        let mut blanks = Vec::with_capacity(self.piece.missing.len());
        for (at, item) in self.list().iter().enumerate() {
            let key = self.items.key(item);
            let version = self.shape.shown(item.version);
            match self.piece.known.get(at) {
                None => pair::put_kvs(out, tag, key, &version, b""),
                Some(Some(value)) => pair::put_kvs(out, tag, key, &version, value),
                Some(None) => blanks.push((at, pair::put_kvs_blank(out, tag, key, &version))),
            }
        }
        self.read(|at, value| {
            // `blanks` is sorted by position.
            if let Ok(found) = blanks.binary_search_by_key(&at, |(at, _)| *at) {
                out[blanks[found].1.clone()].copy_from_slice(value.bytes());
            }
        })
    }

    /// Passes each value that the piece lacks to `take`, with the position of its pair in the piece.
    pub fn read(&self, mut take: impl FnMut(usize, Value<'_>)) -> Result<(), Error> {
        let piece = self.piece;
        let values = &self.shared.values;
        let mut missing = Vec::new();
        for &(id, at) in &piece.missing {
            match values.get(id) {
                Some(value) => take(at, Value::Shared(value)),
                None => missing.push((id, at)),
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        let list = self.list();
        let ids: Vec<RowId> = missing.iter().map(|(id, _)| *id).collect();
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
            let (id, at) = missing[nth];
            if value.len() != list[at].version.value_len as usize {
                odd = Some(id);
                return;
            }
            if values.missed(id, value.len()) || piece.may_evict {
                let value = Bytes::copy_from_slice(value);
                values.insert(id, value.clone(), 0);
                take(at, Value::Shared(value));
            } else {
                take(at, Value::Borrowed(value));
            }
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
