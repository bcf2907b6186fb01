//! Limits the memory of large events over all streams.
//!
//! An empty outbox accepts events of any size, because a transaction can't be split. Many streams could so take any
//! amount of memory. Therefore a large chunk is charged here when it is first queued, once for all streams that share it.
//! The charge lasts until the last of them has sent it. While the limit is reached, the dispatcher delivers a large chunk
//! one transaction at a time. So only the watchers whose next transaction is itself large wait for memory.
//!
//! A response that a client does not read can't be taken back. Its charge expires after two calls of
//! [`Hub::tick_slow`](super::Hub::tick_slow), because it would otherwise stop the watchers of all other clients. Near its
//! memory limit, the member keeps the charge and ends such a stream instead.

use super::STREAM_SHARE_BYTES;
use super::hub::Shared;
use super::inbox::Request;
use super::payload::Chunk;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

/// So many chunks that are just too small for a charge would reach the limit.
const SMALL_CHUNKS: usize = 128;

/// Gives its bytes back when it is dropped.
#[derive(Debug)]
pub(super) struct Charge {
    shared: Weak<Shared>,
    bytes: usize,
}

impl Shared {
    pub(super) fn is_short_of_memory(&self) -> bool {
        self.counters.large_bytes.load(Ordering::Relaxed) >= self.sizes.large_bytes_max.get()
    }

    /// Charges the chunk unless it is small or charged. False if it has to wait for [`Request::MemoryFreed`].
    ///
    /// The last chunk may exceed the limit by any amount. So a chunk is refused only while the waiting watchers are not
    /// served, and they don't read it over and over.
    pub(super) fn admit(self: &Arc<Self>, chunk: &Chunk, with_prev: bool) -> bool {
        let bytes = chunk.bytes(with_prev);
        let small_bytes = STREAM_SHARE_BYTES.min(self.sizes.large_bytes_max.get() / SMALL_CHUNKS);
        if bytes <= small_bytes || chunk.charge(with_prev).get().is_some() {
            return true;
        }
        if self.is_short_of_memory() {
            return false;
        }
        self.counters.large_bytes.fetch_add(bytes, Ordering::Relaxed);
        let shared = Arc::downgrade(self);
        chunk
            .charge(with_prev)
            .get_or_init(|| Arc::new(Charge { shared, bytes }));
        true
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let Some(shared) = self.shared.upgrade() else {
            return;
        };
        let before = shared.counters.large_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        let max = shared.sizes.large_bytes_max.get();
        if before >= max && before - self.bytes < max {
            shared.inbox.request(Request::MemoryFreed);
        }
    }
}
