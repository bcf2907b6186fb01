//! Responses that are sent piece by piece. A gRPC message starts with its length. The store knows the length of a range
//! from its index alone, so it can read the values later, as the client takes them.

use super::deferred_piece::{DeferredPiece, SLICE_BYTES, Source};
use super::mismatched;
use super::range_pieces::{PieceSize, RangePieces};
use crate::member::Member;
use crate::readers::Readers;
use crate::reclaim::long_reads::LongRead;
use bytes::{Bytes, BytesMut};
use quorate_edge::rpc::{PieceFuture, PrepareFuture, Reply, ReplyBody, Revocation};
use quorate_room::Charge;
use quorate_store::{EventsPiece, Piece, RangeResult};
use quorate_types::Status;
use std::collections::VecDeque;
use std::sync::Arc;

/// Responses up to this size are assembled at once; larger ones are sent in pieces. The limit leaves 1024 bytes for
/// everything around the pairs, so that a response that holds a View is always assembled at once.
pub const WHOLE_BYTES: usize = quorate_store::VIEW_BYTES_MAX + 1024;

/// A connection holds one piece for a client that does not read.
const PIECE_SIZE: PieceSize = PieceSize {
    pairs_max: usize::MAX,
    bytes_max: 64 << 10,
    ahead_bytes_max: 256 << 10,
};

/// A message under construction: finished bytes, and ranges whose pairs are read later.
pub struct ChunkedResponse {
    parts: VecDeque<Part>,
    len: usize,
    readers: Arc<Readers>,
    held: Option<Charge>,
    read: Option<LongRead>,
    /// The whole message without its pairs, if the audit log needs more than the first part.
    pub outline: Option<Vec<u8>>,
}

enum Part {
    Bytes(Bytes),
    /// The response, and how many of its bytes remain to be sent.
    Pairs(Box<RangePieces>, usize),
    Deferred(Box<DeferredPiece>),
}

/// A part that is sent in one piece with its neighbours.
enum Short {
    Bytes(Bytes),
    Pairs(Box<RangePieces>, Piece),
}

impl Short {
    fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Pairs(_, piece) => piece.encoded_len(),
        }
    }

    fn reads_file(&self) -> bool {
        matches!(self, Self::Pairs(_, piece) if piece.reads() > 0)
    }
}

fn join(parts: &[Short]) -> Result<Bytes, quorate_store::Error> {
    if let [Short::Bytes(only)] = parts {
        return Ok(only.clone());
    }
    let mut joined = Vec::with_capacity(parts.iter().map(Short::len).sum());
    for part in parts {
        match part {
            Short::Bytes(bytes) => joined.extend_from_slice(bytes),
            Short::Pairs(pairs, piece) => pairs.result.encode_into(piece, &mut joined)?,
        }
    }
    Ok(joined.into())
}

impl ChunkedResponse {
    /// `held` is the memory reserved for the responses.
    pub fn new(member: &Member, held: Option<Charge>) -> Self {
        Self {
            parts: VecDeque::new(),
            len: 0,
            readers: member.readers.clone(),
            held,
            read: None,
            outline: None,
        }
    }

    pub fn push(&mut self, bytes: impl Into<Bytes>) {
        let bytes = bytes.into();
        if !bytes.is_empty() {
            self.len += bytes.len();
            self.parts.push_back(Part::Bytes(bytes));
        }
    }

    pub fn push_pairs(&mut self, result: RangeResult) {
        let len = result.encoded_len();
        if len > 0 {
            self.len += len;
            self.parts
                .push_back(Part::Pairs(Box::new(RangePieces::new(result)), len));
        }
    }

    pub fn push_events(&mut self, events: EventsPiece) {
        self.len += events.encoded_len();
        let piece = DeferredPiece::new(Source::Events(events));
        self.parts.push_back(Part::Deferred(Box::new(piece)));
    }

    /// Returns a small message whole, and a large one as a body that is produced as the client takes it.
    pub async fn reply(mut self, member: &Member) -> Result<Reply, Status> {
        if self.len > WHOLE_BYTES {
            self.list_as_long_read(member);
            return Ok(Reply::Body(Box::new(self)));
        }
        let first = self.piece().await?.unwrap_or_default();
        if self.parts.is_empty() {
            return Ok(Reply::Message(first));
        }
        let mut message = BytesMut::with_capacity(self.len);
        message.extend_from_slice(&first);
        while let Some(piece) = self.piece().await? {
            message.extend_from_slice(&piece);
        }
        Ok(Reply::Message(message.freeze()))
    }

