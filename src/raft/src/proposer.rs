//! Collects commands into batches and gets the batches into the log.
//!
//! The caller's thread encodes its command into the open batch. The proposer takes the batch as soon as a slot is free.
//! Commands that arrive while earlier batches are being written join the next one. So a single client waits for one
//! sync, and a thousand clients share one. Only a batch that is much smaller than usual waits a little for more.
//!
//! ```text
//!   propose ─► open batch ─► flight ──┬─ this member leads ──► openraft
//!                              ▲      └─ another does ───────► Forward to it
//!                              └── came back, or the leader changed: sent again
//!   applied here ─► its waiters are answered
//! ```
//!
//! A batch may be sent several times, to this leader and to the next, because the proposer cannot know whether an entry
//! that was appended somewhere will commit. The batch is applied once: it names its origin, and the state machine skips
//! a batch that it has applied before. So the outcome of a batch is known only when this member applies it.

mod queue;

use crate::batch::{Batch, Origin};
use crate::flights::{Flight, Flights};
use crate::leadership::{Leadership, Led};
use crate::peer::clocks::Clocks;
use crate::peer::{Answer, BoxFuture, Lane, Network, PeerError, Request};
use crate::space::LogSpace;
use crate::time::Time;
use crate::types::{FnResponder, RaftHandle, TypeConfig};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::error::ClientWriteError;
use openraft::raft::ClientWriteResult;
use parking_lot::Mutex;
use queue::{Building, Queue, Slots};
use quorate_store::command::{Command, Effect, Outcome, Principal};
#[cfg(feature = "planted")]
use quorate_store::planted::{self, Bug};
use quorate_types::proto::quorate::peer::{Forward, Moment, forward_answer::Fate};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// How often the proposer checks whether the next log segment is ready, when a batch has no room without it.
const SEGMENT_POLL: Duration = Duration::from_millis(1);

/// A returned batch is sent to the same leader again after this time, and to a new leader at once.
const RESEND_DELAY: Duration = Duration::from_millis(5);

/// How often the proposer looks for batches whose callers have given up.
const ABANDONED_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Limits for the commands and bytes in the queue. With more, answers would take a minute, when clients have no use for
/// them any more.
///
/// etcd refuses requests when 5000 entries are committed and not applied. Here thousands of commands share an entry,
/// and apply is never more than [`queue::BATCHES_IN_FLIGHT`] behind. So the commands that wait are not in the log yet,
/// and what they cost is memory.
const QUEUED_COMMANDS_MAX: usize = 100_000;
pub const QUEUED_BYTES: usize = 256 << 20;

/// Why a command has no outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("too many commands wait to be written")]
    TooManyRequests,
    #[error("no disk space left for the log; nothing was proposed")]
    NoSpace,
    /// The command may have been executed, or may still be.
    #[error("the command's fate is unknown")]
    Unknown,
    #[error("the node is stopping")]
    Stopped,
}

/// Gets the outcome of a command when this member has applied it.
pub type Answered = oneshot::Receiver<Result<Outcome, ProposeError>>;

/// This member and this start of its process, as batches name them.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProposerId {
    pub member: u64,
    pub boot: u64,
}

/// Accepts commands. Shared by all request handlers.
pub struct Proposer {
    whose: ProposerId,
    clocks: Arc<Clocks>,
    time: Arc<Time>,
    queued_bytes_max: usize,
    flights: Mutex<Flights>,
    space: LogSpace,
    queue: Mutex<Queue>,
    wake: Notify,
    slots: Slots,
    stopped: AtomicBool,
    /// True while leadership is being transferred: no batch is handed to consensus.
    held: AtomicBool,
    sequence: AtomicU64,
    /// Commands accepted and not yet answered. Incremented with the queue locked, so that [`Proposer::close`] misses
    /// none.
    pending: AtomicUsize,
    failed: AtomicU64,
    /// Bytes of other members' batches that were handed to openraft here and have no result yet.
    forwarded: AtomicUsize,
}

/// What is needed to send batches to the leader.
pub(crate) struct RaftLinks {
    pub raft: RaftHandle,
    pub network: Arc<dyn Network>,
    pub led: Led,
}

/// The result of a forwarded batch: its sequence number, the leader that it was sent to, and the answer.
type Forwarded = BoxFuture<(u64, Leadership, Result<Answer, PeerError>)>;

