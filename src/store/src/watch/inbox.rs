//! The queue of the dispatcher: batches from apply, requests from streams, replies from the history reader.
//!
//! There is one lock. Every thread holds it only for a few pushes, so that the applying thread is never delayed.

use super::catch_up::Reply;
use super::outbox::Outbox;
use super::report::{Client, ReportRequest};
use super::slots::Ticket;
use crate::command::Principal;
use crate::event::{Event, EventBatch, EventKind};
use crate::simulation_hooks::OnWork;
use parking_lot::{Condvar, Mutex};
use quorate_room::Ceiling;
use quorate_types::proto::etcdserverpb::WatchCreateRequest;
use quorate_types::{Revision, Status};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Limits for one round of the dispatcher, so that requests and replies don't wait too long.
const ROUND_BATCHES: usize = 512;
const ROUND_BYTES: usize = 1 << 20;

/// The id of a stream. It is reused after the dispatcher has removed the stream.
pub(super) type StreamId = u32;

#[derive(Debug)]
pub(super) enum Request {
    Open(StreamId, Arc<Outbox>),
    /// The user of the stream's watchers, from now on.
    SetPrincipal(StreamId, Principal),
    /// The client of the stream, for [`Request::Report`].
    SetClient(StreamId, Box<Client>),
    Report(Box<ReportRequest>),
    Create(StreamId, WatchCreateRequest),
    /// A create request that was refused before it came here, for lack of permission. Its response is sent in order
    /// with the others.
    Refuse(StreamId, Status),
    Cancel(StreamId, i64),
    Progress(StreamId),
    /// The client sends no more requests.
    HalfClose(StreamId),
    /// The stream's outbox has room again.
    Drained(StreamId),
    /// There is memory for large events again.
    MemoryFreed,
    /// Previous pairs for the stream could not be read.
    PrevsFailed(StreamId),
    /// Compaction has taken a watcher's events up to this revision, or their previous pairs, before they were sent.
    Overtaken(Ticket, Revision),
    Close(StreamId),
}

#[derive(Debug)]
pub(super) struct Inbox {
    state: Mutex<State>,
    arrived: Condvar,
    /// Also called when there is work, for a hub without threads.
    on_work: Option<OnWork>,
    bytes_max: Ceiling,
}

#[derive(Debug, Default)]
struct State {
    batches: VecDeque<Arc<EventBatch>>,
    batch_bytes: usize,
    requests: Vec<Request>,
    replies: Vec<Reply>,
    /// Batches were dropped up to this revision.
    missed: Option<Revision>,
    /// A snapshot has replaced the store.
    resync: bool,
    /// Users may have lost permissions.
    reauthorize: bool,
    tick: bool,
    evict_slow: bool,
    streams: usize,
    free: Vec<StreamId>,
    next: StreamId,
    /// The dispatcher waits on `arrived` and must be notified.
    asleep: bool,
    stopped: bool,
}

/// The work that the dispatcher takes for one round.
#[derive(Debug, Default)]
pub(super) struct Work {
    pub(super) batches: Vec<Arc<EventBatch>>,
    pub(super) requests: Vec<Request>,
    pub(super) replies: Vec<Reply>,
    pub(super) missed: Option<Revision>,
    pub(super) resync: bool,
    pub(super) reauthorize: bool,
    pub(super) tick: bool,
    pub(super) evict_slow: bool,
}

/// The reason why the dispatcher was woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WakeReason {
    Work,
    Timeout,
    Stop,
}

/// Rough memory of a batch. The capacity counts, because most batches have one event and room for four.
pub(super) fn size(batch: &EventBatch) -> usize {
    const BATCH_OVERHEAD: usize = 128;
    // Key and value share one allocation.
    const PAIR_OVERHEAD: usize = 48;
    let pair = |event: &Event| match &event.kind {
        EventKind::Put { value, .. } => event.key.len() + value.len(),
        EventKind::Delete => event.key.len(),
    };
    let events = batch
        .events
        .iter()
        .map(|event| PAIR_OVERHEAD + pair(event))
        .sum::<usize>();
    BATCH_OVERHEAD + batch.events.capacity() * size_of::<Event>() + events
}

impl Inbox {
    pub(super) fn new(bytes_max: Ceiling, on_work: Option<OnWork>) -> Self {
        Self {
            state: Mutex::default(),
            arrived: Condvar::new(),
            on_work,
            bytes_max,
        }
    }

