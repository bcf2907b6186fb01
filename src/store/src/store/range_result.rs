//! The response to a range request. It knows its size before any value is read, and is handed out in pieces. So a large
//! range needs memory for one piece and not for the whole result.

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::Revision;
use quorate_types::proto::mvccpb::KeyValue;

use super::range_piece::{DetachedPiece, Piece, PieceReader};
use crate::backend::View;
use crate::error::Error;
use crate::mvcc::SLICE_KEYS;
use crate::mvcc::index::Resume;
use crate::mvcc::open_reads::Pin;
use crate::mvcc::pair;
use crate::mvcc::range_scan::{Item, Items, RangeScan};
use crate::mvcc::version::Version;
use crate::state::Shared;

/// Only a result of up to this many pairs evicts cached values for those that it reads from the file, because a list
/// would evict everything else.
const CACHE_PAIRS_MAX: usize = 16;

/// A piece does not hold a larger value, because it may wait long for its client, and the cache may drop the value
/// meanwhile.
const KNOWN_BYTES_MAX: u32 = 128 << 10;

/// Keeps the data available that a response has yet to read.
#[derive(Clone)]
pub(crate) enum Hold {
    /// The response reads nothing more.
    Nothing,
    /// The View was taken under the index lock, so it has every row that the index knew. Rows written while it exists
    /// stay in memory.
    View(View),
    /// Compaction keeps the rows, so any later View has them.
    Pin { _held: Pin },
}

/// The pairs of a range at one revision, whatever is written or compacted meanwhile. While this exists, compaction
/// waits below that revision, or, for small responses, a View keeps newer rows in memory. So drop it after seconds.
pub struct RangeResult {
    /// The store's revision when the read began, whichever revision it requested.
    pub revision: Revision,
    /// How many keys are in the range, regardless of limit and filters.
    pub count: i64,
    /// Whether the limit cut off any pairs.
    pub more: bool,
    shared: Arc<Shared>,
    scan: RangeScan,
    source: Source,
    encoded_len: usize,
    left: usize,
    hold: Hold,
}

enum Source {
    /// All pairs are in memory. `next` is the first one that was not handed out yet.
    Held { next: usize },
    /// The pairs are read from the index again, starting here.
    Index { from: Resume },
}

impl RangeResult {
    /// `scan` must be finished.
    pub(crate) fn new(shared: Arc<Shared>, revision: Revision, scan: RangeScan, hold: Hold) -> Self {
        let source = if scan.spilled {
            Source::Index { from: Resume::Start }
        } else {
            Source::Held { next: 0 }
        };
        Self {
            revision,
            count: scan.count,
            more: scan.more(),
            shared,
            source,
            encoded_len: scan.encoded_len,
            left: scan.len_returned(),
            scan,
            hold,
        }
    }

    /// Encoded size of all `kvs` fields in a `RangeResponse`.
    pub fn encoded_len(&self) -> usize {
        self.encoded_len
    }

    /// The revision that a compaction must leave readable while this exists.
    pub fn pinned_revision(&self) -> Option<i64> {
        match &self.hold {
            Hold::Pin { _held: pin } => Some(pin.revision()),
            Hold::Nothing | Hold::View(_) => None,
        }
    }

    /// Pairs not handed out yet.
    pub fn pairs_left(&self) -> usize {
        self.left
    }

    /// Memory that the response holds, for budgets. Pieces are not included.
    pub fn memory(&self) -> usize {
        size_of::<Self>() + self.scan.items.memory()
    }

    /// The next `kvs` fields: whole pairs of at most `max_bytes` together, but at least one pair. All chunks together
    /// are `encoded_len` bytes.
    pub fn next_chunk(&mut self, max_bytes: usize) -> Result<Option<Bytes>, Error> {
        let piece = self.next_piece(usize::MAX, max_bytes);
        piece.map(|piece| self.encode(&piece)).transpose()
    }

    /// Chooses the next pairs without reading values from the file: at most `max_pairs` and `max_bytes`, but at least
    /// one pair. Pass the piece to [`encode`](Self::encode).
    pub fn next_piece(&mut self, max_pairs: usize, max_bytes: usize) -> Option<Piece> {
        while self.left > 0 {
            let piece = self.take_piece(max_pairs, max_bytes);
            if piece.bytes > 0 {
                return Some(piece);
            }
        }
        None
    }

    /// Encodes a piece of this result as `kvs` fields. Reads the values that are not cached from the backend.
    pub fn encode(&self, piece: &Piece) -> Result<Bytes, Error> {
        self.reader(piece).encode()
    }

    /// Like [`encode`](Self::encode), at the end of `out`.
    pub fn encode_into(&self, piece: &Piece, out: &mut Vec<u8>) -> Result<(), Error> {
        self.reader(piece).encode_into(out)
    }

