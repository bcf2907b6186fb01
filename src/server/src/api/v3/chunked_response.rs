//! Responses that are sent piece by piece. A gRPC message starts with its length. The store knows the length of a range
//! from its index alone, so it can read the values later, as the client takes them.

use super::mismatched;
use super::range_pieces::{PieceSize, RangePieces};
use crate::member::Member;
use crate::readers::Readers;
use crate::reclaim::long_reads::LongRead;
use bytes::{Bytes, BytesMut};
use quorate_edge::rpc::{PieceFuture, Reply, ReplyBody};
use quorate_runtime::memory_budget::Reserved;
use quorate_store::RangeResult;
use quorate_types::Status;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Responses up to this size are assembled at once; larger ones are sent in pieces. The limit leaves 1024 bytes for
/// everything around the pairs, so that a response that holds a View is always assembled at once.
pub const WHOLE_BYTES: usize = quorate_store::VIEW_BYTES_MAX + 1024;

/// A connection holds one piece for a client that does not read.
const PIECE_SIZE: PieceSize = PieceSize {
    pairs_max: usize::MAX,
    bytes_max: 64 << 10,
    ahead_bytes_max: 256 << 10,
};

/// If long values make the pieces larger than this, a response waits for the memory of one.
const UNRESERVED_BYTES_MAX: usize = PIECE_SIZE.ahead_bytes_max;

/// It reserves at most this much, because a value may be longer than the whole budget.
const RESERVED_BYTES_MAX: usize = 4 << 20;

/// That reservation ends after this time, or a few slow clients would keep all others waiting.
const RESERVED_TIME_MAX: Duration = Duration::from_millis(500);

/// A message under construction: finished bytes, and ranges whose pairs are read later.
pub struct ChunkedResponse {
    parts: VecDeque<Part>,
    len: usize,
    readers: Arc<Readers>,
    held: Option<Reserved>,
    /// The task that holds the memory of a large piece.
    piece_memory: Option<AbortOnDropHandle<()>>,
    read: Option<LongRead>,
}

enum Part {
    Bytes(Bytes),
    /// The response, and how many of its bytes remain to be sent.
    Pairs(Box<RangePieces>, usize),
}

impl ChunkedResponse {
    /// `held` is the memory reserved for the responses.
    pub fn new(member: &Member, held: Option<Reserved>) -> Self {
        Self {
            parts: VecDeque::new(),
            len: 0,
            readers: member.readers.clone(),
            held,
            piece_memory: None,
            read: None,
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

    /// Returns a small message whole, and a large one as a body that is produced as the client takes it.
    pub async fn reply(mut self, member: &Member) -> Result<Reply, Status> {
        if self.len > WHOLE_BYTES {
            // The first piece stands for all, because a body that has begun can no longer end with a clear refusal.
            let piece_bytes = self.first_piece_len();
            if piece_bytes > UNRESERVED_BYTES_MAX {
                let reserved = member.memory.reserve(piece_bytes.min(RESERVED_BYTES_MAX)).await?;
                let holding = tokio::spawn(async move {
                    tokio::time::sleep(RESERVED_TIME_MAX).await;
                    drop(reserved);
                });
                self.piece_memory = Some(AbortOnDropHandle::new(holding));
            }
            let pinned = self.parts.iter().filter_map(|part| match part {
                Part::Bytes(_) => None,
                Part::Pairs(pairs, _) => pairs.result.pinned_revision(),
            });
            self.read = Some(member.reclaimer.reads.begin(pinned.min(), None));
            return Ok(Reply::Body(Box::new(self)));
        }
        let mut message = BytesMut::with_capacity(self.len);
        while let Some(piece) = self.piece().await? {
            message.extend_from_slice(&piece);
        }
        Ok(Reply::Message(message.freeze()))
    }

    fn first_piece_len(&mut self) -> usize {
        let of_pairs = |part: &mut Part| match part {
            Part::Bytes(_) => None,
            Part::Pairs(pairs, _) => Some(pairs.next_len(PIECE_SIZE)),
        };
        self.parts.iter_mut().find_map(of_pairs).unwrap_or(0)
    }

    async fn piece(&mut self) -> Result<Option<Bytes>, Status> {
        let (mut pairs, left) = match self.parts.pop_front() {
            None => {
                self.held = None;
                self.piece_memory = None;
                return Ok(None);
            }
            Some(Part::Bytes(bytes)) => return Ok(Some(bytes)),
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
        match self.parts.front() {
            Some(Part::Bytes(bytes)) => bytes,
            _ => &[],
        }
    }

    fn held(&self) -> usize {
        let held = |part: &Part| match part {
            Part::Bytes(bytes) => bytes.len(),
            Part::Pairs(pairs, _) => pairs.result.memory(),
        };
        self.parts.iter().map(held).sum()
    }

    fn revocation(&self) -> Option<CancellationToken> {
        self.read.as_ref()?.revocation()
    }

    fn next(&mut self) -> PieceFuture<'_> {
        Box::pin(async { self.piece().await.transpose() })
    }
}
