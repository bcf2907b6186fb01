//! The queue of responses for one stream. It alone decides the order of events, replies and progress notices.
//!
//! If a watcher's last response is still queued, new events join it. So a slow client gets fewer, larger responses, and
//! the queue holds about one response per watcher. Events never join a response in front of a response that reports
//! progress. Otherwise the client would see a newer revision first, and then a progress notice with an older one.
//!
//! There is always room for responses to requests, because [`Outbox::poll_ready`] stops the client from sending more
//! requests before too many are queued.
//!
//! A response whose previous pairs are [not read yet](super::prev_reader) holds up those behind it.
//!
//! Events that a slow client does not read can be taken back ([`Outbox::take_back`]). The watchers read them from
//! history again when the client reads on.

use super::hub::Shared;
use super::large_events::Charge;
use super::payload::{Change, Chunk};
use super::response::{Deferred, Events, OwedPrevs, Response};
use super::{REVISIONS_PER_RESPONSE, STREAM_SHARE_BYTES};
use parking_lot::Mutex;
use quorate_room::Ceiling;
use quorate_types::Revision;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

/// Memory of a queued response beside its events.
const RESPONSE_OVERHEAD: usize = 192;
/// Memory that a further response needs for events that are already queued in another one.
const SHARED_BYTES: usize = 32;

/// Sums over the outboxes of all streams.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) bytes: AtomicUsize,
    /// Queued events, counted once for each watcher.
    pub(super) waiting: AtomicUsize,
    /// Events that streams have taken since the start.
    pub(super) taken: AtomicU64,
    /// See [`super::Hub::keep_charges`].
    pub(super) keeps_charges: AtomicBool,
}

#[derive(Debug)]
pub(super) struct Outbox {
    state: Mutex<State>,
    bytes_max: Ceiling,
    responses_max: usize,
    requests_max: usize,
    response_bytes: Ceiling,
    totals: Arc<Totals>,
    /// Limit for the bytes in all outboxes together.
    total_max: Ceiling,
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<Queued>,
    /// Sequence number of the first response in the queue.
    front: u64,
    bytes: usize,
    /// Events in the queue.
    events: usize,
    /// Sequence number of the queue's end at the last call of [`Outbox::is_slow`].
    checked_at: u64,
    /// The events that were queued last, and whether with previous pairs. They are charged only once, for the first
    /// watcher that gets them. The other watchers get them soon after, so the memory that is not charged stays below
    /// what may be queued anyway.
    charged: (Weak<Chunk>, bool),
    /// The charges of the last response that the stream has taken. It is sent when the stream asks for the next one.
    sending: Vec<Arc<Charge>>,
    /// That response was taken before the last call of [`Outbox::is_slow`].
    is_sending_late: bool,
    /// Queued events whose previous pairs have to be read. Weak, because they may be taken back.
    lacking_prevs: VecDeque<Weak<Change>>,
    /// A job for those pairs is queued or running.
    are_prevs_claimed: bool,
    /// Responses before this sequence number take no more events.
    barrier: u64,
    /// Requests without a response, and responses that the client has not read.
    pending_requests: usize,
    /// Set if a watcher fell behind because there was no room. The dispatcher wants to know when at most this many
    /// bytes are queued.
    stalled: Option<usize>,
    /// The client has closed the stream. Everything that is still queued or delivered is dropped.
    closed: bool,
    /// The hub has stopped. The stream ends after what is queued.
    ended: bool,
    /// Nothing will be queued any more, although the hub runs.
    finished: bool,
    reader: Option<Waker>,
    requester: Option<Waker>,
}

#[derive(Debug, Default)]
struct Queued {
    response: Response,
    /// Memory, without [`RESPONSE_OVERHEAD`].
    bytes: usize,
    wire_bytes: usize,
    events: usize,
    revisions: usize,
    is_reply: bool,
}

impl Queued {
    fn new(response: Response) -> Self {
        Self {
            response,
            ..Self::default()
        }
    }

    fn reply(response: Response) -> Self {
        Self {
            is_reply: true,
            ..Self::new(response)
        }
    }
}

