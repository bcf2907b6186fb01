//! The dispatcher owns all watchers. In each turn it takes what has arrived in the inbox and serves the watchers.
//!
//! A watcher is in one of four states:
//!
//! ```text
//!            events ≤ dispatched are all delivered
//!          ┌───────────────── Synced ◄──────────┐
//!          │ outbox full,       │ batches missed│ came up to `dispatched`
//!          │ or taken back      │               │
//!          ▼      client reads  ▼               │
//!        Parked ─────────────► Queued ───► Reading (a history job is under way)
//!          ▲                    │  ▲            │ more to read
//!          └────────────────────┘  └────────────┘
//! ```
//!
//! Only synced watchers get live batches, and only events from `next` on. A new watcher, or one that was served from
//! history, may be ahead of the dispatcher; `next` then keeps it from getting an event twice. So creating watchers and
//! publishing events need no common lock.

mod progress;
mod report;
mod requests;
mod synced;
mod unsynced;

use super::history::{History, HistoryError};
use super::hub::Shared;
use super::inbox::{StreamId, WakeReason};
use super::index::{Index, Membership, WatcherIndex};
use super::outbox::{Delivery, Full, Outbox, QueuePosition};
use super::payload::Chunk;
use super::prev_reader::PrevJob;
use super::report::Client;
use super::response::{Deferred, OwedPrevs, Response};
use super::slots::{Slots, Ticket};
use crate::command::Principal;
use crate::file_reads::without_file_reads;
use progress::ProgressRequest;
use quorate_types::Revision;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use synced::RecentBatches;
use unsynced::Unsynced;

/// Failed reads are retried after this many turns, even if the dispatcher is never idle.
const TURNS_BEFORE_RETRY: u32 = 64;

pub(super) struct Dispatcher {
    history: Arc<dyn History>,
    shared: Arc<Shared>,
    /// Every batch up to this revision was dispatched, or its watchers were sent to history.
    dispatched: Revision,
    streams: Vec<Option<Stream>>,
    watchers: Slots<Watcher>,
    index: Index,
    recent: RecentBatches,
    /// Watchers in state `Queued`.
    queued: Unsynced,
    /// Watchers in state `Queued` that wait for memory, because their next transaction is large.
    blocked: Unsynced,
    /// Watchers in state `Queued` whose read of history failed. A ticket may belong to a watcher that has changed its
    /// state since.
    retries: Vec<Ticket>,
    /// Streams whose read of previous pairs failed.
    prev_retries: Vec<StreamId>,
    turns_since_retry: u32,
    jobs_in_flight: usize,
    progress_requests: Vec<ProgressRequest>,
    /// Streams that have something new to send after this turn.
    touched: Vec<StreamId>,
    /// How many watchers are not synced.
    behind: u64,
}

struct Stream {
    outbox: Arc<Outbox>,
    principal: Principal,
    client: Client,
    /// One of its watchers was created while authentication was disabled.
    predates_auth: bool,
    /// Ids in use: live watchers, and those that compaction ended and the client has not cancelled yet.
    ids: BTreeMap<i64, Option<WatcherIndex>>,
    next_id: i64,
    parked: Vec<Ticket>,
    touched: bool,
    /// It ends with its last watcher, because it can never send again.
    is_half_closed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Synced,
    Queued,
    Reading,
    Parked,
}

/// Why a watcher did not get a chunk.
enum Blocked {
    /// Its own stream has no room.
    ByStream,
    /// See [`super::large_events`].
    ByMemory,
}

struct Watcher {
    id: i64,
    stream: StreamId,
    membership: Membership,
    state: State,
    no_put: bool,
    no_delete: bool,
    with_prev: bool,
    /// See [`OwedPrevs::from`].
    prevs_from: Revision,
    may_split: bool,
    notify: bool,
    /// Whether it had an event since the last progress tick.
    sent: bool,
    /// The first revision whose events it has not got yet.
    next: Revision,
    /// The start revision it requested, or the store's revision when it was created. It gets no progress below this.
    start: Revision,
    /// The queue position of its last events, so that the next ones can join them.
    last_position: QueuePosition,
}

