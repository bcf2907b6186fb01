//! ReadIndex: finds the log position that a linearizable read has to wait for.
//!
//! ```text
//!   pass ──► waiting ──round──► who leads? ──┬─ this member: a quorum says it still does ─► position
//!   index ──►                                └─ another: ReadIndex to it ─────────────────► position
//!                                                              applied here up to it ─► pass returns
//! ```
//!
//! [`quorum`] explains how a leader makes sure that it still leads.
//!
//! A read joins only a round that has not been sent yet; later reads form the next one. Slow rounds overlap, and share
//! no response. A round that fails is retried from the start, so that no response from an earlier term can vouch for a
//! later read.

mod future_set;
mod quorum;

use crate::handle::RaftHandle;
use crate::leadership::{Leadership, LeadershipWatch};
use crate::log_store::VotedTerm;
use crate::peer::{Lane, Network, Request, Response};
use crate::runtime::watch;
use crate::sole_voter::SoleVoter;
use parking_lot::Mutex;
use quorate_store::planted;
use quorate_types::proto::quorate::peer::ReadIndex;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

use future_set::FutureSet;
use quorum::{Quorum, ReadIndexResult, Tally};

/// Timeout of one ReadIndex request to the leader; then it is retried. A follower gets its response after up to three
/// round trips. A broken link or a change of the leader ends the request at once.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);

/// A leader that could not respond is queried again after this time, or earlier if another leader is known.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The next round waits this long for the one before. Between near members it thus serves many reads, and between
/// distant ones no read waits for the round trips of an earlier read.
const OVERLAP_AFTER: Duration = Duration::from_millis(5);

/// Bounds the requests that pile up for a leader that does not respond.
const ROUNDS_MAX: usize = 64;

/// Why a read could not be made linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    #[error("the node is stopping")]
    Stopped,
}

/// Receives the log position up to which entries must be applied before the read.
type Waiter = oneshot::Sender<u64>;

/// How a read has passed the barrier.
#[derive(Clone, Copy, Debug)]
pub struct Passed {
    /// When it got its position, if it then had to wait until this member had applied that.
    pub awaited_apply_since: Option<std::time::Instant>,
}

/// Reads that wait until this member has applied the entries up to `upto`.
struct AwaitingApply {
    upto: u64,
    since: std::time::Instant,
    waiters: Vec<oneshot::Sender<Passed>>,
}

enum RoundEnd {
    Confirmed,
    /// Its reads wait for the next round.
    Failed {
        began: Instant,
        /// The leadership whose end has interrupted it.
        interrupted: Option<Leadership>,
    },
    Stopped,
}

#[derive(Default)]
struct PendingReads {
    /// Callers that need only the position.
    index: Vec<Waiter>,
    /// Callers that also wait until this member has applied the entries up to it.
    applied: Vec<oneshot::Sender<Passed>>,
}

impl PendingReads {
    fn drop_abandoned(&mut self) {
        self.index.retain(|waiter| !waiter.is_closed());
        self.applied.retain(|waiter| !waiter.is_closed());
    }

    fn len(&self) -> usize {
        self.index.len() + self.applied.len()
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn append(&mut self, mut other: Self) {
        self.index.append(&mut other.index);
        self.applied.append(&mut other.applied);
    }
}

/// Shared by all request handlers.
pub struct Barrier {
    waiting: Mutex<PendingReads>,
    wake: Notify,
    stopped: AtomicBool,
    sole_voter: Arc<SoleVoter>,
    /// A read that waits for longer than this counts as slow.
    slow_after: Duration,
    failed: AtomicU64,
    slow: AtomicU64,
    rounds_awaiting_apply: AtomicU64,
}

/// The handles with which a round reaches the leader, or the other voters if this member leads.
pub(crate) struct RaftLinks {
    quorum: Quorum,
    voted: VotedTerm,
    leadership: LeadershipWatch,
}

impl RaftLinks {
    pub fn new(
        member: u64,
        raft: RaftHandle,
        network: Arc<dyn Network>,
        voted: VotedTerm,
        leadership: LeadershipWatch,
    ) -> Self {
        let quorum = Quorum {
            member,
            raft,
            network,
            responsive: Mutex::default(),
        };
        Self {
            quorum,
            voted,
            leadership,
        }
    }
}

impl Barrier {
    pub(crate) fn new(sole_voter: Arc<SoleVoter>, slow_after: Duration) -> Self {
        Self {
            waiting: Mutex::default(),
            wake: Notify::new(),
            stopped: AtomicBool::new(false),
            sole_voter,
            slow_after,
            failed: AtomicU64::new(0),
            slow: AtomicU64::new(0),
            rounds_awaiting_apply: AtomicU64::new(0),
        }
    }