/// There is no room. The outbox reports when there is room again (see `drained` in [`Popped`]).
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Full;

/// The sequence number of a queued event response, so that later events can join it. The default is no response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct QueuePosition(u64);

pub(super) struct Delivery<'a> {
    pub(super) watch_id: i64,
    pub(super) header: Revision,
    pub(super) chunk: &'a Arc<Chunk>,
    pub(super) with_prev: bool,
    pub(super) may_split: bool,
    /// Deferred events have a response of their own.
    pub(super) deferred: Option<Box<Deferred>>,
    pub(super) owed: Option<OwedPrevs>,
    /// The position that the last delivery for this watcher returned.
    pub(super) join: QueuePosition,
}

pub(super) enum Popped {
    Response {
        response: Response,
        /// There is room again. The caller must notify the dispatcher.
        drained: bool,
    },
    Empty {
        drained: bool,
    },
    Ended,
}

impl Outbox {
    pub(super) fn new(shared: &Shared) -> Self {
        let Shared { options, sizes, .. } = shared;
        let state = State {
            front: 1, // 0, the default place, is no response
            ..State::default()
        };
        Self {
            state: Mutex::new(state),
            bytes_max: sizes.outbox_bytes_max.clone(),
            responses_max: options.outbox_responses_max,
            requests_max: options.requests_max,
            response_bytes: sizes.response_bytes.clone(),
            totals: Arc::clone(&shared.counters.totals),
            total_max: sizes.outboxes_bytes_max.clone(),
        }
    }

    fn push(&self, state: &mut State, queued: Queued) -> QueuePosition {
        if state.closed {
            return QueuePosition::default();
        }
        let position = QueuePosition(state.front + state.queue.len() as u64);
        self.add(state, queued.bytes + RESPONSE_OVERHEAD, queued.events);
        state.queue.push_back(queued);
        position
    }

    fn add(&self, state: &mut State, bytes: usize, events: usize) {
        state.bytes += bytes;
        state.events += events;
        self.totals.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.totals.waiting.fetch_add(events, Ordering::Relaxed);
    }

    fn subtract(&self, state: &mut State, bytes: usize, events: usize) {
        state.bytes -= bytes;
        state.events -= events;
        self.totals.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.totals.waiting.fetch_sub(events, Ordering::Relaxed);
    }

    /// How many bytes may be queued here at the moment.
    fn bytes_max(&self) -> usize {
        if self.totals.bytes.load(Ordering::Relaxed) < self.total_max.get() {
            self.bytes_max.get()
        } else {
            self.bytes_max.get().min(STREAM_SHARE_BYTES)
        }
    }

    /// Counts a request that was sent to the dispatcher.
    pub(super) fn count_request(&self) {
        self.state.lock().pending_requests += 1;
    }

    /// The request gets no response.
    pub(super) fn settle(&self) {
        let mut state = self.state.lock();
        state.pending_requests = state.pending_requests.saturating_sub(1);
        let requester = state.requester.take();
        drop(state);
        requester.inspect(Waker::wake_by_ref);
    }

    /// Queues the response to a request.
    pub(super) fn reply(&self, response: Response) {
        self.push(&mut self.state.lock(), Queued::reply(response));
    }

    /// Queues a response which promises that all events up to its revision were sent.
    pub(super) fn reply_to_progress(&self, response: Response) {
        let mut state = self.state.lock();
        state.barrier = self.push(&mut state, Queued::reply(response)).0 + 1;
    }

    /// Queues the end of a watcher that compaction has cancelled. Each watcher has one end, so there is always room.
    pub(super) fn push_cancelled(&self, response: Response) {
        self.push(&mut self.state.lock(), Queued::new(response));
    }

    /// Queues a progress notice before the end of the stream. Each watcher has one, so there is always room.
    pub(super) fn push_last_progress(&self, response: Response) {
        let mut state = self.state.lock();
        state.barrier = self.push(&mut state, Queued::new(response)).0 + 1;
    }