impl Watcher {
    fn takes_all(&self) -> bool {
        !self.no_put && !self.no_delete
    }

    /// Whether the watcher may be notified that it has all events up to `revision`.
    fn has_all_through(&self, revision: Revision) -> bool {
        self.state == State::Synced && self.start <= revision && self.next <= revision.next()
    }
}

impl Dispatcher {
    pub(super) fn new(history: Arc<dyn History>, shared: Arc<Shared>) -> Self {
        let recent = RecentBatches::new(&shared.sizes);
        Self {
            dispatched: history.revision(),
            history,
            shared,
            streams: Vec::new(),
            watchers: Slots::default(),
            index: Index::default(),
            recent,
            queued: Unsynced::default(),
            blocked: Unsynced::default(),
            retries: Vec::new(),
            prev_retries: Vec::new(),
            turns_since_retry: 0,
            jobs_in_flight: 0,
            progress_requests: Vec::new(),
            touched: Vec::new(),
            behind: 0,
        }
    }

    /// One round: takes what has arrived in the inbox and handles it. True if there is more to do at once.
    pub(super) fn turn(&mut self, retry: bool) -> bool {
        without_file_reads(|| self.handle_inbox(retry))
    }

    fn handle_inbox(&mut self, retry: bool) -> bool {
        let work = self.shared.inbox.take();
        if let Some(revision) = work.missed {
            self.skip_to(revision);
        }
        if work.resync {
            self.recent.clear();
            self.skip_to(self.history.revision());
        }
        // Before the batches, because users who have lost a right must not see what was written since.
        if work.reauthorize || work.resync {
            self.reauthorize_all();
        }
        for request in work.requests {
            self.request(request);
        }
        for reply in work.replies {
            self.jobs_in_flight -= 1;
            self.take_reply(reply);
        }
        self.dispatch(work.batches);
        if work.evict_slow {
            self.evict_slow();
        }
        if work.tick {
            self.notify_progress();
        }
        self.reply_to_progress();
        self.turns_since_retry += 1;
        if retry || self.turns_since_retry >= TURNS_BEFORE_RETRY {
            self.turns_since_retry = 0;
            for ticket in std::mem::take(&mut self.retries) {
                self.enqueue(ticket);
            }
            for stream in std::mem::take(&mut self.prev_retries) {
                self.touch(stream);
            }
        }
        self.serve_blocked();
        self.serve_queued();
        self.shared.counters.behind.store(self.behind, Ordering::Relaxed);
        for id in std::mem::take(&mut self.touched) {
            if let Some(Some(stream)) = self.streams.get_mut(id as usize) {
                stream.touched = false;
                stream.outbox.wake();
                if stream.is_half_closed && stream.ids.values().all(Option::is_none) {
                    stream.outbox.finish();
                }
                if stream.outbox.claim_prevs() {
                    let outbox = Arc::clone(&stream.outbox);
                    self.shared.prev_jobs.push(PrevJob { stream: id, outbox });
                }
            }
        }
        self.queued.has_more()
    }

    pub(super) fn wait(&self, at_most: Option<Duration>) -> WakeReason {
        self.shared.inbox.wait(at_most)
    }

    pub(super) fn history(&self) -> &dyn History {
        self.history.as_ref()
    }

    pub(super) fn has_retries(&self) -> bool {
        !self.retries.is_empty() || !self.prev_retries.is_empty()
    }

    pub(super) fn has_work(&self) -> bool {
        self.shared.inbox.has_work()
    }

    /// Stops all streams. They still hand out what is queued.
    pub(super) fn end(&mut self) {
        // Streams may have been opened since the last turn. They must end too.
        for request in self.shared.inbox.take().requests {
            self.request(request);
        }
        for stream in self.streams.iter().flatten() {
            stream.outbox.end();
        }
    }

    /// The store's revision, but never older than the last dispatched batch.
    fn revision(&self) -> Revision {
        self.history.revision().max(self.dispatched)
    }