    /// Returns once this member has applied everything that was acknowledged, anywhere, before the call. The caller
    /// sets its own time limit.
    pub async fn pass(&self) -> Result<(), BarrierError> {
        if self.is_open() {
            return Ok(());
        }
        self.pass_round().await.map(drop)
    }

    /// Whether reads pass without a round. In a cluster of one member, that member's apply preceded every
    /// acknowledgement. And no other member can join or lead without an entry in this member's log.
    pub fn is_open(&self) -> bool {
        self.sole_voter.is_active()
    }

    /// Whether reads have their position, and wait until this member has applied it.
    pub fn awaits_apply(&self) -> bool {
        self.rounds_awaiting_apply.load(Ordering::Relaxed) > 0
    }

    /// [`Barrier::pass`] for a caller that has found the barrier not [open](Barrier::is_open).
    pub async fn pass_round(&self) -> Result<Passed, BarrierError> {
        let (tx, rx) = oneshot::channel();
        self.join(|waiting| waiting.applied.push(tx))?;
        rx.await.map_err(|_| BarrierError::Stopped)
    }

    /// The log position up to which the caller has to apply entries before a linearizable read. Also an error if
    /// another member leads. The caller sets its own time limit.
    pub async fn index(&self) -> Result<u64, BarrierError> {
        let (tx, rx) = oneshot::channel();
        self.join(|waiting| waiting.index.push(tx))?;
        rx.await.map_err(|_| BarrierError::Stopped)
    }

    /// Like [`Barrier::index`], for another member, whose last vote is of the term `voted`. In a cluster of three that
    /// vote and this member's own are a quorum, so the leader mostly responds without a request to others.
    pub(crate) async fn index_for(&self, raft: &RaftHandle, member: u64, voted: u64) -> Result<u64, BarrierError> {
        match quorum::tally(raft, voted, vec![member]).await {
            Ok(Tally::Committed(upto)) => Ok(upto),
            Ok(Tally::NoQuorum { .. } | Tally::NotLeading) => self.index().await,
            Err(_) => Err(BarrierError::Stopped),
        }
    }