    /// Lets the member end this response if a compaction waits for it.
    pub fn list_as_long_read(&mut self, member: &Member) {
        let pinned = self.parts.iter().filter_map(|part| match part {
            Part::Bytes(_) => None,
            Part::Pairs(pairs, _) => pairs.result.pinned_revision(),
            Part::Deferred(piece) => piece.pinned_revision(),
        });
        self.read = Some(member.reclaimer.reads.begin(pinned.min(), None));
    }

    /// Gives the next pair a part of its own if its value is large.
    fn split_off_large(&mut self) -> Result<(), Status> {
        if let Some(Part::Pairs(pairs, left)) = self.parts.front_mut()
            && *left > SLICE_BYTES
            && let Some(large) = pairs.take_large(&self.readers, PIECE_SIZE, SLICE_BYTES)?
        {
            let large = DeferredPiece::new(Source::Pairs(large));
            *left = left.checked_sub(large.bytes_left()).ok_or_else(mismatched)?;
            if *left == 0 {
                self.parts.pop_front();
            }
            self.parts.push_front(Part::Deferred(Box::new(large)));
        }
        Ok(())
    }

    /// Takes as many whole parts as fit into one piece. A transaction of 128 gets has 384 parts, and would otherwise take
    /// as many sends, and a trip to a reader for each value.
    fn take_short(&mut self) -> Vec<Short> {
        let mut taken = Vec::new();
        let mut room = SLICE_BYTES;
        while let Some(part) = self.parts.pop_front() {
            let short = match part {
                Part::Bytes(bytes) if bytes.len() <= room => Ok(Short::Bytes(bytes)),
                Part::Pairs(mut pairs, left) if left <= room => match pairs.take_rest(left) {
                    Some(piece) => Ok(Short::Pairs(pairs, piece)),
                    None => Err(Part::Pairs(pairs, left)),
                },
                part => Err(part),
            };
            match short {
                Ok(short) => {
                    room -= short.len();
                    taken.push(short);
                }
                Err(part) => {
                    self.parts.push_front(part);
                    break;
                }
            }
        }
        taken
    }

    async fn piece(&mut self) -> Result<Option<Bytes>, Status> {
        let short = self.take_short();
        if short.iter().any(Short::reads_file) {
            return self.readers.start(move || join(&short)).await.map(Some);
        }
        if !short.is_empty() {
            return Ok(Some(join(&short)?));
        }
        self.split_off_large()?;
        let (mut pairs, left) = match self.parts.pop_front() {
            None => {
                self.held = None;
                return Ok(None);
            }
            Some(Part::Bytes(bytes)) => return Ok(Some(bytes)),
            Some(Part::Deferred(mut piece)) => {
                let slice = Box::pin(piece.next_slice(&self.readers)).await?;
                if piece.bytes_left() > 0 {
                    self.parts.push_front(Part::Deferred(piece));
                }
                return Ok(Some(slice));
            }
            Some(Part::Pairs(pairs, left)) => (pairs, left),
        };
        let bytes = pairs.next(&self.readers, PIECE_SIZE).await?.ok_or_else(mismatched)?;
        let left = left.checked_sub(bytes.len()).ok_or_else(mismatched)?;
        if left > 0 {
            self.parts.push_front(Part::Pairs(pairs, left));
        }
        Ok(Some(bytes))
    }
}

impl ReplyBody for ChunkedResponse {
    fn len(&self) -> usize {
        self.len
    }

    fn head(&self) -> &[u8] {
        match (&self.outline, self.parts.front()) {
            (Some(outline), _) => outline,
            (None, Some(Part::Bytes(bytes))) => bytes,
            _ => &[],
        }
    }

    fn held(&self) -> usize {
        let held = |part: &Part| match part {
            Part::Bytes(bytes) => bytes.len(),
            Part::Pairs(pairs, _) => pairs.result.memory(),
            Part::Deferred(_) => 0,
        };
        self.parts.iter().map(held).sum()
    }

    fn revocation(&self) -> Option<Revocation> {
        // Only the response of a write has an outline.
        let is_read = self.outline.is_none();
        let revocation = self.read.as_ref()?.revocation()?;
        Some(Revocation { is_read, ..revocation })
    }

    fn prepare(&mut self) -> Option<PrepareFuture<'_>> {
        if let Err(status) = self.split_off_large() {
            return Some(Box::pin(std::future::ready(Err(status))));
        }
        match self.parts.front_mut()? {
            Part::Deferred(piece) => Some(Box::pin(piece.load(&self.readers))),
            Part::Bytes(_) | Part::Pairs(..) => None,
        }
    }

    fn next(&mut self) -> PieceFuture<'_> {
        Box::pin(async { self.piece().await.transpose() })
    }
}