    /// Frees a piece from this result, so that another thread can encode it while the caller takes the next ones.
    pub fn detach(&self, mut piece: Piece) -> DetachedPiece {
        let items = piece.read.take().unwrap_or_else(|| {
            let all = &self.scan.items;
            let mut own = Items::default();
            for item in &all.list[piece.part.clone()] {
                own.push(all.key(item), item.version);
            }
            own
        });
        piece.part = 0..items.list.len();
        DetachedPiece {
            items,
            piece,
            shared: self.shared.clone(),
            shape: self.scan.shape.clone(),
            hold: self.hold.clone(),
        }
    }

    /// At most `max_pairs` more pairs, as messages. Empty at the end.
    pub fn next_kvs(&mut self, max_pairs: usize) -> Result<Vec<KeyValue>, Error> {
        if max_pairs == 0 {
            return Ok(Vec::new());
        }
        let Some(piece) = self.next_piece(max_pairs, usize::MAX) else {
            return Ok(Vec::new());
        };
        let shape = &self.scan.shape;
        let (items, list) = self.pairs(&piece);
        let known = |at: usize| piece.known.get(at).cloned().flatten().unwrap_or_default();
        let mut out: Vec<_> = list
            .iter()
            .enumerate()
            .map(|(at, item)| {
                let key = Bytes::copy_from_slice(items.key(item));
                pair::key_value(key, &shape.shown(item.version), known(at))
            })
            .collect();
        let reader = self.reader(&piece);
        reader.read(|at, value| out[at].value = value.into_bytes())?;
        Ok(out)
    }

    /// All remaining pairs, as messages. For small responses.
    pub fn into_kvs(mut self) -> Result<Vec<KeyValue>, Error> {
        let mut out = self.next_kvs(usize::MAX)?;
        while self.left > 0 {
            out.append(&mut self.next_kvs(usize::MAX)?);
        }
        Ok(out)
    }

    fn take_piece(&mut self, max_pairs: usize, max_bytes: usize) -> Piece {
        let shape = &self.scan.shape;
        let max_pairs = max_pairs.min(self.left);
        let mut pairs = 0;
        let mut bytes = 0usize;
        let mut fits = |key_len: usize, version: Version| {
            let len = pair::kvs_len(key_len, &shape.shown(version));
            let fits = pairs == 0 || (pairs < max_pairs && bytes.saturating_add(len) <= max_bytes);
            if fits {
                pairs += 1;
                bytes += len;
            }
            fits
        };
        let (read, part) = match &mut self.source {
            Source::Held { next } => {
                let start = *next;
                let list = &self.scan.items.list;
                while *next < list.len() && fits(self.scan.items.key(&list[*next]).len(), list[*next].version) {
                    *next += 1;
                }
                (None, start..*next)
            }
            Source::Index { from } => {
                let mut items = Items::default();
                let mut full = false;
                let mvcc = self.shared.mvcc.read();
                let range = &self.scan.range;
                let last = self.scan.last_row();
                let next = mvcc.index.scan_upto(range, from, last, SLICE_KEYS, |key, version| {
                    if !shape.admits(&version) {
                        return true;
                    }
                    full = !fits(key.len(), version);
                    if !full {
                        items.push(key, version);
                    }
                    !full
                });
                drop(mvcc);
                match (next, items.list.last()) {
                    // The pair that did not fit comes first in the next piece.
                    (_, Some(last)) if full => *from = Resume::After(items.key(last).into()),
                    (Some(next), _) => *from = next,
                    (None, _) => {}
                }
                let part = 0..items.list.len();
                (Some(items), part)
            }
        };
        self.left -= pairs;
        let mut piece = Piece {
            read,
            part,
            bytes,
            known: Vec::new(),
            missing: Vec::new(),
            may_evict: self.scan.len_returned() <= CACHE_PAIRS_MAX,
        };
        if !self.scan.shape.keys_only() {
            self.recall(&mut piece);
        }
        piece
    }

    /// Takes the piece's values from the cache, and lists those that have to be read from the file.
    fn recall(&self, piece: &mut Piece) {
        let values = &self.shared.values;
        let (_, list) = self.pairs(piece);
        let mut missing = Vec::new();
        let known = list
            .iter()
            .enumerate()
            .map(|(at, item)| {
                let id = item.version.row();
                let value = (item.version.value_len <= KNOWN_BYTES_MAX)
                    .then(|| values.get(id))
                    .flatten();
                if value.is_none() {
                    missing.push((id, at));
                }
                value
            })
            .collect();
        // Read in the order of the file, because many rows of a range were written together.
        missing.sort_unstable_by_key(|(id, _)| *id);
        piece.known = known;
        piece.missing = missing;
    }

    fn pairs<'p>(&'p self, piece: &'p Piece) -> (&'p Items, &'p [Item]) {
        let items = piece.read.as_ref().unwrap_or(&self.scan.items);
        (items, &items.list[piece.part.clone()])
    }

    fn reader<'p>(&'p self, piece: &'p Piece) -> PieceReader<'p> {
        PieceReader {
            piece,
            items: piece.read.as_ref().unwrap_or(&self.scan.items),
            shared: &self.shared,
            shape: &self.scan.shape,
            hold: &self.hold,
        }
    }
}