    fn join(&self, join: impl FnOnce(&mut PendingReads)) -> Result<(), BarrierError> {
        let is_first = {
            let mut waiting = self.waiting.lock();
            if self.stopped.load(Ordering::Acquire) {
                return Err(BarrierError::Stopped);
            }
            join(&mut waiting);
            waiting.len() == 1
        };
        if is_first {
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Returns when a read waits or the barrier is closed.
    async fn wait_for_reads(&self) {
        while self.waiting.lock().is_empty() && !self.stopped.load(Ordering::Acquire) {
            self.wake.notified().await;
        }
    }

    /// Takes the waiting reads. Later reads form the next round.
    fn take(&self) -> PendingReads {
        std::mem::take(&mut *self.waiting.lock())
    }

    /// Rounds that a change of the leader interrupted. They are repeated, so the reads get no error.
    pub fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// Times that reads got no response until all callers had given up, or for longer than a proposal may live.
    pub fn slow(&self) -> u64 {
        self.slow.load(Ordering::Relaxed)
    }

    pub(crate) fn close(&self) {
        self.sole_voter.close();
        {
            let mut waiting = self.waiting.lock();
            self.stopped.store(true, Ordering::Release);
            *waiting = PendingReads::default();
        }
        self.wake.notify_one();
    }

    /// Releases the waiting reads, in rounds.
    pub(crate) async fn run(self: Arc<Self>, links: RaftLinks, applied: watch::Receiver<u64>) {
        let (behind, awaiting_apply) = mpsc::unbounded_channel();
        tokio::join!(
            self.rounds(&links, &applied, behind),
            release_when_applied(applied.clone(), awaiting_apply, &self.rounds_awaiting_apply)
        );
    }

    async fn rounds(
        &self,
        links: &RaftLinks,
        applied: &watch::Receiver<u64>,
        behind: mpsc::UnboundedSender<AwaitingApply>,
    ) {
        // The start of the first round that the waiting callers got no response from.
        let mut failing_since: Option<Instant> = None;
        // Overlapping rounds fail together, and count once.
        let mut counted_slow_at = Instant::now();
        let mut last_interrupted: Option<Leadership> = None;
        let mut in_flight = FutureSet::new();
        let mut last_began = Instant::now();
        // One timer serves all rounds, because postponing it is free. A new one would be the runtime's earliest, and
        // tokio would wake its driver with a system call.
        let mut overlap = pin!(sleep_until(last_began));
        while !self.stopped.load(Ordering::Acquire) {
            let rounds = in_flight.len();
            let next_is_due = async {
                self.wait_for_reads().await;
                if rounds > 0 {
                    overlap.as_mut().reset(last_began + OVERLAP_AFTER);
                    overlap.as_mut().await;
                }
            };
            tokio::select! {
                biased;
                Some(end) = in_flight.next() => {
                    match end {
                        RoundEnd::Confirmed => failing_since = None,
                        RoundEnd::Failed { began, interrupted } => {
                            failing_since = failing_since.or(Some(began).filter(|began| *began >= counted_slow_at));
                            if interrupted.is_some() && interrupted != last_interrupted {
                                last_interrupted = interrupted;
                                self.failed.fetch_add(1, Ordering::Relaxed);
                            }
                        }
                        RoundEnd::Stopped => return,
                    }
                    continue;
                }
                () = next_is_due, if rounds < ROUNDS_MAX => {}
            }
            let mut reads = self.take();
            reads.drop_abandoned();
            let has_given_up = |since: &Instant| reads.is_empty() || since.elapsed() > self.slow_after;
            if failing_since.take_if(|since| has_given_up(since)).is_some() {
                self.slow.fetch_add(1, Ordering::Relaxed);
                counted_slow_at = Instant::now();
            }
            let leadership = *links.leadership.borrow();
            if leadership.leader.is_some_and(|leader| leader != links.quorum.member) {
                // Callers of `index` need this member's confirmation as the leader, so they get an error if another one
                // leads. If their request was passed on, two members that take each other for the leader, as they do
                // for a moment during a transfer of leadership, would wait for each other.
                reads.index.clear();
            }
            if reads.is_empty() {
                failing_since = None;
                continue;
            }
            last_began = Instant::now();
            in_flight.push(self.round(reads, leadership, links, applied, &behind));
        }
    }

    /// Finds the position for `reads`, which have all begun before this call.
    async fn round(
        &self,
        mut reads: PendingReads,
        leadership: Leadership,
        links: &RaftLinks,
        applied: &watch::Receiver<u64>,
        behind: &mpsc::UnboundedSender<AwaitingApply>,
    ) -> RoundEnd {
        let began = Instant::now();
        let applied_before = *applied.borrow();
        let upto = match links.read_index(leadership).await {
            // A true leader has committed all that this member has applied. Any other runs on an older copy of its
            // data, and its positions mean nothing in this member's log.
            ReadIndexResult::Position(upto) if upto >= applied_before => upto,
            ReadIndexResult::Position(_) | ReadIndexResult::Unconfirmed => {
                let now = *links.leadership.borrow();
                let interrupted = (now != leadership && now.leader.is_some()).then_some(leadership);
                let _ = timeout(RETRY_INTERVAL, leader_changed(&links.leadership, leadership)).await;
                // Callers that still wait join the next round, with the reads that have arrived meanwhile.
                self.waiting.lock().append(reads);
                return RoundEnd::Failed { began, interrupted };
            }
            ReadIndexResult::Stopped => return RoundEnd::Stopped,
        };
        if planted!(BarrierJoinedLate) {
            reads.append(self.take());
        }
        for waiter in reads.index {
            let _ = waiter.send(upto);
        }
        if *applied.borrow() >= upto {
            release(reads.applied, None);
        } else if !reads.applied.is_empty() {
            let waiters = reads.applied;
            let since = std::time::Instant::now();
            self.rounds_awaiting_apply.fetch_add(1, Ordering::Relaxed);
            let _ = behind.send(AwaitingApply { upto, since, waiters });
        }
        RoundEnd::Confirmed
    }
}

impl RaftLinks {
    async fn read_index(&self, leadership: Leadership) -> ReadIndexResult {
        let Some(leader) = leadership.leader else {
            return ReadIndexResult::Unconfirmed;
        };
        let Self { quorum, voted, .. } = self;
        let result = async {
            if leader == quorum.member {
                read_index_as_leader(quorum, leadership.term).await
            } else {
                read_index_from_leader(&*quorum.network, leader, voted.term()).await
            }
        };
        tokio::select! {
            biased;
            result = timeout(READ_INDEX_TIMEOUT, result) => result.unwrap_or(ReadIndexResult::Unconfirmed),
            // The member that was queried has lost its leadership or is about to learn so.
            () = leader_changed(&self.leadership, leadership) => ReadIndexResult::Unconfirmed,
        }
    }
}

/// Returns when the leader or its term is no longer `leadership`.
async fn leader_changed(now: &LeadershipWatch, leadership: Leadership) {
    let mut now = now.clone();
    let changed = now.wait_for(|now| *now != leadership).await.is_ok();
    if !changed {
        std::future::pending::<()>().await;
    }
}

async fn read_index_as_leader(quorum: &Quorum, term: u64) -> ReadIndexResult {
    if planted!(ReadIndexUnconfirmed) {
        let metrics = quorum.raft.data_metrics();
        let committed = openraft::async_runtime::WatchReceiver::borrow_watched(&metrics).cluster_committed;
        return committed.map_or(ReadIndexResult::Unconfirmed, |id| {
            ReadIndexResult::Position(crate::types::position(id.index))
        });
    }
    quorum.read_index(term).await
}

/// `voted`: the term of this member's last vote, read after all reads of this round had begun.
async fn read_index_from_leader(network: &dyn Network, leader: u64, voted: u64) -> ReadIndexResult {
    let request = Request::ReadIndex(ReadIndex { voted });
    match network.call(leader, Lane::Control, request).await {
        Ok(Ok(Response::ReadIndex(response))) if response.index > 0 => ReadIndexResult::Position(response.index),
        _ => ReadIndexResult::Unconfirmed,
    }
}

/// Releases reads when this member has applied the entries that they wait for.
async fn release_when_applied(
    mut applied: watch::Receiver<u64>,
    mut reads: mpsc::UnboundedReceiver<AwaitingApply>,
    rounds: &AtomicU64,
) {
    // Positions grow, so the reads are ready in about the order of their arrival.
    while let Some(AwaitingApply { upto, since, waiters }) = reads.recv().await {
        if applied.wait_for(|applied| *applied >= upto).await.is_err() {
            return;
        }
        rounds.fetch_sub(1, Ordering::Relaxed);
        release(waiters, Some(since));
    }
}

fn release(waiters: Vec<oneshot::Sender<Passed>>, awaited_apply_since: Option<std::time::Instant>) {
    for waiter in waiters {
        let _ = waiter.send(Passed { awaited_apply_since });
    }
}