    /// Queues a periodic progress notice. If the outbox is full there is none, because the client has not read that
    /// far.
    pub(super) fn notice(&self, response: Response) -> Result<(), Full> {
        let mut state = self.state.lock();
        if self.is_full(&state) {
            return Err(Full);
        }
        self.push(&mut state, Queued::new(response));
        Ok(())
    }

    /// Queues events for one watcher. A chunk that is larger than the whole outbox is accepted if nothing else is
    /// queued.
    pub(super) fn deliver(&self, delivery: Delivery<'_>) -> Result<QueuePosition, Full> {
        let Delivery {
            watch_id,
            header,
            chunk,
            with_prev,
            may_split,
            deferred,
            owed,
            join,
        } = delivery;
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if state.closed {
            return Ok(QueuePosition::default());
        }
        let is_shared = state.has_charged(chunk, with_prev);
        let bytes = if is_shared {
            SHARED_BYTES
        } else {
            chunk.bytes(with_prev)
        };
        let max = self.bytes_max();
        let cost = bytes + RESPONSE_OVERHEAD;
        if state.bytes > 0 && state.bytes + cost > max {
            state.stall((max / 2).min(max.saturating_sub(cost)));
            return Err(Full);
        }
        let wire_bytes = chunk.wire_bytes(with_prev);
        let events = chunk.events;
        let is_deferred = deferred.is_some();
        // Such events join no response, or a steady flow of them would keep it from being sent.
        let lacks_prevs = with_prev && chunk.lacks_prevs();
        if !lacks_prevs && !is_deferred && join.0 >= state.front.max(state.barrier) {
            let at = usize::try_from(join.0 - state.front).unwrap_or(usize::MAX);
            if let Some(queued) = state.queue.get_mut(at)
                && queued.wire_bytes + wire_bytes <= self.response_bytes.get()
                && queued.revisions + chunk.revisions <= REVISIONS_PER_RESPONSE
            {
                debug_assert_eq!(queued.response.watch_id, watch_id);
                queued.response.events.push(Arc::clone(chunk));
                queued.response.revision = queued.response.revision.max(header);
                queued.bytes += bytes;
                queued.wire_bytes += wire_bytes;
                queued.events += events;
                queued.revisions += chunk.revisions;
                self.add(state, bytes, events);
                state.charge(chunk, with_prev);
                return Ok(join);
            }
        }
        if state.queue.len() >= self.responses_max {
            state.stall(max / 2);
            return Err(Full);
        }
        state.charge(chunk, with_prev);
        if lacks_prevs && !is_shared {
            let lacking = chunk.changes.iter().filter(|change| change.lacks_prev());
            state.lacking_prevs.extend(lacking.map(Arc::downgrade));
        }
        let mut response = Response {
            watch_id,
            revision: header,
            events: Events::new(Arc::clone(chunk), with_prev, may_split),
            ..Response::default()
        };
        response.events.deferred = deferred;
        response.events.owed = owed;
        let queued = Queued {
            bytes,
            wire_bytes,
            events,
            revisions: chunk.revisions,
            ..Queued::new(response)
        };
        let position = self.push(state, queued);
        Ok(if is_deferred {
            QueuePosition::default()
        } else {
            position
        })
    }

    /// True if previous pairs have to be read, and no job does that. The caller must then queue one.
    pub(super) fn claim_prevs(&self) -> bool {
        let mut state = self.state.lock();
        let is_due = !state.lacking_prevs.is_empty() && !state.are_prevs_claimed;
        state.are_prevs_claimed |= is_due;
        is_due
    }

    /// Up to `count_max` of the oldest events that lack their previous pair.
    pub(super) fn lacking_prevs(&self, count_max: usize) -> Vec<Arc<Change>> {
        let state = self.state.lock();
        let oldest = state.lacking_prevs.iter().take(count_max);
        let mut changes: Vec<_> = oldest.filter_map(Weak::upgrade).collect();
        // Watchers of overlapping ranges queue the same event.
        changes.sort_by_key(|change| (change.revision(), Arc::as_ptr(change)));
        changes.dedup_by(|a, b| Arc::ptr_eq(a, b));
        changes
    }