    fn stream_mut(&mut self, id: StreamId) -> Option<&mut Stream> {
        self.streams.get_mut(id as usize)?.as_mut()
    }

    /// Marks the stream, so that its task is woken once at the end of this turn, whatever has been queued.
    fn touch(&mut self, id: StreamId) {
        if let Some(Some(stream)) = self.streams.get_mut(id as usize)
            && !stream.touched
        {
            stream.touched = true;
            self.touched.push(id);
        }
    }

    /// Queues the events of the chunk that the watcher wants. The watcher then has all its events up to `through`, or up to
    /// the last of these if that is `None`. The response's header names that revision.
    fn deliver(&mut self, at: WatcherIndex, chunk: &Arc<Chunk>, through: Option<Revision>) -> Result<(), Blocked> {
        let ticket = self.watchers.ticket(at);
        let Some(watcher) = self.watchers.get_mut(at) else {
            return Ok(());
        };
        let tailored;
        let mut chunk = chunk;
        if !chunk.is_unread() && (!watcher.takes_all() || watcher.next > chunk.first()) {
            let wanted = |change: &&Arc<super::payload::Change>| {
                let filtered = if change.is_put() {
                    watcher.no_put
                } else {
                    watcher.no_delete
                };
                !filtered && change.revision() >= watcher.next
            };
            match Chunk::new(chunk.changes.iter().filter(wanted).cloned().collect()) {
                Some(some) => tailored = Arc::new(some),
                None => return Ok(()),
            }
            chunk = &tailored;
        }
        let with_prev = watcher.with_prev;
        let unread;
        if with_prev && chunk.bytes(true) > self.shared.sizes.transaction_bytes_max.get() {
            if chunk.revisions > 1 {
                return self.deliver_each(at, &Chunk::split(&chunk.changes, 1), through);
            }
            unread = Arc::new(Chunk::unread(chunk.first(), chunk.events));
            chunk = &unread;
        }
        let mut deferred = None;
        if chunk.is_unread() {
            debug_assert!(watcher.next <= chunk.first());
            let Some(group) = self.index.group(watcher.membership.group) else {
                return Ok(());
            };
            deferred = Some(Box::new(Deferred {
                watcher: ticket,
                revision: chunk.first(),
                range: group.range.clone(),
                no_put: watcher.no_put,
                no_delete: watcher.no_delete,
                prevs_from: with_prev.then_some(watcher.prevs_from),
            }));
        }
        let Some(Some(stream)) = self.streams.get_mut(watcher.stream as usize) else {
            return Ok(());
        };
        if !self.shared.admit(chunk, with_prev) {
            if chunk.revisions == 1 {
                return Err(Blocked::ByMemory);
            }
            return self.deliver_each(at, &Chunk::split(&chunk.changes, 1), through);
        }
        let delivered = stream.outbox.deliver(Delivery {
            watch_id: watcher.id,
            header: through.unwrap_or(chunk.last()),
            chunk,
            with_prev,
            may_split: watcher.may_split,
            deferred,
            owed: watcher.with_prev.then_some(OwedPrevs {
                watcher: ticket,
                from: watcher.prevs_from,
            }),
            join: watcher.last_position,
        });
        watcher.last_position = delivered.map_err(|Full| Blocked::ByStream)?;
        watcher.sent = true;
        if !stream.touched {
            stream.touched = true;
            self.touched.push(watcher.stream);
        }
        Ok(())
    }

    /// Delivers chunks in order. If one does not fit, the watcher continues there.
    fn deliver_each(
        &mut self,
        at: WatcherIndex,
        chunks: &[Arc<Chunk>],
        through: Option<Revision>,
    ) -> Result<(), Blocked> {
        for (place, chunk) in chunks.iter().enumerate() {
            let is_last = place + 1 == chunks.len();
            self.deliver(at, chunk, through.filter(|_| is_last))?;
            if let Some(watcher) = self.watchers.get_mut(at) {
                watcher.next = watcher.next.max(chunk.last().next());
            }
        }
        Ok(())
    }