    pub(super) fn publish(&self, batches: Vec<Arc<EventBatch>>) {
        let Some(last) = batches.last().map(|batch| batch.revision) else {
            return;
        };
        let mut state = self.state.lock();
        if state.streams == 0 {
            // No stream is open, so no watcher needs the events. The dispatcher needs the revision when the first
            // stream opens.
            let dropped = std::mem::take(&mut state.batches);
            state.batch_bytes = 0;
            state.missed = Some(last);
            drop(state);
            return drop(dropped);
        }
        state.batch_bytes += batches.iter().map(|batch| size(batch)).sum::<usize>();
        state.batches.extend(batches);
        let mut dropped = VecDeque::new();
        if state.batch_bytes > self.bytes_max.get() {
            dropped = std::mem::take(&mut state.batches);
            state.batch_bytes = 0;
            state.missed = Some(last);
        }
        self.wake(state);
        drop(dropped);
    }

    pub(super) fn request(&self, request: Request) {
        let mut state = self.state.lock();
        if matches!(request, Request::Close(_)) {
            state.streams -= 1;
        }
        state.requests.push(request);
        self.wake(state);
    }

    /// Registers a stream. From now on published batches are kept.
    pub(super) fn open(&self, outbox: Arc<Outbox>) -> StreamId {
        let mut state = self.state.lock();
        let id = state.free.pop().unwrap_or_else(|| {
            state.next += 1;
            state.next - 1
        });
        if state.stopped {
            // The dispatcher may have ended already, so it would never end this stream.
            outbox.end();
        }
        state.streams += 1;
        state.requests.push(Request::Open(id, outbox));
        self.wake(state);
        id
    }

    pub(super) fn free(&self, id: StreamId) {
        self.state.lock().free.push(id);
    }

    pub(super) fn reply(&self, reply: Reply) {
        let mut state = self.state.lock();
        state.replies.push(reply);
        self.wake(state);
    }

    pub(super) fn tick(&self) {
        let mut state = self.state.lock();
        state.tick = true;
        self.wake(state);
    }

    pub(super) fn evict_slow(&self) {
        let mut state = self.state.lock();
        state.evict_slow = true;
        self.wake(state);
    }

    pub(super) fn resync(&self) {
        let mut state = self.state.lock();
        let dropped = std::mem::take(&mut state.batches);
        state.batch_bytes = 0;
        state.resync = true;
        self.wake(state);
        drop(dropped);
    }

    pub(super) fn reauthorize(&self) {
        let mut state = self.state.lock();
        state.reauthorize = true;
        self.wake(state);
    }

    pub(super) fn stop(&self) {
        let mut state = self.state.lock();
        state.stopped = true;
        self.wake(state);
    }

    fn wake(&self, mut state: parking_lot::MutexGuard<'_, State>) {
        let asleep = std::mem::replace(&mut state.asleep, false);
        drop(state);
        if asleep {
            self.arrived.notify_one();
        }
        if let Some(on_work) = &self.on_work {
            on_work.call();
        }
    }

    pub(super) fn has_work(&self) -> bool {
        let state = self.state.lock();
        !state.stopped && state.has_work()
    }

    #[cfg(any(test, feature = "testing"))]
    pub(super) fn is_stopped(&self) -> bool {
        self.state.lock().stopped
    }

    pub(super) fn take(&self) -> Work {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let mut work = Work {
            batches: Vec::new(),
            requests: std::mem::take(&mut state.requests),
            replies: std::mem::take(&mut state.replies),
            missed: state.missed.take(),
            resync: std::mem::take(&mut state.resync),
            reauthorize: std::mem::take(&mut state.reauthorize),
            tick: std::mem::take(&mut state.tick),
            evict_slow: std::mem::take(&mut state.evict_slow),
        };
        let mut bytes = 0;
        while bytes < ROUND_BYTES
            && work.batches.len() < ROUND_BATCHES
            && let Some(batch) = state.batches.pop_front()
        {
            bytes += size(&batch);
            work.batches.push(batch);
        }
        state.batch_bytes = if state.batches.is_empty() {
            0
        } else {
            state.batch_bytes - bytes
        };
        work
    }

    /// Sleeps until there is work, or for at most `at_most`.
    pub(super) fn wait(&self, at_most: Option<Duration>) -> WakeReason {
        let mut state = self.state.lock();
        let mut woken = WakeReason::Work;
        while !state.stopped && !state.has_work() {
            state.asleep = true;
            match at_most {
                Some(at_most) => {
                    if self.arrived.wait_for(&mut state, at_most).timed_out() {
                        woken = WakeReason::Timeout;
                        break;
                    }
                }
                None => self.arrived.wait(&mut state),
            }
        }
        state.asleep = false;
        if state.stopped { WakeReason::Stop } else { woken }
    }
}

impl State {
    fn has_work(&self) -> bool {
        !self.batches.is_empty()
            || !self.requests.is_empty()
            || !self.replies.is_empty()
            || self.resync
            || self.reauthorize
            || self.tick
            || self.evict_slow
            // Batches that were missed without an open stream can wait for the first stream.
            || (self.missed.is_some() && self.streams > 0)
    }
}