    /// Ends a job, and forgets the oldest events that lack nothing any more.
    pub(super) fn release_prevs(&self) {
        let mut state = self.state.lock();
        let is_done = |change: &mut Weak<Change>| change.upgrade().is_none_or(|change| !change.lacks_prev());
        while state.lacking_prevs.pop_front_if(is_done).is_some() {}
        if state.lacking_prevs.is_empty() {
            state.lacking_prevs.shrink_to(64);
        }
        state.are_prevs_claimed = false;
    }

    /// Whether it is worth reading events for this stream. If not, the outbox reports when it is.
    pub(super) fn has_room(&self) -> bool {
        let mut state = self.state.lock();
        let full = self.is_full(&state);
        if full {
            state.stall(self.bytes_max() / 2);
        }
        !full
    }

    fn is_full(&self, state: &State) -> bool {
        state.bytes >= self.bytes_max() || state.queue.len() >= self.responses_max
    }

    pub(super) fn pop(&self) -> Popped {
        let mut state = self.state.lock();
        self.pop_locked(&mut state)
    }

    fn pop_locked(&self, state: &mut State) -> Popped {
        state.sending.clear();
        state.is_sending_late = false;
        let Some(queued) = state.queue.pop_front_if(|queued| !queued.response.events.lacks_prevs()) else {
            if state.ended || state.finished && state.queue.is_empty() {
                return Popped::Ended;
            }
            // With an empty queue, `stalled` is set only after events were taken back. The client reads again, so fetch
            // them.
            let drained = state.queue.is_empty() && state.stalled.take().is_some();
            return Popped::Empty { drained };
        };
        state.sending.extend(queued.response.events.charges());
        state.front += 1;
        self.subtract(state, queued.bytes + RESPONSE_OVERHEAD, queued.events);
        self.totals.taken.fetch_add(queued.events as u64, Ordering::Relaxed);
        if queued.is_reply {
            state.pending_requests = state.pending_requests.saturating_sub(1);
            state.requester.take().inspect(Waker::wake_by_ref);
        }
        let drained =
            state.stalled.is_some_and(|below| state.bytes <= below) && state.queue.len() <= self.responses_max / 2;
        if drained {
            state.stalled = None;
        }
        if state.queue.is_empty() && state.queue.capacity() > 64 {
            state.queue = VecDeque::new(); // gives the memory of a burst back
        }
        Popped::Response {
            response: queued.response,
            drained,
        }
    }

    /// Like [`pop`](Self::pop). If the queue is empty, the task is woken when something arrives.
    pub(super) fn poll_pop(&self, cx: &Context<'_>) -> Popped {
        let mut state = self.state.lock();
        let popped = self.pop_locked(&mut state);
        if matches!(popped, Popped::Empty { .. }) {
            remember(&mut state.reader, cx);
        }
        popped
    }

    pub(super) fn poll_ready(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.pending_requests < self.requests_max || state.ended {
            return Poll::Ready(());
        }
        remember(&mut state.requester, cx);
        Poll::Pending
    }

    /// Wakes the stream's task if it waits for responses and there are any.
    pub(super) fn wake(&self) {
        let mut state = self.state.lock();
        if (state.queue.is_empty() || state.waits_for_prevs()) && !state.ended {
            return;
        }
        let reader = state.reader.take();
        drop(state);
        reader.inspect(Waker::wake_by_ref);
    }