    fn set_state(&mut self, at: WatcherIndex, state: State) {
        if let Some(watcher) = self.watchers.get_mut(at) {
            self.behind += u64::from(state != State::Synced);
            self.behind -= u64::from(watcher.state != State::Synced);
            watcher.state = state;
        }
    }

    /// The watcher continues at its `next` when it is no longer blocked.
    fn hold_back(&mut self, at: WatcherIndex, blocked: Blocked) {
        match blocked {
            Blocked::ByStream => self.park(at),
            Blocked::ByMemory => self.wait_for_memory(at),
        }
    }

    /// The watcher waits until its stream's outbox reports that it has room.
    fn park(&mut self, at: WatcherIndex) {
        self.set_state(at, State::Parked);
        let ticket = self.watchers.ticket(at);
        let Some(stream) = self.watchers.get(at).map(|watcher| watcher.stream) else {
            return;
        };
        if let Some(stream) = self.stream_mut(stream) {
            stream.parked.push(ticket);
        }
    }

    fn queue(&mut self, at: WatcherIndex) {
        self.set_state(at, State::Queued);
        self.enqueue(self.watchers.ticket(at));
    }

    fn queue_later(&mut self, at: WatcherIndex) {
        self.set_state(at, State::Queued);
        self.retries.push(self.watchers.ticket(at));
    }

    /// Removes the watcher, except from its stream's list of ids.
    fn forget(&mut self, at: WatcherIndex) -> Option<Watcher> {
        let watcher = self.watchers.remove(at)?;
        self.behind -= u64::from(watcher.state != State::Synced);
        if let Some(moved) = self.index.leave(watcher.membership, watcher.with_prev)
            && let Some(moved) = self.watchers.get_mut(moved)
        {
            moved.membership.position = watcher.membership.position;
        }
        self.shared.counters.watchers.fetch_sub(1, Ordering::Relaxed);
        Some(watcher)
    }

    /// Ends a watcher that needs compacted revisions.
    fn cancel_compacted(&mut self, at: WatcherIndex, compacted: i64) {
        self.cancel_because(at, |id, _| Response::compacted(id, compacted));
    }

    /// Ends the watchers whose user may not read their range any more.
    fn reauthorize_all(&mut self) {
        let mut ended = Vec::new();
        for stream in self.streams.iter().flatten() {
            let reader = self.history.reader(&stream.principal);
            let ended_before = ended.len();
            for at in stream.ids.values().flatten() {
                let group = self.watchers.get(*at).map(|watcher| watcher.membership.group);
                let group = group.and_then(|group| self.index.group(group));
                if let Some(refusal) = group.and_then(|group| reader.refusal(&group.range)) {
                    ended.push((*at, refusal));
                }
            }
            if stream.predates_auth && ended.len() > ended_before {
                self.prepare_resumption(stream);
            }
        }
        for (at, refusal) in ended {
            let build_response = |id, revision| Response::forbidden(id, revision, refusal);
            self.cancel_because(at, build_response);
        }
    }

    /// Cancels a watcher with a response that is built from its id and the revision up to which it has all events. Its
    /// id stays in use until the client cancels it.
    fn cancel_because(&mut self, at: WatcherIndex, build_response: impl FnOnce(i64, Revision) -> Response) {
        let Some(watcher) = self.forget(at) else {
            return;
        };
        let revision = if watcher.has_all_through(self.dispatched) {
            self.dispatched
        } else {
            Revision(watcher.next.0 - 1).min(self.revision())
        };
        if let Some(stream) = self.stream_mut(watcher.stream) {
            stream.ids.insert(watcher.id, None);
            stream.outbox.push_cancelled(build_response(watcher.id, revision));
        }
        self.touch(watcher.stream);
    }

    fn report(&self, error: &HistoryError) {
        self.shared.options.observer.history_failed(error);
    }
}

impl fmt::Debug for Dispatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dispatcher")
            .field("dispatched", &self.dispatched)
            .field("behind", &self.behind)
            .finish_non_exhaustive()
    }
}
