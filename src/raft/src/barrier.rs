//! Finds the log position that a linearizable read has to wait for.
//!
//! ```text
//!   pass ──► waiting ──round──► who leads? ──┬─ this member: a quorum says it still does ─► position
//!   index ──►                                └─ another: ReadIndex to it ─────────────────► position
//!                                                              applied here up to it ─► pass returns
//! ```
//!
//! [`quorum`] explains how a leader makes sure that it still leads.
//!
//! A read joins only a round that has not been sent yet; later reads form the next one. A round that fails is asked
//! again from the start, so that no answer from an earlier term can vouch for a later read.

mod quorum;

use crate::handle::RaftHandle;
use crate::leadership::{Leadership, Led};
use crate::log_store::Voted;
use crate::peer::{Answer, Lane, Network, Request};
use crate::runtime::watch;
use crate::sole_voter::SoleVoter;
use parking_lot::Mutex;
#[cfg(feature = "planted")]
use quorate_store::planted::{self, Bug};
use quorate_types::proto::quorate::peer::ReadIndex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

use quorum::{Quorum, ReadIndexResult};

/// Timeout of one question to the leader; then it is asked again. A follower gets its answer after up to three round
/// trips. A broken link or a change of the leader ends the question at once.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Callers that are answered together tend to send their next reads together. So a round waits until it has as many
/// reads as the last one, because it costs as much for one read as for a hundred. It waits no longer than the last
/// round took, within these bounds.
const GATHER_MIN: Duration = Duration::from_millis(1);
const GATHER_MAX: Duration = Duration::from_millis(10);

/// A leader that could not answer is asked again after this time, or earlier if another leader is known.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// Why a read could not be made linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    #[error("the node is stopping")]
    Stopped,
}

/// Receives the log position up to which entries must be applied before the read.
type Waiter = oneshot::Sender<u64>;

/// Reads that wait until this member has applied the entries up to `upto`.
struct Behind {
    upto: u64,
    waiters: Vec<oneshot::Sender<()>>,
}

#[derive(Default)]
struct Waiting {
    /// Callers that need only the position.
    index: Vec<Waiter>,
    /// Callers that also wait until this member has applied the entries up to it.
    applied: Vec<oneshot::Sender<()>>,
    /// The caller that brings the number of waiting reads to this value wakes [`Barrier::rounds`]. 0: no caller does.
    wanted: usize,
}

impl Waiting {
    fn tidy(&mut self) {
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
    waiting: Mutex<Waiting>,
    wake: Notify,
    stopped: AtomicBool,
    alone: Arc<SoleVoter>,
    /// A read that waits for longer than this counts as slow.
    slow_after: Duration,
    failed: AtomicU64,
    slow: AtomicU64,
}

/// What a round needs to ask the leader, or the other voters if this member leads.
pub(crate) struct RaftLinks {
    quorum: Quorum,
    voted: Voted,
    led: Led,
}

impl RaftLinks {
    pub fn new(member: u64, raft: RaftHandle, network: Arc<dyn Network>, voted: Voted, led: Led) -> Self {
        let quorum = Quorum {
            member,
            raft,
            network,
            turn: 0,
        };
        Self { quorum, voted, led }
    }
}

impl Barrier {
    pub(crate) fn new(alone: Arc<SoleVoter>, slow_after: Duration) -> Self {
        Self {
            waiting: Mutex::default(),
            wake: Notify::new(),
            stopped: AtomicBool::new(false),
            alone,
            slow_after,
            failed: AtomicU64::new(0),
            slow: AtomicU64::new(0),
        }
    }