impl Proposer {
    pub(crate) fn new(
        whose: ProposerId,
        space: LogSpace,
        clocks: Arc<Clocks>,
        time: Arc<Time>,
        queued_bytes_max: usize,
    ) -> Self {
        Self {
            whose,
            clocks,
            time,
            queued_bytes_max,
            flights: Mutex::default(),
            space,
            queue: Mutex::default(),
            wake: Notify::new(),
            slots: Slots::default(),
            stopped: AtomicBool::new(false),
            held: AtomicBool::new(false),
            sequence: AtomicU64::new(1),
            pending: AtomicUsize::new(0),
            failed: AtomicU64::new(0),
            forwarded: AtomicUsize::new(0),
        }
    }

    /// Queues a command. The receiver gets the outcome when this member has applied the command. Dropping the receiver
    /// does not cancel the command.
    pub fn propose(&self, command: &Command) -> Result<Answered, ProposeError> {
        self.propose_for(&Principal::Unnamed, command, || false)
    }

    /// Like [`Proposer::propose`], for a command that a principal has given. Only members of feature level
    /// [`AUTH_KNOWN`](quorate_store::command::AUTH_KNOWN) can apply it.
    pub fn propose_for(
        &self,
        principal: &Principal,
        command: &Command,
        is_stale: fn() -> bool,
    ) -> Result<Answered, ProposeError> {
        let (tx, rx) = oneshot::channel();
        let grows_store = Effect::of(command) == Effect::Grows;
        let wakes = {
            let mut queue = self.queue.lock();
            if self.stopped.load(Ordering::Acquire) {
                return Err(ProposeError::Stopped);
            }
            // The time is read before the check, so a pause after the check makes the batch expire.
            let now = Instant::now();
            let admitted = match is_stale() {
                true => Err(ProposeError::Unknown),
                false => self.admit(&queue, command, grows_store),
            };
            if let Err(refused) = admitted {
                self.failed.fetch_add(1, Ordering::Relaxed);
                return Err(refused);
            }
            self.pending.fetch_add(1, Ordering::Relaxed);
            queue.push(principal, command, grows_store, tx, now)
        };
        if wakes {
            self.wake.notify_one();
        }
        Ok(rx)
    }

    /// Called with the queue locked, so that several callers cannot all claim the same last room.
    fn admit(&self, queue: &Queue, command: &Command, grows_store: bool) -> Result<(), ProposeError> {
        if queue.commands >= QUEUED_COMMANDS_MAX || queue.bytes >= self.queued_bytes_max {
            return Err(ProposeError::TooManyRequests);
        }
        if !self
            .space
            .admits(grows_store, command.encoded_len(), queue.outstanding())
        {
            return Err(ProposeError::NoSpace);
        }
        Ok(())
    }

    /// True if the log has no room to spare and can't get more. The remaining room is reserved for commands that free
    /// space.
    pub fn is_log_full(&self) -> bool {
        self.space.is_full(self.queue.lock().outstanding())
    }

    /// The log can get more space when it needs some.
    pub(crate) fn log_grows(&self) -> bool {
        self.space.grows()
    }

    /// Commands that wait for their outcome.
    pub fn pending(&self) -> usize {
        self.pending.load(Ordering::Relaxed)
    }

    /// Commands that ended without an outcome.
    pub fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// Refuses new commands. Accepted commands are still sent and answered.
    pub(crate) fn close(&self) {
        let _queue = self.queue.lock();
        self.stopped.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    /// True once no command is queued or in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.pending.load(Ordering::Acquire) == 0
    }

    /// Keeps batches in the queue while leadership is transferred, so that they are sent to the next leader.
    pub(crate) fn hold(&self, held: bool) {
        if self.held.swap(held, Ordering::AcqRel) != held {
            self.wake.notify_one();
        }
    }

