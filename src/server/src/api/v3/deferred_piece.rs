//! A piece of a response that is encoded when its client wants it, and whose memory can be revoked.
//!
//! A value is read whole, so one piece may have megabytes. Its client gets copies of small slices. If the client pauses
//! while others wait for memory, the piece is dropped, and read again for the next slice. So the pieces of any number of
//! slow clients stay within their account, and delay the others only briefly.

use super::mismatched;
use crate::readers::Readers;
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_room::{Account, Charge};
use quorate_store::{DetachedPiece, EventsPiece};
use quorate_types::Status;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// A client that does not read keeps this much. A piece up to this size is sent whole, and needs no charge.
pub const SLICE_BYTES: usize = 128 << 10;

/// A client has paused if it takes no slice between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[expect(clippy::large_enum_variant, reason = "it is allocated once, behind an `Arc`")]
pub enum Source {
    Pairs(DetachedPiece),
    Events(EventsPiece),
}

pub struct DeferredPiece {
    source: Arc<Source>,
    len: usize,
    sent: usize,
    loaded: Arc<Mutex<Option<Loaded>>>,
    _revoker: Option<AbortOnDropHandle<()>>,
}

struct Loaded {
    parts: Vec<Bytes>,
    /// A slice was taken since the last check.
    is_used: bool,
    _memory: Charge,
}

impl DeferredPiece {
    /// A piece of a range is split off only after its response is listed.
    pub fn pinned_revision(&self) -> Option<i64> {
        match &*self.source {
            Source::Events(events) => Some(events.pinned_revision()),
            Source::Pairs(_) => None,
        }
    }

    pub fn new(source: Source) -> Self {
        let len = match &source {
            Source::Pairs(pairs) => pairs.piece().encoded_len(),
            Source::Events(events) => events.encoded_len(),
        };
        Self {
            source: Arc::new(source),
            len,
            sent: 0,
            loaded: Arc::default(),
            _revoker: None,
        }
    }

    pub fn bytes_left(&self) -> usize {
        self.len - self.sent
    }

    /// Reads a large piece, unless it is in memory.
    pub async fn load(&mut self, readers: &Readers) -> Result<(), Status> {
        if self.len <= SLICE_BYTES || self.loaded.lock().is_some() {
            return Ok(());
        }
        let memory = &readers.large_pieces;
        let charge = memory.wait(self.len).await;
        let parts = self.encode(readers).await?;
        *self.loaded.lock() = Some(Loaded {
            parts,
            is_used: true,
            _memory: charge,
        });
        let revoker = tokio::spawn(revoke_when_paused(self.loaded.clone(), memory.clone()));
        self._revoker = Some(AbortOnDropHandle::new(revoker));
        Ok(())
    }

    pub async fn next_slice(&mut self, readers: &Readers) -> Result<Bytes, Status> {
        if self.len <= SLICE_BYTES {
            self.sent = self.len;
            let parts = self.encode(readers).await?;
            return Ok(match &parts[..] {
                [whole] => whole.clone(),
                parts => copy_of(parts, 0..self.len),
            });
        }
        loop {
            if let Some(loaded) = &mut *self.loaded.lock() {
                let start = self.sent;
                self.sent = self.len.min(start + SLICE_BYTES);
                loaded.is_used = true;
                return Ok(copy_of(&loaded.parts, start..self.sent));
            }
            self.load(readers).await?;
        }
    }

    async fn encode(&self, readers: &Readers) -> Result<Vec<Bytes>, Status> {
        let source = self.source.clone();
        let encode = move || match &*source {
            Source::Pairs(pairs) => pairs.encode_in_parts(),
            Source::Events(events) => events.encode().map(|whole| vec![whole]),
        };
        let parts = match &*self.source {
            Source::Pairs(pairs) if pairs.piece().reads() == 0 => encode()?,
            _ => readers.start(encode).await?,
        };
        let len: usize = parts.iter().map(Bytes::len).sum();
        (len == self.len).then_some(parts).ok_or_else(mismatched)
    }
}

/// `range` counts the bytes of all parts.
fn copy_of(parts: &[Bytes], range: Range<usize>) -> Bytes {
    let mut copy = Vec::with_capacity(range.len());
    let mut start = 0;
    for part in parts {
        let within = |at: usize| at.saturating_sub(start).min(part.len());
        copy.extend_from_slice(&part[within(range.start)..within(range.end)]);
        start += part.len();
    }
    copy.into()
}

/// The task that holds the other reference ends only later.
impl Drop for DeferredPiece {
    fn drop(&mut self) {
        self.loaded.lock().take();
    }
}

async fn revoke_when_paused(loaded: Arc<Mutex<Option<Loaded>>>, memory: Account) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let is_due = |loaded: &mut Loaded| !std::mem::take(&mut loaded.is_used) && memory.has_waiters();
        if loaded.lock().take_if(is_due).is_some() {
            return;
        }
    }
}