    /// Returns once this member has applied everything that was acknowledged, anywhere, before the call. The caller
    /// sets its own time limit.
    pub async fn pass(&self) -> Result<(), BarrierError> {
        // A sole voter needs no answer from another member. Its own apply preceded every acknowledgement, so local
        // state has all acknowledged writes. And no other member can lead without an entry in this member's log.
        if self.alone.is_alone() {
            return Ok(());
        }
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
    /// vote and this member's own are a quorum, so the leader mostly answers without a question to others.
    pub(crate) async fn index_for(&self, raft: &RaftHandle, member: u64, voted: u64) -> Result<u64, BarrierError> {
        match quorum::committed(raft, voted, vec![member]).await {
            Ok(Some(upto)) => Ok(upto),
            Ok(None) => self.index().await,
            Err(_) => Err(BarrierError::Stopped),
        }
    }

    fn join(&self, join: impl FnOnce(&mut Waiting)) -> Result<(), BarrierError> {
        let is_enough = {
            let mut waiting = self.waiting.lock();
            if self.stopped.load(Ordering::Acquire) {
                return Err(BarrierError::Stopped);
            }
            join(&mut waiting);
            waiting.len() == waiting.wanted
        };
        if is_enough {
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Whether at least `wanted` reads wait. If not, the caller that completes that number wakes [`Barrier::rounds`].
    fn has(&self, wanted: usize) -> bool {
        let mut waiting = self.waiting.lock();
        waiting.wanted = wanted;
        waiting.len() >= wanted || self.stopped.load(Ordering::Acquire)
    }

    /// Returns when a read waits. Soon after a round with several reads it waits for as many again, for a limited time.
    async fn gather(&self, last: Round) {
        while !self.has(1) {
            self.wake.notified().await;
        }
        if last.reads > 1 && last.ended.elapsed() < GATHER_MAX {
            let more = async {
                while !self.has(last.reads) {
                    self.wake.notified().await;
                }
            };
            let _ = tokio::time::timeout(last.took.clamp(GATHER_MIN, GATHER_MAX), more).await;
        }
    }

    /// Takes the waiting reads. Later reads form the next round, and wake no task until [`Barrier::has`] is called
    /// again.
    fn take(&self) -> Waiting {
        std::mem::take(&mut *self.waiting.lock())
    }

    /// Rounds that a change of the leader interrupted. They are repeated, so the reads get no error.
    pub fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// Times that reads got no answer until all callers had given up, or for longer than a proposal may live.
    pub fn slow(&self) -> u64 {
        self.slow.load(Ordering::Relaxed)
    }

    pub(crate) fn close(&self) {
        self.alone.end();
        {
            let mut waiting = self.waiting.lock();
            self.stopped.store(true, Ordering::Release);
            *waiting = Waiting::default();
        }
        self.wake.notify_one();
    }

    /// Answers the waiting reads, one round after the other.
    pub(crate) async fn run(self: Arc<Self>, mut links: RaftLinks, applied: watch::Receiver<u64>) {
        let (behind, followers) = mpsc::unbounded_channel();
        tokio::join!(
            self.rounds(&mut links, &applied, behind),
            follow(applied.clone(), followers)
        );
    }

    async fn rounds(
        &self,
        links: &mut RaftLinks,
        applied: &watch::Receiver<u64>,
        behind: mpsc::UnboundedSender<Behind>,
    ) {
        let mut last = Round {
            reads: 0,
            took: Duration::ZERO,
            ended: Instant::now(),
        };
        // The start of the first round that the waiting callers got no answer from.
        let mut unanswered: Option<Instant> = None;
        while !self.stopped.load(Ordering::Acquire) {
            self.gather(last).await;
            let mut round = self.take();
            round.tidy();
            let has_given_up = |since: &Instant| round.is_empty() || since.elapsed() > self.slow_after;
            if unanswered.take_if(|since| has_given_up(since)).is_some() {
                self.slow.fetch_add(1, Ordering::Relaxed);
            }
            if round.is_empty() {
                continue;
            }
            let (reads, began) = (round.len(), Instant::now());
            let led = *links.led.borrow_and_update();
            if led.leader.is_some_and(|leader| leader != links.quorum.member) {
                // Callers of `index` want the word of this member as the leader, so they get an error if another one
                // leads. If their question was passed on, two members that take each other for the leader, as they do
                // for a moment during a transfer of leadership, would wait for each other.
                round.index.clear();
                if round.is_empty() {
                    unanswered = None;
                    continue;
                }
            }
            match links.ask(led).await {
                ReadIndexResult::Position(upto) => {
                    unanswered = None;
                    #[cfg(feature = "planted")]
                    if planted::is(Bug::BarrierJoinedLate) {
                        round.append(self.take());
                    }
                    for waiter in round.index {
                        let _ = waiter.send(upto);
                    }
                    if *applied.borrow() >= upto {
                        answer(round.applied);
                    } else if !round.applied.is_empty() {
                        let waiters = round.applied;
                        let _ = behind.send(Behind { upto, waiters });
                    }
                }
                ReadIndexResult::Nothing => {
                    unanswered.get_or_insert(began);
                    let now = *links.led.borrow();
                    if now != led && now.leader.is_some() {
                        self.failed.fetch_add(1, Ordering::Relaxed);
                    }
                    // Callers that still wait join the next round, with the reads that have arrived meanwhile.
                    self.waiting.lock().append(round);
                    if *links.led.borrow() == led {
                        let _ = tokio::time::timeout(RETRY_INTERVAL, links.led.changed()).await;
                    }
                }
                ReadIndexResult::Ended => return,
            }
            last = Round {
                reads,
                took: began.elapsed(),
                ended: Instant::now(),
            };
        }
    }
}

/// Size and duration of the last round. They decide how long the next one waits for more reads.
#[derive(Clone, Copy)]
struct Round {
    reads: usize,
    took: Duration,
    ended: Instant,
}

impl RaftLinks {
    async fn ask(&mut self, led: Leadership) -> ReadIndexResult {
        let Some(leader) = led.leader else {
            return ReadIndexResult::Nothing;
        };
        let Self { quorum, voted, .. } = self;
        let asked = async {
            if leader == quorum.member {
                own(quorum, led.term).await
            } else {
                theirs(&*quorum.network, leader, voted.term()).await
            }
        };
        tokio::select! {
            biased;
            asked = tokio::time::timeout(ANSWER_TIMEOUT, asked) => asked.unwrap_or(ReadIndexResult::Nothing),
            // The member that was asked has lost its leadership or is about to learn so.
            () = another(&mut self.led, led) => ReadIndexResult::Nothing,
        }
    }
}

/// Returns when the leader or its term is no longer `led`.
async fn another(now: &mut Led, led: Leadership) {
    let changed = now.wait_for(|now| *now != led).await.is_ok();
    if !changed {
        std::future::pending::<()>().await;
    }
}

async fn own(quorum: &mut Quorum, term: u64) -> ReadIndexResult {
    #[cfg(feature = "planted")]
    if planted::is(Bug::ReadIndexUnasked) {
        let metrics = quorum.raft.data_metrics();
        let committed = openraft::async_runtime::WatchReceiver::borrow_watched(&metrics).cluster_committed;
        return committed.map_or(ReadIndexResult::Nothing, |id| {
            ReadIndexResult::Position(crate::types::position(id.index))
        });
    }
    quorum.ask(term).await
}

/// `voted`: the term of this member's last vote, read after all reads of this round had begun.
async fn theirs(network: &dyn Network, leader: u64, voted: u64) -> ReadIndexResult {
    let request = Request::ReadIndex(ReadIndex { voted });
    match network.call(leader, Lane::Control, request).await {
        Ok(Ok(Answer::ReadIndex(answer))) if answer.index > 0 => ReadIndexResult::Position(answer.index),
        _ => ReadIndexResult::Nothing,
    }
}

/// Answers reads when this member has applied the entries that they wait for.
async fn follow(mut applied: watch::Receiver<u64>, mut reads: mpsc::UnboundedReceiver<Behind>) {
    // Positions only grow, so the reads are ready in the order of their arrival.
    while let Some(Behind { upto, waiters }) = reads.recv().await {
        if applied.wait_for(|applied| *applied >= upto).await.is_err() {
            return;
        }
        answer(waiters);
    }
}

fn answer(waiters: Vec<oneshot::Sender<()>>) {
    for waiter in waiters {
        let _ = waiter.send(());
    }
}
