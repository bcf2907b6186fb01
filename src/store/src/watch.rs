//! The watch hub: turns the events of applied entries into the responses of all watch streams.
//!
//! ```text
//! apply ──publish──► inbox ──► dispatcher ──► outbox of each stream ──► the stream's task (encode, send)
//!                      ▲           │  ▲
//! stream requests ─────┘     jobs  ▼  │ replies
//!                             history reader ──► [`History`] (mvcc)
//! ```
//!
//! * The hub reads the store only through [`History`]. It reads no clock: the owner calls it when time has passed.
//! * The applying thread only queues its batches. All work for watchers is done on the dispatcher's thread, which owns
//!   them all. So the requests, events and progress of a stream have one order and need no lock between them.
//! * The dispatcher never reads the file. A previous pair that is not in memory comes from the [`prev_reader`].
//! * A *synced* watcher gets events from the dispatcher. A watcher that is *behind* gets them from recent batches or
//!   from the history reader, one slice at a time, and delays no other watcher. A watcher is behind if it requested
//!   past revisions, if its client reads slowly, or if a snapshot skipped revisions.
//! * Memory is bounded. Queued events are charged with their size in memory, not on the wire. If an outbox is full, its
//!   watchers go back to history until the client reads again. If the inbox is full, all watchers do. Streams take
//!   turns with [`large_events`]. The events of a transaction that is larger still are [deferred](Response::is_deferred).
//!   No watcher is ever cancelled for being slow.
//!
//! Invariants for each watcher:
//! * `next` only grows, except when queued events are taken back out of the outbox.
//! * Every event in its range from its start revision up to `next` was put into the outbox, exactly once and in order.
//! * A transaction is never split between two responses, unless the client accepts fragments.
//! * The header of a response with events names a revision up to which the watcher then has all of them, because clients
//!   such as APISIX and Node's `etcd3` resume after it. Fragments count as one response, whose header Go's client takes
//!   from the first. A response to a create or cancel request has the store's revision, as etcd's clients expect.
//! * Progress is reported only for synced watchers. It is never ahead of the dispatcher and never behind what history
//!   has delivered. It travels in the same outbox as the events, so it can't promise events that were not sent.

mod catch_up;
mod dispatcher;
mod history;
mod hub;
mod inbox;
mod index;
mod intervals;
mod jobs;
mod large_events;
mod outbox;
mod payload;
mod prev_reader;
mod report;
mod response;
mod sizes;
mod slots;
mod stream;

#[cfg(test)]
mod tests;

pub use history::{History, HistoryError, Peeked, ReadLimits, Replay};
pub use hub::{Hub, Stats, Stepper};
pub(crate) use payload::{EVENTS_FIELD, replayed_bytes};
pub use report::Client;
pub(crate) use response::Deferred;
pub use response::{Header, Response, Segments};
pub use stream::WatchStream;

use std::fmt;
use std::sync::Arc;

/// Receives errors that the hub can't report to a waiting caller.
pub trait Observer: Send + Sync + 'static {
    /// History could not be read; this is not called for a compacted revision. The affected watchers miss nothing,
    /// because the hub retries, but they get no events until a read succeeds.
    fn history_failed(&self, error: &HistoryError);
}

impl Observer for () {
    fn history_failed(&self, _: &HistoryError) {}
}

/// Limits of the hub. The defaults suit a server.
#[derive(Clone)]
pub struct Options {
    /// Memory that the queued events of one stream may use. When it is full, the stream's watchers fall behind. A
    /// single response may be larger.
    pub outbox_bytes_max: usize,
    /// Memory that the queued events of all streams may use together. Beyond it, a stream is full at
    /// [`STREAM_SHARE_BYTES`], until slow streams have given up their queued events ([`Hub::tick_slow`]). An event that
    /// is queued on several streams counts for each, although it is in memory once.
    pub outboxes_bytes_max: usize,
    /// Memory of the large events that all streams have queued or are sending. Beyond it, further large events
    /// wait. An event that several streams share counts once.
    pub large_bytes_max: usize,
    /// How many responses one stream may have queued. Queued events of one watcher share a response, so this also
    /// limits how many watchers of a stream can have queued events.
    pub outbox_responses_max: usize,
    /// How many requests of one stream may be pending, or have a response that the client has not read yet. At this
    /// limit, [`WatchStream::poll_ready`] stops the stream from reading more requests.
    pub requests_max: usize,
    /// A queued response of this size takes no more events. Also the size of one read of history for one key range.
    pub response_bytes: usize,
    /// The size of one read of history for many key ranges. With less, each of their watchers gets its events one by one.
    pub sweep_bytes: usize,
    /// Memory that the events of one transaction may take with their previous pairs. Beyond it, they are
    /// [deferred](Response::is_deferred).
    pub transaction_bytes_max: usize,
    /// A response of this encoded size is split if its watcher allows it. The default is etcd's request limit + 512
    /// KiB.
    pub fragment_bytes: usize,
    /// Memory for events that wait for the dispatcher. Beyond it they are dropped, and all watchers read history
    /// instead.
    pub inbox_bytes_max: usize,
    /// Dispatched batches that are kept, so that a watcher that is almost up to date needs no read of history.
    pub recent_batches: usize,
    pub recent_bytes: usize,
    pub observer: Arc<dyn Observer>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            outbox_bytes_max: 4 << 20,
            outboxes_bytes_max: 64 << 20,
            large_bytes_max: usize::MAX,
            outbox_responses_max: 4096,
            requests_max: 128,
            response_bytes: 256 << 10,
            sweep_bytes: 4 << 20,
            transaction_bytes_max: usize::MAX,
            fragment_bytes: (1536 << 10) + (512 << 10),
            inbox_bytes_max: 64 << 20,
            recent_batches: 256,
            recent_bytes: 1 << 20,
            observer: Arc::new(()),
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("outbox_bytes_max", &self.outbox_bytes_max)
            .field("outboxes_bytes_max", &self.outboxes_bytes_max)
            .field("outbox_responses_max", &self.outbox_responses_max)
            .field("requests_max", &self.requests_max)
            .field("fragment_bytes", &self.fragment_bytes)
            .field("inbox_bytes_max", &self.inbox_bytes_max)
            .finish_non_exhaustive()
    }
}

/// Memory that a stream may always use for queued events, even if all streams together use too much.
pub const STREAM_SHARE_BYTES: usize = 64 << 10;

/// Distinct revisions in one response. etcd has this limit for watchers that catch up; here it applies to all.
const REVISIONS_PER_RESPONSE: usize = 1000;
