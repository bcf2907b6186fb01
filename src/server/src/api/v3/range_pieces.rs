//! Reads the pairs of a range piece by piece. Cached pieces are encoded at once, and the others by [`Readers`].
//!
//! The values of a list lie all over the file, so the kernel can't read ahead. With one read at a time, a disk that
//! needs 1 ms for each would list 1,000 values a second. So while one piece is read, the next ones are read too.

use crate::readers::{Read, Readers};
use bytes::Bytes;
use quorate_room::Charge;
use quorate_store::{DetachedPiece, Piece, RangeResult};
use quorate_types::Status;
use std::collections::VecDeque;

/// Half of the readers of a large member, so that one list leaves threads for gets.
const PIECES_AHEAD_MAX: usize = 7;

/// The limits of one piece. It has at least one pair.
#[derive(Clone, Copy)]
pub struct PieceSize {
    pub pairs_max: usize,
    pub bytes_max: usize,
    /// In place of `bytes_max`, for a piece that is read ahead. Its memory stays reserved until it is sent.
    pub ahead_bytes_max: usize,
}

pub struct RangePieces {
    pub result: RangeResult,
    /// The next pieces, in order.
    ahead: VecDeque<Ahead>,
    /// The piece after those, for which there was no memory.
    unread: Option<Piece>,
}

struct Ahead {
    encoding: Encoding,
    len: usize,
    memory: Charge,
}

/// Bytes that keep their memory reserved.
struct Held {
    bytes: Bytes,
    _memory: Charge,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

enum Encoding {
    Done(Bytes),
    Reading(Read<Bytes>),
}

impl RangePieces {
    pub fn new(result: RangeResult) -> Self {
        Self {
            result,
            ahead: VecDeque::new(),
            unread: None,
        }
    }

    pub fn is_finished(&self) -> bool {
        self.ahead.is_empty() && self.unread.is_none() && self.result.pairs_left() == 0
    }

    /// The length of what [`Self::next`] returns next; 0 at the end.
    pub fn next_len(&mut self, size: PieceSize) -> usize {
        if let Some(ahead) = self.ahead.front() {
            return ahead.len;
        }
        self.unread = self.take_unread(size);
        self.unread.as_ref().map_or(0, Piece::encoded_len)
    }

    /// Takes the next piece if it exceeds `bytes_max` and has no memory yet. The caller then encodes it.
    pub fn take_large(
        &mut self,
        readers: &Readers,
        size: PieceSize,
        bytes_max: usize,
    ) -> Result<Option<DetachedPiece>, Status> {
        if !self.ahead.is_empty() || self.next_len(size) <= bytes_max {
            return Ok(None);
        }
        let large = self.unread.take().map(|piece| self.result.detach(piece));
        if large.as_ref().is_some_and(|large| large.piece().reads() > 0) {
            self.read_ahead(readers, size)?;
        }
        Ok(large)
    }

    /// Takes all `len` bytes that remain as one piece, unless some were chosen for other pieces.
    pub fn take_rest(&mut self, len: usize) -> Option<Piece> {
        let size = PieceSize {
            pairs_max: usize::MAX,
            bytes_max: len,
            ahead_bytes_max: len,
        };
        let is_one = self.ahead.is_empty() && self.next_len(size) == len;
        self.unread.take_if(|_| is_one)
    }

    /// The next `kvs` fields. `size` holds for the pieces that are not chosen yet.
    pub async fn next(&mut self, readers: &Readers, size: PieceSize) -> Result<Option<Bytes>, Status> {
        let (encoding, memory) = match self.ahead.pop_front() {
            Some(ahead) => (ahead.encoding, Some(ahead.memory)),
            None => match self.take_unread(size) {
                Some(piece) => (self.start(readers, piece)?, None),
                None => return Ok(None),
            },
        };
        let bytes = match encoding {
            Encoding::Done(bytes) => bytes,
            Encoding::Reading(read) => {
                self.read_ahead(readers, size)?;
                read.await?
            }
        };
        Ok(Some(match memory {
            Some(_memory) => Bytes::from_owner(Held { bytes, _memory }),
            None => bytes,
        }))
    }

    fn take_unread(&mut self, size: PieceSize) -> Option<Piece> {
        let unread = self.unread.take();
        unread.or_else(|| self.result.next_piece(size.pairs_max, size.bytes_max))
    }

    fn start(&self, readers: &Readers, piece: Piece) -> Result<Encoding, Status> {
        if piece.reads() == 0 {
            return Ok(Encoding::Done(self.result.encode(&piece)?));
        }
        let piece = self.result.detach(piece);
        Ok(Encoding::Reading(readers.start(move || piece.encode())))
    }

    fn read_ahead(&mut self, readers: &Readers, size: PieceSize) -> Result<(), Status> {
        let bytes_max = size
            .ahead_bytes_max
            .min(readers.read_ahead.free() / PIECES_AHEAD_MAX)
            .max(size.bytes_max);
        let size = PieceSize { bytes_max, ..size };
        while self.ahead.len() < PIECES_AHEAD_MAX
            // A piece takes memory as soon as it is chosen.
            && readers.read_ahead.free() >= size.bytes_max
            && let Some(piece) = self.take_unread(size)
        {
            let len = piece.encoded_len();
            let Some(memory) = readers.read_ahead.try_charge(len) else {
                self.unread = Some(piece);
                break;
            };
            let encoding = self.start(readers, piece)?;
            self.ahead.push_back(Ahead { encoding, len, memory });
        }
        Ok(())
    }
}
