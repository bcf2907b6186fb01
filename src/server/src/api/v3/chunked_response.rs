//! Responses that are sent piece by piece. A gRPC message starts with its length. The store knows the length of a range
//! from its index alone, so it can read the values later, as the client takes them.

use super::mismatched;
use crate::member::Member;
use bytes::{Bytes, BytesMut};
use quorate_edge::rpc::{PieceFuture, Reply, ReplyBody};
use quorate_runtime::memory_budget::Reserved;
use quorate_store::{Piece, RangeResult};
use quorate_types::{Error, Status};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Responses up to this size are assembled at once; larger ones are sent in pieces. The limit leaves 1024 bytes for
/// everything around the pairs, so that a response that holds a View is always assembled at once.
pub const WHOLE_BYTES: usize = quorate_store::VIEW_BYTES_MAX + 1024;

/// Size of a piece. A connection holds this much for a client that does not read.
pub const PIECE_BYTES: usize = 64 << 10;

/// A piece that reads more rows than this from the backend is read on the blocking pool, not on the connection's
/// thread.
const INLINE_READS_MAX: usize = 8;

/// A message under construction: finished bytes, and ranges whose pairs are read later.
pub struct ChunkedResponse {
    parts: VecDeque<Part>,
    len: usize,
    /// Permits for long reads.
    slots: Arc<Semaphore>,
    held: Option<Reserved>,
}

enum Part {
    Bytes(Bytes),
    /// The response, and how many of its bytes remain to be sent.
    Pairs(Box<RangeResult>, usize),
}

impl ChunkedResponse {
    /// `held` is the memory reserved for the responses.
    pub fn new(member: &Member, held: Option<Reserved>) -> Self {
        Self {
            parts: VecDeque::new(),
            len: 0,
            slots: Arc::clone(&member.large_reads),
            held,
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
            self.parts.push_back(Part::Pairs(Box::new(result), len));
        }
    }

    /// Returns a small message whole, and a large one as a body that is produced as the client takes it.
    pub async fn reply(mut self) -> Result<Reply, Status> {
        if self.len > WHOLE_BYTES {
            return Ok(Reply::Body(Box::new(self)));
        }
        let mut message = BytesMut::with_capacity(self.len);
        while let Some(piece) = self.piece().await? {
            message.extend_from_slice(&piece);
        }
        Ok(Reply::Message(message.freeze()))
    }

    async fn piece(&mut self) -> Result<Option<Bytes>, Status> {
        let (mut result, left) = match self.parts.pop_front() {
            None => {
                self.held = None;
                return Ok(None);
            }
            Some(Part::Bytes(bytes)) => return Ok(Some(bytes)),
            Some(Part::Pairs(result, left)) => (result, left),
        };
        let piece = result.next_piece(usize::MAX, PIECE_BYTES).ok_or_else(mismatched)?;
        let bytes = if piece.reads() <= INLINE_READS_MAX {
            result.encode(&piece)?
        } else {
            let bytes;
            (result, bytes) = self.run_blocking(result, piece).await?;
            bytes
        };
        let left = left.checked_sub(bytes.len()).ok_or_else(mismatched)?;
        if left > 0 {
            self.parts.push_front(Part::Pairs(result, left));
        }
        Ok(Some(bytes))
    }

    /// Encodes a piece on the blocking pool, so that a slow disk delays only this response and not the connection's
    /// other calls.
    async fn run_blocking(&self, result: Box<RangeResult>, piece: Piece) -> Result<(Box<RangeResult>, Bytes), Status> {
        let stopped = || Status::from(Error::Stopped);
        let slot = Arc::clone(&self.slots).acquire_owned().await.map_err(|_| stopped())?;
        let done = tokio::task::spawn_blocking(move || {
            let bytes = result.encode(&piece);
            drop(slot);
            (result, bytes)
        });
        let (result, bytes) = done.await.map_err(|_| stopped())?;
        Ok((result, bytes?))
    }
}

impl ReplyBody for ChunkedResponse {
    fn len(&self) -> usize {
        self.len
    }

    fn head(&self) -> &[u8] {
        match self.parts.front() {
            Some(Part::Bytes(bytes)) => bytes,
            _ => &[],
        }
    }

    fn held(&self) -> usize {
        let held = |part: &Part| match part {
            Part::Bytes(bytes) => bytes.len(),
            Part::Pairs(result, _) => result.memory(),
        };
        self.parts.iter().map(held).sum()
    }

    fn next(&mut self) -> PieceFuture<'_> {
        Box::pin(async { self.piece().await.transpose() })
    }
}
