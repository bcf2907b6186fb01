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
//!   applied here ─► its waiters get their outcomes
//! ```
//!
//! A batch may be sent several times, to this leader and to the next, because the proposer cannot know whether an entry
//! that was appended somewhere will commit. The batch is applied once: it names its origin, and the state machine skips
//! a batch that it has applied before. So the outcome of a batch is known only when this member applies it.
//!
//! This file admits commands. `queue` batches them, `dispatch` sends the batches, `in_flight` tracks them, and
//! `completion` delivers the outcomes. `forwarded` is the leader's side, and `progress` times the stages.

mod completion;
mod dispatch;
mod error;
mod forwarded;
mod in_flight;
mod progress;
mod queue;

use crate::batch::Origin;
use crate::log_space::{BatchVerdict, LogSpace};
use crate::peer::clocks::Clocks;
use crate::v2_clock::V2Clock;
use crate::write_throttle::WriteThrottle;
use in_flight::{InFlight, Waiter};
use parking_lot::Mutex;
use progress::ApplyClock;
use queue::{Queue, Slots};
use quorate_room::Ceiling;
use quorate_store::Reservation;
use quorate_store::command::{Command, Effect, Outcome, Principal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

pub(crate) use dispatch::RaftLinks;
pub use error::ProposeError;
pub use progress::{Progress, StageEnds};

/// How often the proposer checks the log's space while a batch waits for it.
const SPACE_POLL: Duration = Duration::from_millis(1);

/// Limits for the commands and bytes in the queue. With more, responses would take a minute, when clients have no use
/// for them any more.
///
/// etcd refuses requests when 5000 entries are committed and not applied. Here thousands of commands share an entry,
/// and apply is never more than [`queue::BATCHES_IN_FLIGHT`] behind. So the commands that wait are not in the log yet,
/// and what they cost is memory.
const QUEUED_COMMANDS_MAX: usize = 100_000;
pub const QUEUED_BYTES: usize = 256 << 20;

/// Gets the outcome of a command when this member has applied it.
pub type OutcomeReceiver = oneshot::Receiver<Result<Outcome, ProposeError>>;

/// A command that the proposer has accepted.
pub struct Proposed {
    pub outcome: OutcomeReceiver,
    pub queued_at: std::time::Instant,
    /// That of its batch.
    pub progress: Arc<Progress>,
}

/// This member and this start of its process, as batches name them.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProposerId {
    pub member: u64,
    pub boot: u64,
}

/// Accepts commands. Shared by all request handlers.
pub struct Proposer {
    id: ProposerId,
    clocks: Arc<Clocks>,
    v2_clock: Arc<V2Clock>,
    queued_bytes_max: Ceiling,
    in_flight: Mutex<InFlight>,
    space: LogSpace,
    pub(crate) throttle: Arc<WriteThrottle>,
    queue: Mutex<Queue>,
    wake: Notify,
    slots: Slots,
    stopped: AtomicBool,
    /// True while leadership is being transferred: no batch is handed to consensus.
    paused: AtomicBool,
    sequence: AtomicU64,
    /// Commands accepted and not yet completed. Incremented with the queue locked, so that [`Proposer::close`] misses
    /// none.
    pending: AtomicUsize,
    failed: AtomicU64,
    /// Bytes of all members' batches that were handed to openraft here and have no result yet.
    handed_over_bytes: AtomicUsize,
    /// When a batch last had to wait for this member's log.
    held_up_at: Mutex<Option<Instant>>,
    pub(crate) apply_clock: Arc<ApplyClock>,
}

/// Counts a batch in [`Proposer::handed_over_bytes`] until openraft calls or drops its responder.
struct HandedOver {
    proposer: Arc<Proposer>,
    bytes: usize,
}

impl HandedOver {
    fn new(proposer: &Arc<Proposer>, bytes: usize) -> Self {
        proposer.handed_over_bytes.fetch_add(bytes, Ordering::AcqRel);
        Self {
            proposer: proposer.clone(),
            bytes,
        }
    }
}