    /// Sends batches to the leader until the proposer is closed and empty.
    pub(crate) async fn run(self: Arc<Self>, mut links: RaftLinks) {
        let mut forwarded = FuturesUnordered::<Forwarded>::new();
        let mut give_up = tokio::time::interval(ABANDONED_CHECK_INTERVAL);
        loop {
            let led = *links.led.borrow_and_update();
            let open = led.leader.is_some() && !self.held.load(Ordering::Acquire);
            if open {
                // Batches that the last leader did not finish, and returned ones.
                let to_resend = self.flights.lock().to_resend(led, Instant::now());
                for sequence in to_resend {
                    self.send(sequence, led, &links, &mut forwarded).await;
                }
                while let Some(sequence) = self.next_batch() {
                    self.send(sequence, led, &links, &mut forwarded).await;
                }
            }
            if self.stopped.load(Ordering::Acquire) && self.is_idle() {
                return;
            }
            let retry = self.flights.lock().next_attempt();
            let waits = !self.queue.lock().batches.is_empty();
            let next = self.slots.next().filter(|_| waits);
            let retry = retry.into_iter().chain(next).min().filter(|_| open);
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                Some((sequence, to, answer)) = forwarded.next() => self.forwarded(sequence, to, answer),
                changed = links.led.changed() => if changed.is_err() {
                    // Consensus has ended, so no batch will be applied any more.
                    return;
                },
                () = sleep_until(retry) => {}
                _ = give_up.tick() => self.give_up(),
            }
        }
    }

    /// Takes the next batch out of the queue, if there is one and a slot is free.
    fn next_batch(&self) -> Option<u64> {
        loop {
            let gathered = self.queue.lock().gathered()?;
            if !self.slots.try_take(gathered) {
                return None;
            }
            let Some(building) = self.queue.lock().pop() else {
                self.slots.give_back();
                return None;
            };
            let Building {
                buffer,
                waiters,
                queued_at,
                grows_store,
                level,
            } = building;
            let bytes = Batch::commands_len(&buffer);
            let origin = Origin {
                member: self.whose.member,
                boot: self.whose.boot,
                sequence: self.sequence.fetch_add(1, Ordering::Relaxed),
            };
            let flight = Flight {
                batch: Batch::seal(buffer, origin, level),
                waiters,
                bytes,
                grows_store,
                queued_at,
                sent: None,
                handed_over: 0,
                back_from: None,
                not_before: Instant::now(),
            };
            // While no leader was known, its callers may have given up.
            if flight.is_expired(self.clocks.life()) {
                self.end(flight, ProposeError::Unknown);
                continue;
            }
            self.flights.lock().insert(flight);
            return Some(origin.sequence);
        }
    }

    /// Sends a batch to the leader.
    async fn send(
        self: &Arc<Self>,
        sequence: u64,
        led: Leadership,
        links: &RaftLinks,
        forwarded: &mut FuturesUnordered<Forwarded>,
    ) {
        let here = led.leader == Some(self.whose.member);
        let Some((batch, bytes, grows_store, queued_at)) = self.depart(sequence, led, !here) else {
            return;
        };
        if !here {
            let Some(leader) = led.leader else {
                return;
            };
            let request = Request::Forward(Forward {
                batch: batch.payload(),
                grows_store,
                since: self.clocks.date(leader, queued_at),
            });
            let reply = links.network.call(leader, Lane::Log, request);
            forwarded.push(Box::pin(async move {
                let answer = reply.await.unwrap_or(Err(PeerError::Lost { to: leader }));
                (sequence, led, answer)
            }));
            return;
        }
        if !self.finds_room(bytes, grows_store, bytes).await {
            self.refused_for_space(sequence);
            return;
        }
        let Some(batch) = self.time.stamp(batch) else {
            // This member has not applied everything from before its term yet.
            self.came_back(sequence, led, true);
            return;
        };
        if let Some(flight) = self.flights.lock().get_mut(sequence) {
            flight.handed_over += 1;
        }
        let respond = self.responder(sequence, led);
        if links.raft.client_write_ff(batch, Some(respond)).await.is_err() {
            self.fail(sequence, ProposeError::Stopped);
        }
    }

    /// Notes the leader that a batch is sent to. `None`: the batch has been answered meanwhile, or is too old.
    fn depart(&self, sequence: u64, led: Leadership, handed_over: bool) -> Option<(Batch, usize, bool, Instant)> {
        let mut flights = self.flights.lock();
        let flight = flights.get_mut(sequence)?;
        // A leader that was cut off may have had it and return it an hour later.
        if flight.is_expired(self.clocks.life()) {
            drop(flights);
            self.fail(sequence, ProposeError::Unknown);
            return None;
        }
        flight.sent = Some(led);
        flight.handed_over += u32::from(handed_over);
        Some((flight.batch.clone(), flight.bytes, flight.grows_store, flight.queued_at))
    }

    /// Handles the leader's answer to a forwarded batch.
    fn forwarded(&self, sequence: u64, to: Leadership, answer: Result<Answer, PeerError>) {
        let fate = match answer {
            Ok(Answer::Forward(answer)) => answer.fate(),
            // The batch was certainly not sent.
            Err(PeerError::Unreachable { .. } | PeerError::Refused { .. }) => Fate::NotLeader,
            Ok(_) | Err(PeerError::Lost { .. }) => Fate::Unknown,
        };
        match fate {
            // This member answers the callers when it applies the batch.
            Fate::Applied => {}
            Fate::Unknown => self.came_back(sequence, to, true),
            Fate::NotLeader => self.came_back(sequence, to, false),
            Fate::TooOld => self.fail(sequence, ProposeError::Unknown),
            Fate::NoSpace => {
                self.came_back(sequence, to, false);
                self.refused_for_space(sequence);
            }
        }
    }

    /// Lets a returned batch be sent again, unless it was sent to another leader meanwhile.
    fn came_back(&self, sequence: u64, from: Leadership, handed_over: bool) {
        {
            let mut flights = self.flights.lock();
            let Some(flight) = flights.get_mut(sequence) else {
                return;
            };
            if !handed_over {
                flight.handed_over = flight.handed_over.saturating_sub(1);
            }
            if flight.sent != Some(from) {
                return;
            }
            flight.sent = None;
            flight.back_from = Some(from);
            flight.not_before = Instant::now() + RESEND_DELAY;
        }
        self.wake.notify_one();
    }

    /// Handles a batch that the log has no room for. Only a batch that was never handed over is certainly in no log and
    /// can be refused. Any other batch is sent again.
    fn refused_for_space(&self, sequence: u64) {
        let certain = {
            let mut flights = self.flights.lock();
            let Some(flight) = flights.get_mut(sequence) else {
                return;
            };
            flight.back_from = flight.sent.take().or(flight.back_from);
            flight.not_before = Instant::now() + RESEND_DELAY;
            flight.handed_over == 0
        };
        if certain {
            self.fail(sequence, ProposeError::NoSpace);
        }
    }

    /// Drops batches whose callers have all given up. A batch that a leader has stays, because it may still be applied.
    fn give_up(&self) {
        let life = self.clocks.life();
        let over = self
            .flights
            .lock()
            .take_if(|_, flight| flight.sent.is_none() && flight.is_expired(life));
        for flight in over {
            self.end(flight, ProposeError::Unknown);
        }
        let expired = self.queue.lock().expire(life);
        self.failed.fetch_add(expired.len() as u64, Ordering::Relaxed);
        self.answered(expired.len());
        for waiter in expired {
            let _ = waiter.send(Err(ProposeError::Unknown));
        }
    }

    /// True if a caller in this process waits for the outcomes of a batch. Once the batch is committed, no new caller
    /// can appear.
    pub(crate) fn has_callers(&self, origin: Origin) -> bool {
        self.is_own(origin) && self.flights.lock().contains(origin.sequence)
    }

    /// The number that the next batch of this process will have.
    pub fn next_sequence(&self) -> u64 {
        self.sequence.load(Ordering::Relaxed)
    }

    fn is_own(&self, origin: Origin) -> bool {
        origin.member == self.whose.member && origin.boot == self.whose.boot
    }

    /// Waits until the log has room for a batch. The commands were accepted when the disk may still have had room. An
    /// entry that does not fit would end the node. This batch is not handed over yet, so it can wait, and can be
    /// refused with certainty. `counted`: the part of `bytes` that is in `in_flight` already, because the batch is this
    /// member's own.
    async fn finds_room(&self, bytes: usize, grows_store: bool, counted: usize) -> bool {
        loop {
            let before = self.queue.lock().in_flight.saturating_sub(counted);
            let before = before.saturating_add(self.forwarded.load(Ordering::Acquire));
            if self.space.has(grows_store, bytes, before) {
                return true;
            }
            // No segment is being prepared: either the log has got its next one, or the disk has no space for it.
            if !self.space.is_preparing() || !self.space.grows() {
                return self.space.grows();
            }
            tokio::time::sleep(SEGMENT_POLL).await;
        }
    }

    /// Hands another member's batch to consensus if this member leads. Returns when the batch is applied here or lost.
    pub(crate) async fn accept(
        self: Arc<Self>,
        raft: RaftHandle,
        batch: Batch,
        grows_store: bool,
        since: Option<Moment>,
    ) -> Fate {
        let bytes = batch.len();
        if self.stopped.load(Ordering::Acquire) || self.held.load(Ordering::Acquire) {
            return Fate::NotLeader;
        }
        if !self.finds_room(bytes, grows_store, 0).await {
            return Fate::NoSpace;
        }
        // Checked last, so that every delay counts, on the way and here.
        #[cfg(feature = "planted")]
        let since = since.filter(|_| !planted::is(Bug::OldBatchTaken));
        match since.map(|since| self.clocks.age(since)) {
            Some(Some(age)) if age > self.clocks.life() => return Fate::TooOld,
            // Dated by the clock of an earlier process of this member. The sender repeats it with a date of the present
            // one.
            Some(None) => return Fate::NotLeader,
            _ => {}
        }
        let Some(batch) = self.time.stamp(batch) else {
            return Fate::NotLeader;
        };
        self.forwarded.fetch_add(bytes, Ordering::AcqRel);
        let (tell, told) = oneshot::channel();
        let proposer = self.clone();
        let respond = FnResponder(Box::new(move |result: ClientWriteResult<TypeConfig>| {
            proposer.forwarded.fetch_sub(bytes, Ordering::AcqRel);
            let _ = tell.send(match result {
                Ok(_) => Fate::Applied,
                // This version of openraft returns `ForwardToLeader` only if it has appended nothing.
                Err(ClientWriteError::ForwardToLeader(_)) => Fate::NotLeader,
                Err(_) => Fate::Unknown,
            });
        }));
        match raft.client_write_ff(batch, Some(respond)).await {
            Ok(()) => told.await.unwrap_or(Fate::Unknown),
            Err(_) => Fate::Unknown,
        }
    }

    /// Answers the callers of a batch that was applied here.
    pub(crate) fn applied(&self, origin: Origin, outcomes: impl Iterator<Item = Outcome>) {
        if !self.is_own(origin) {
            return;
        }
        let Some(flight) = self.flights.lock().take(origin.sequence) else {
            return;
        };
        self.settled(&flight);
        for (waiter, outcome) in flight.waiters.into_iter().zip(outcomes) {
            let _ = waiter.send(Ok(outcome));
        }
    }

    /// A batch was committed a second time and was not applied again. If callers still wait here, its outcomes are
    /// lost.
    pub(crate) fn already_applied(&self, origin: Origin) {
        if self.is_own(origin) {
            self.fail(origin.sequence, ProposeError::Unknown);
        }
    }

    /// A snapshot replaced entries that this member had not applied. The batches among them have been executed, but
    /// their outcomes are unknown here.
    pub(crate) fn snapshot_installed(&self, was_applied: impl Fn(Origin) -> bool) {
        let passed = self.flights.lock().take_if(|origin, _| was_applied(origin));
        for flight in passed {
            self.end(flight, ProposeError::Unknown);
        }
    }

    /// Fails every command that waits. Called after the raft core has ended.
    pub(crate) fn abandon(&self, error: ProposeError) {
        self.close();
        let queued = std::mem::take(&mut self.queue.lock().batches);
        let queued = queued.into_iter().map(|Building { waiters, .. }| waiters);
        let on_their_way = self.flights.lock().take_all();
        for waiters in queued.chain(on_their_way.into_iter().map(|flight| flight.waiters)) {
            self.answered(waiters.len());
            for waiter in waiters {
                let _ = waiter.send(Err(error));
            }
        }
    }

    fn fail(&self, sequence: u64, error: ProposeError) {
        let flight = self.flights.lock().take(sequence);
        if let Some(flight) = flight {
            self.end(flight, error);
        }
    }

    fn end(&self, flight: Flight, error: ProposeError) {
        self.failed.fetch_add(flight.waiters.len() as u64, Ordering::Relaxed);
        self.settled(&flight);
        for waiter in flight.waiters {
            let _ = waiter.send(Err(error));
        }
    }

    fn settled(&self, flight: &Flight) {
        let more = {
            let mut queue = self.queue.lock();
            queue.in_flight = queue.in_flight.saturating_sub(flight.bytes);
            !queue.batches.is_empty()
        };
        self.answered(flight.waiters.len());
        self.slots.give_back();
        if more || self.stopped.load(Ordering::Acquire) {
            self.wake.notify_one();
        }
    }

    fn answered(&self, commands: usize) {
        let less = |pending: usize| Some(pending.saturating_sub(commands));
        let before = self.pending.fetch_update(Ordering::Release, Ordering::Relaxed, less);
        debug_assert!(before.is_ok_and(|before| before >= commands), "answered twice");
    }

    fn responder(self: &Arc<Self>, sequence: u64, led: Leadership) -> FnResponder<ClientWriteResult<TypeConfig>> {
        let proposer = self.clone();
        FnResponder(Box::new(move |result| match result {
            Ok(_) => {} // answered by apply already
            // This version of openraft returns `ForwardToLeader` only if it has appended nothing. For an entry that was
            // appended and discarded later it returns `LogEntryDiscarded`.
            Err(ClientWriteError::ForwardToLeader(_)) => proposer.came_back(sequence, led, false),
            Err(_) => proposer.came_back(sequence, led, true),
        }))
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::queue::tests::put;
    use super::*;

    fn proposer(space: LogSpace) -> Proposer {
        let whose = ProposerId { member: 1, boot: 1 };
        let time = Arc::new(Time::new(Arc::new(crate::lessor::Monotonic::default())));
        Proposer::new(whose, space, Arc::default(), time, QUEUED_BYTES)
    }

    #[test]
    fn a_full_queue_and_a_closed_one_refuse() {
        let proposer = proposer(LogSpace::endless());
        let mut taken = Vec::new();
        let refused = loop {
            match proposer.propose(&put(1 << 20)) {
                Ok(rx) => taken.push(rx),
                Err(error) => break error,
            }
        };
        assert_eq!(refused, ProposeError::TooManyRequests);
        assert_eq!(taken.len(), 256);
        proposer.close();
        assert_eq!(proposer.propose(&put(1)).unwrap_err(), ProposeError::Stopped);
        proposer.abandon(ProposeError::Stopped);
        for mut rx in taken {
            assert!(
                matches!(rx.try_recv(), Ok(Err(ProposeError::Stopped))),
                "every command gets an answer"
            );
        }
    }

    /// Commands that arrive together must not all be promised the same last room in the log. Commands that free space
    /// are still accepted when others are refused.
    #[test]
    fn a_full_disk_admits_what_fits_beside_what_waits() {
        let grows = Arc::new(AtomicBool::new(false));
        let proposer = proposer(LogSpace::new(grows.clone(), || 6 << 20));
        let mut taken = Vec::new();
        let mut take = |command: &Command| proposer.propose(command).map(|rx| taken.push(rx));
        let delete = Command::DeleteRange(quorate_types::proto::etcdserverpb::DeleteRangeRequest {
            key: vec![b'k'; 100 << 10].into(),
            ..Default::default()
        });
        let fitted = (0..1000).take_while(|_| take(&put(100 << 10)).is_ok()).count();
        assert_eq!(fitted, 20, "2 MiB above the reserve");
        assert_eq!(take(&put(1 << 20)), Err(ProposeError::NoSpace));
        let fitted = (0..1000).take_while(|_| take(&delete).is_ok()).count();
        assert_eq!(fitted, 20, "and as much above the floor");
        assert!(proposer.is_log_full());
        assert_eq!(take(&delete), Err(ProposeError::NoSpace));
        grows.store(true, Ordering::Release);
        assert!(!proposer.is_log_full());
        assert_eq!(take(&put(1 << 20)), Ok(()));
        assert_eq!((proposer.pending(), taken.len()), (41, 41));
    }

    /// However commands end, the number of those that wait returns to exactly 0.
    #[test]
    fn pending_is_exact_when_what_was_given_up_ends_late() {
        let proposer = proposer(LogSpace::endless());
        let _waiting: Vec<_> = (0..3).map(|_| proposer.propose(&put(1)).unwrap()).collect();
        let sequence = proposer.next_batch().unwrap();
        let _more = proposer.propose(&put(1)).unwrap();
        assert_eq!(proposer.pending(), 4);
        proposer.abandon(ProposeError::Unknown);
        assert!(proposer.is_idle());
        proposer.fail(sequence, ProposeError::Stopped);
        assert_eq!(proposer.pending(), 0);
    }
}