    /// Whether a response that was queued at the last call is still queued. A stream that waits for previous pairs is
    /// not slow, because it would have to read them all again. Also ends the charges of a response that was being sent
    /// at the last call.
    pub(super) fn is_slow(&self) -> bool {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.is_sending_late, true) && !self.totals.keeps_charges.load(Ordering::Relaxed) {
            state.sending.clear();
        }
        let end = state.front + state.queue.len() as u64;
        let checked_at = std::mem::replace(&mut state.checked_at, end);
        state.front < checked_at.min(end) && !state.waits_for_prevs()
    }

    /// Removes the queued events of all watchers for which `may` is true. Returns the revision from which each of them
    /// has to read history again. The outbox reports when the client reads on.
    ///
    /// Progress behind the removed events is removed too, because it promises that they were sent. A client that has
    /// requested progress has to retry.
    pub(super) fn take_back(&self, may: impl Fn(i64) -> bool) -> BTreeMap<i64, Revision> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        // A watch id can be reused. Events before the last `created` of an id belong to an earlier watcher.
        let created = state
            .queue
            .iter()
            .enumerate()
            .filter(|(_, queued)| queued.response.created);
        let begins: HashMap<i64, usize> = created.map(|(at, queued)| (queued.response.watch_id, at)).collect();
        let mut taken: BTreeMap<i64, Revision> = BTreeMap::new();
        let mut dropped = Vec::new();
        let mut kept = VecDeque::new();
        for (at, queued) in std::mem::take(&mut state.queue).into_iter().enumerate() {
            let id = queued.response.watch_id;
            let first = queued.response.events.first_revision();
            if let Some(first) = first.filter(|_| begins.get(&id).is_none_or(|begin| *begin < at) && may(id)) {
                taken.entry(id).or_insert(first);
            } else if dropped.is_empty() || !queued.response.is_progress() {
                kept.push_back(queued);
                continue;
            } else if queued.is_reply {
                state.pending_requests = state.pending_requests.saturating_sub(1);
            }
            self.subtract(state, queued.bytes + RESPONSE_OVERHEAD, queued.events);
            dropped.push(queued);
        }
        state.queue = kept;
        if dropped.is_empty() {
            return taken;
        }
        // Positions have changed. Use new sequence numbers, and let no event join a response that was queued before.
        state.front += dropped.len() as u64;
        state.barrier = state.front + state.queue.len() as u64;
        state.charged = Default::default();
        state.stall(self.bytes_max.get() / 2);
        // The stream's task may wait for a response that is gone now.
        let wakers = [state.requester.take(), state.reader.take()];
        drop(guard);
        wakers.into_iter().flatten().for_each(Waker::wake);
        drop(dropped); // may free much memory, so after the lock is released
        self.state
            .lock()
            .lacking_prevs
            .retain(|change| change.strong_count() > 0);
        taken
    }

    /// The client has closed the stream.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.sending.clear();
        state.lacking_prevs.clear();
        let queue = std::mem::take(&mut state.queue);
        state.front += queue.len() as u64;
        let bytes = state.bytes;
        let events = state.events;
        self.subtract(&mut state, bytes, events);
        drop(state);
        drop(queue); // may free much memory, so after the lock is released
    }

    /// The hub has stopped.
    pub(super) fn end(&self) {
        let mut state = self.state.lock();
        state.ended = true;
        let wakers = [state.reader.take(), state.requester.take()];
        drop(state);
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    /// Ends the stream after what is queued, also after responses that wait for previous pairs.
    pub(super) fn finish(&self) {
        let mut state = self.state.lock();
        state.finished = true;
        let reader = state.reader.take();
        drop(state);
        reader.inspect(Waker::wake_by_ref);
    }

    pub(super) fn is_finished(&self) -> bool {
        self.state.lock().finished
    }

    pub(super) fn bytes(&self) -> usize {
        self.state.lock().bytes
    }
}

impl State {
    fn waits_for_prevs(&self) -> bool {
        self.queue
            .front()
            .is_some_and(|queued| queued.response.events.lacks_prevs())
    }

    fn has_charged(&self, chunk: &Arc<Chunk>, with_prev: bool) -> bool {
        let (charged, prev) = &self.charged;
        std::ptr::eq(charged.as_ptr(), Arc::as_ptr(chunk)) && *prev == with_prev
    }

    fn charge(&mut self, chunk: &Arc<Chunk>, with_prev: bool) {
        if !self.has_charged(chunk, with_prev) {
            self.charged = (Arc::downgrade(chunk), with_prev);
        }
    }

    fn stall(&mut self, below: usize) {
        self.stalled = Some(self.stalled.map_or(below, |other| other.min(below)));
    }
}

fn remember(slot: &mut Option<Waker>, cx: &Context<'_>) {
    match slot {
        Some(waker) => waker.clone_from(cx.waker()),
        None => *slot = Some(cx.waker().clone()),
    }
}