impl Drop for HandedOver {
    fn drop(&mut self) {
        self.proposer.handed_over_bytes.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

impl Proposer {
    pub(crate) fn new(
        id: ProposerId,
        space: LogSpace,
        clocks: Arc<Clocks>,
        v2_clock: Arc<V2Clock>,
        queued_bytes_max: usize,
    ) -> Self {
        let queue = Queue::default();
        Self {
            id,
            clocks,
            v2_clock,
            queued_bytes_max: Ceiling::new(queued_bytes_max),
            in_flight: Mutex::default(),
            space,
            throttle: Arc::default(),
            apply_clock: queue.apply_clock.clone(),
            queue: Mutex::new(queue),
            wake: Notify::new(),
            slots: Slots::default(),
            stopped: AtomicBool::new(false),
            paused: AtomicBool::new(false),
            sequence: AtomicU64::new(1),
            pending: AtomicUsize::new(0),
            failed: AtomicU64::new(0),
            handed_over_bytes: AtomicUsize::new(0),
            held_up_at: Mutex::default(),
        }
    }

    pub(crate) fn resize(&self, queued_bytes: usize, unsynced_bytes: usize) {
        self.queued_bytes_max.set(queued_bytes);
        self.space.unsynced_bytes_max.set(unsynced_bytes);
    }

    /// Queues a command. The receiver gets the outcome when this member has applied the command. Dropping the receiver
    /// does not cancel the command.
    pub fn propose(&self, command: &Command) -> Result<OutcomeReceiver, ProposeError> {
        let proposed = self.propose_for(&Principal::Unnamed, command, None, || false)?;
        Ok(proposed.outcome)
    }

    /// Like [`Proposer::propose`], for a command that a principal has given.
    pub fn propose_for(
        &self,
        principal: &Principal,
        command: &Command,
        reservation: Option<Reservation>,
        is_stale: fn() -> bool,
    ) -> Result<Proposed, ProposeError> {
        let (waiter, outcome) = Waiter::new(reservation);
        let grows_store = Effect::of(command) == Effect::Grows;
        let (queued, now) = {
            let mut queue = self.queue.lock();
            if self.stopped.load(Ordering::Acquire) {
                return Err(ProposeError::Stopped);
            }
            // The time is read before the check, so a pause after the check makes the batch expire.
            let now = Instant::now();
            let admitted = if is_stale() {
                Err(ProposeError::Unknown)
            } else {
                self.admit(&queue, command, grows_store)
            };
            if let Err(refused) = admitted {
                self.failed.fetch_add(1, Ordering::Relaxed);
                return Err(refused);
            }
            self.pending.fetch_add(1, Ordering::Relaxed);
            (queue.push(principal, command, grows_store, waiter, now), now)
        };
        if queued.wakes {
            self.wake.notify_one();
        }
        Ok(Proposed {
            outcome,
            queued_at: now.into_std(),
            progress: queued.progress,
        })
    }

    /// Queues a few small commands in one batch, so that one entry applies all of them.
    pub(crate) fn propose_together(
        &self,
        principal: &Principal,
        commands: &[Command],
    ) -> Result<Vec<OutcomeReceiver>, ProposeError> {
        let grows_store = |command| Effect::of(command) == Effect::Grows;
        let mut queue = self.queue.lock();
        if self.stopped.load(Ordering::Acquire) {
            return Err(ProposeError::Stopped);
        }
        for command in commands {
            self.admit(&queue, command, grows_store(command))?;
        }
        self.pending.fetch_add(commands.len(), Ordering::Relaxed);
        queue.open_batch(Instant::now());
        let mut outcomes = Vec::new();
        for command in commands {
            let (waiter, outcome) = Waiter::new(None);
            queue.append(principal, command, grows_store(command), waiter);
            outcomes.push(outcome);
        }
        drop(queue);
        self.wake.notify_one();
        Ok(outcomes)
    }

    /// The progress of a batch, if callers in this process wait for it.
    pub(crate) fn progress_of(&self, origin: Origin) -> Option<Arc<Progress>> {
        if !self.is_own(origin) {
            return None;
        }
        let mut in_flight = self.in_flight.lock();
        Some(in_flight.get_mut(origin.sequence)?.progress.clone())
    }

    /// Called with the queue locked, so that several callers cannot all claim the same last room.
    fn admit(&self, queue: &Queue, command: &Command, grows_store: bool) -> Result<(), ProposeError> {
        if queue.commands >= QUEUED_COMMANDS_MAX || queue.bytes >= self.queued_bytes_max.get() {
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

    pub(crate) fn is_quorum_full(&self) -> bool {
        self.space.is_refused_for_quorum(true)
    }

    /// The log can get more space when it needs some.
    pub(crate) fn log_grows(&self) -> bool {
        self.space.grows()
    }

    /// While this is set, the log takes no batch that grows the store.
    pub(crate) fn set_quorum_full(&self, is_full: bool) {
        self.space.is_quorum_full.store(is_full, Ordering::Relaxed);
    }

    /// Commands that wait for their outcome.
    pub fn pending(&self) -> usize {
        self.pending.load(Ordering::Relaxed)
    }

    /// Commands that ended without an outcome.
    pub fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// Refuses new commands. Accepted commands are still sent and completed.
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
    pub(crate) fn set_paused(&self, paused: bool) {
        if self.paused.swap(paused, Ordering::AcqRel) != paused {
            self.wake.notify_one();
        }
    }

    /// The number that the next batch of this process will have.
    pub fn next_sequence(&self) -> u64 {
        self.sequence.load(Ordering::Relaxed)
    }

    /// Lets a simulation play a virtual machine that resumes with its memory.
    #[cfg(feature = "testing")]
    pub fn resume_at(&self, sequence: u64) {
        self.sequence.store(sequence, Ordering::Relaxed);
    }

    /// Waits until the log has room for a batch. The commands were accepted when the disk may still have had room. An
    /// entry that does not fit would end the node. This batch is not handed over yet, so it can wait, and can be
    /// refused with certainty.
    async fn wait_for_space(&self, bytes: usize, grows_store: bool) -> bool {
        loop {
            let handed_over = self.handed_over_bytes.load(Ordering::Acquire);
            match self.space.check_batch(grows_store, bytes, handed_over) {
                BatchVerdict::Append => return true,
                BatchVerdict::Refuse => return false,
                BatchVerdict::Wait => *self.held_up_at.lock() = Some(Instant::now()),
            }
            tokio::time::sleep(SPACE_POLL).await;
        }
    }

    /// Whether a batch has had to wait for this member's log within the last `period`.
    pub(crate) fn was_held_up(&self, period: Duration) -> bool {
        self.held_up_at.lock().is_some_and(|at| at.elapsed() <= period)
    }
}

#[cfg(test)]
mod tests {
    use super::queue::tests::put;
    use super::*;
    use quorate_room::Account;

    fn proposer(space: LogSpace) -> Proposer {
        let id = ProposerId { member: 1, boot: 1 };
        let v2_clock = Arc::new(V2Clock::new(Arc::new(crate::lessor::Monotonic::default())));
        Proposer::new(id, space, Arc::default(), v2_clock, QUEUED_BYTES)
    }

    #[test]
    fn a_full_queue_and_a_closed_one_refuse() {
        let proposer = proposer(LogSpace::unlimited());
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
                "every command gets a response"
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

    #[test]
    fn a_full_quorum_admits_only_what_frees_space() {
        let proposer = proposer(LogSpace::unlimited());
        proposer.set_quorum_full(true);
        assert_eq!(proposer.propose(&put(1)).err(), Some(ProposeError::NoSpace));
        let delete = quorate_types::proto::etcdserverpb::DeleteRangeRequest::single("k");
        assert!(proposer.propose(&Command::DeleteRange(delete)).is_ok());
    }

    #[test]
    fn a_reservation_outlives_its_caller_until_the_command_ends() {
        let proposer = proposer(LogSpace::unlimited());
        let memory = Account::new(7);
        let reservation = Reservation::new(Some(memory.force(7)), None, 0);
        let caller = proposer.propose_for(&Principal::Unnamed, &put(1), Some(reservation), || false);
        let sequence = proposer.next_batch().unwrap();
        drop(caller);
        assert_eq!(memory.used(), 7);
        proposer.fail(sequence, ProposeError::Unknown);
        assert_eq!(memory.used(), 0);
    }

    /// A smaller member holds the values of a whole entry at once, and can wait for its disk only between entries.
    #[test]
    fn values_that_puts_keep_fill_a_batch() {
        let proposer = proposer(LogSpace::unlimited());
        for _ in 0..4 {
            let reservation = Reservation::new(None, None, 600 << 10);
            let proposed = proposer.propose_for(&Principal::Unnamed, &put(1), Some(reservation), || false);
            assert!(proposed.is_ok());
        }
        assert_eq!(proposer.queue.lock().batches.len(), 2);
    }

    /// However commands end, the number of those that wait returns to exactly 0.
    #[test]
    fn pending_is_exact_when_an_abandoned_batch_fails_late() {
        let proposer = proposer(LogSpace::unlimited());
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
