//! A running Raft node: consensus, its storage, and the tasks around it. The server holds one.
//!
//! All of it runs on a tokio runtime of its own, so that client requests can't delay heartbeats.
//!
//! * [`start`] — opens the parts and recovers; [`stop`] — stops the node within a time limit;
//! * [`stop_order`] — lets voters stop one after another;
//! * [`peer_requests`] — handles peers' requests; [`append_entries`] — the leader's appends and heartbeats;
//! * [`copied_files`] — keeps a member that may have forgotten votes out of all quorums;
//! * [`own_writes`] — keeps a snapshot from deleting writes that only this member has;
//! * [`election_timer`] — the election timeout; [`leader_exit`] — an earlier election when the leader has exited;
//! * [`leader_tracking`] — tracks the leader, and notices when consensus has ended;
//! * [`health`] — how this member and its peers are doing; [`outage`] — when its clients should go to others;
//! * [`leader_review`] — hands over when another voter should lead, by what [`voter_probes`] and [`link_survey`] have
//!   found, and after [`handover_delay`]; [`leader_transfer`] — transfers leadership;
//! * [`quorum_warnings`] — logs when and why no write can commit;
//! * [`membership`] — makes raft's voters follow the members table; [`voters`] — who has a vote by now;
//! * [`follower_progress`] — how far other members' logs are; [`lag`] — the same as a time;
//! * [`feature_level`] — refuses peers that are too old, and raises the cluster's feature level;
//! * [`new_history`] — raises the term and the revision after a restore, a forced start or a promotion;
//! * [`hash`] — hashes of members' data; [`resync`] — a peer's copy for a member whose data differ or are corrupt;
//! * [`inspect`] — asks other members for their status and activity;
//! * [`leases`] — renewal and remaining time of leases; [`leadership_check`] — confirms that this member still leads;
//! * [`lease_reports`] — the leader's side of that; [`lease_backlog`] — the unapplied entries that concern leases;
//! * [`lease_expiry`] — revokes expired leases; [`lease_checkpoints`] — saves the remaining time of long ones;
//! * [`v2_ticks`] — advances the clock of the v2 keys;
//! * [`log_purge`] — purges the log; [`corrupt_segment`] — purges it past corruption.

mod append_entries;
mod copied_files;
mod corrupt_segment;
mod election_timer;
pub(crate) mod feature_level;
mod follower_progress;
mod handover_delay;
mod hash;
mod health;
pub mod inspect;
mod lag;
mod leader_exit;
mod leader_review;
mod leader_tracking;
mod leader_transfer;
mod leadership_check;
mod lease_backlog;
mod lease_checkpoints;
mod lease_expiry;
mod lease_reports;
mod leases;
mod link_survey;
mod log_purge;
mod membership;
mod new_history;
mod outage;
mod own_writes;
pub mod peer_requests;
mod quorum_warnings;
pub mod resync;
mod start;
mod stop;
mod stop_order;
mod v2_ticks;
mod voter_probes;
mod voters;

use crate::handle::RaftHandle;
use crate::leadership::{Leadership, LeadershipWatch};
use crate::lessor::{Clock, Lessor};
use crate::log_store::{Flushed, LogStore, VotedTerm};
use crate::observer::Observer;
use crate::peer::Network;
use crate::peer::clocks::Clocks;
use crate::peer::exits::PeerExits;
use crate::peer::incarnations::SeenIncarnations;
use crate::peer::purge_holds::PurgeHolds;
use crate::priorities::Priorities;
use crate::proposer::{ProposeError, Proposed, Proposer};
use crate::read_index::Barrier;
use crate::runtime::watch;
use crate::sole_voter::SoleVoter;
use crate::types::{Membership, position};
use crate::v2_clock::V2Clock;
use crate::vote_latencies::ElectionTimings;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use quorate_history::copied_files::Forgotten;
use quorate_store::Reservation;
use quorate_store::Store;
use quorate_store::command::{Command, Outcome, Principal};
use quorate_types::MemberId;
use quorate_wal::Wal;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::RwLock;
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub use leader_transfer::TransferError;
pub use leases::{Authorized, LeaseError};
pub use new_history::bump_command;
pub use outage::Outage;
pub use start::{APPLY_WINDOW, RaftRuntime, StartError};

/// How this member identifies itself to its peers.
#[derive(Clone, Debug, Default)]
pub struct NodeIdentity {
    pub cluster: u64,
    pub member: u64,
    /// A random number of the data directory. Peers use it to reject a member whose data was wiped.
    pub incarnation: u64,
    /// Number of this process start on this data directory; larger each time.
    pub boot: u64,
    /// Members that are accepted as peers while the members table is still empty: the founders of the cluster, or the
    /// members that existed when this member joined.
    pub known: BTreeSet<u64>,
}

/// Saves a member's store and the rest of its log durably, before a snapshot that may lack some of their writes replaces
/// them. Blocks. After an error, the member refuses the snapshot.
pub type SaveData = Arc<dyn Fn(&Store, &quorate_wal::Wal) -> std::io::Result<()> + Send + Sync>;

pub struct Options {
    pub identity: NodeIdentity,
    /// The first voters of a new cluster, this member among them. Empty if this member joins an existing cluster.
    /// Ignored if the log is already initialized.
    pub founders: BTreeSet<u64>,
    pub heartbeat: Duration,
    pub election_timeout: Duration,
    /// Entries applied between two purges of the log.
    pub snapshot_count: u64,
    /// Entries kept behind a purge for followers that lag.
    pub catchup_entries: u64,
    pub observer: Arc<dyn Observer>,
    /// How often the node checks whether the log can be purged.
    pub purge_interval: Duration,
    /// How often the remaining time of long leases is written to the log; by default
    /// [`CHECKPOINT_PERIOD`](crate::lessor::CHECKPOINT_PERIOD).
    pub lease_checkpoint_period: Duration,
    /// Called once if consensus ends while the node is not being stopped. The process should exit, because it can't
    /// acknowledge any more writes.
    pub on_fatal: Arc<dyn Fn(String) + Send + Sync>,
    /// Called once, after this member has been removed from the cluster. The process should exit.
    pub on_removed: Arc<dyn Fn() + Send + Sync>,
    /// Called when the leader's log contradicts this member's. The process should exit, because this member can neither
    /// follow the leader nor serve its own data.
    pub on_diverged: Arc<dyn Fn(quorate_history::Proof) + Send + Sync>,
    pub save_data: SaveData,
    pub network: Arc<dyn Network>,
    /// Shared with `network`, which notes the members that it reaches.
    pub seen: SeenIncarnations,
    /// Shared with `network`, which notes the last entries of the members that it reaches.
    pub forgotten: Arc<Mutex<Forgotten>>,
    /// Shared with `network`, which reports the peers that seem to have exited.
    pub exits: PeerExits,
    /// This member's priority for leadership. `network` says it in each hello.
    pub priority: u32,
    /// Measures the deadlines of leases.
    pub clock: Arc<dyn Clock>,
    /// Lets the leader tell the age of a forwarded batch. Its [`Clocks::proposal_ttl`] is the longest time that a
    /// caller waits for a command.
    pub clocks: Arc<Clocks>,
    /// Maximum bytes of commands that wait to be proposed.
    pub queued_bytes: usize,
    /// Maximum bytes of entries that a leader has appended and not synced.
    pub unsynced_bytes: usize,
    /// The most committed entries that a follower queues for apply. Later ones wait in its log.
    pub apply_window: u64,
    /// Entries are read from the log in pieces of about this many bytes. The appends in flight to a follower have at
    /// most the size of 16 pieces.
    pub read_bytes: usize,
}

/// A running node, shared by the server's parts. Dropping it without [`Node::stop`] has the effect of a crash.
pub struct Node {
    /// No task on this runtime may hold a `Node`, because then neither would ever be dropped.
    threads: Mutex<Option<RaftRuntime>>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    shared: Arc<Shared>,
}

/// State that the node's tasks share.
pub(crate) struct Shared {
    pub raft: RaftHandle,
    pub wal: Wal,
    pub log: LogStore,
    pub store: Store,
    pub identity: NodeIdentity,
    pub proposer: Arc<Proposer>,
    pub barrier: Arc<Barrier>,
    pub voted: VotedTerm,
    pub sole_voter: Arc<SoleVoter>,
    pub lessor: Arc<Lessor>,
    lease_backlog: Mutex<lease_backlog::LeaseBacklog>,
    pub observer: Arc<dyn Observer>,
    pub network: Arc<dyn Network>,
    pub clocks: Arc<Clocks>,
    pub v2_clock: Arc<V2Clock>,
    pub timings: Arc<ElectionTimings>,
    pub flushed: Flushed,
    pub seen: SeenIncarnations,
    forgotten: Arc<Mutex<Forgotten>>,
    save_data: SaveData,
    /// The last entry when `save_data` last succeeded.
    saved_upto: Mutex<Option<quorate_wal::LogPos>>,
    exits: PeerExits,
    /// The last term whose leader's lease `leader_exit` has ended.
    ended_lease_term: AtomicU64,
    /// The last term whose leader seemed to have exited.
    exited_term: AtomicU64,
    priorities: Arc<Priorities>,
    /// Locked while a hash of all data is computed for a peer, so that only one is computed at a time.
    pub hashing: Arc<tokio::sync::Mutex<()>>,
    pub inspector: std::sync::OnceLock<inspect::Inspector>,
    /// The log entries that a purge must leave.
    pub holds: PurgeHolds,
    /// This member waits for a copy of the leader's data.
    pub resync_request: resync::ResyncRequest,
    /// The voters that have to stop.
    pub stop_requests: stop_order::StopRequests,
    /// This member's data may differ from the cluster's.
    pub quarantined: AtomicBool,
    /// The last message from a leader.
    pub last_contact: Mutex<Option<LastLeaderContact>>,
    outage: tokio::sync::watch::Sender<Option<Outage>>,
    peer_health: Arc<health::PeerHealth>,
    observations: Mutex<voter_probes::Observations>,
    survey: link_survey::LinkSurvey,
    /// Locked during an attempt to transfer leadership.
    transferring: tokio::sync::Mutex<()>,
    last_transfer: Mutex<Option<leader_transfer::Transfer>>,
    applied: watch::Receiver<u64>,
    applied_membership: watch::Receiver<Membership>,
    election_timeout: Duration,
    apply_window: u64,
    /// The last committed position that lay beyond that window.
    withheld_commit: AtomicU64,
    /// The log space for the leader's appends that are not synced yet, and whether the last one found none.
    admitted_bytes: AtomicU64,
    is_log_paused: AtomicBool,
    /// How much a stand-in may append unless the quorum needs it. It can't purge its log, and must leave room for the copy of a store.
    stand_in_log_bytes: u64,
    view: LeaderView,
    /// True while this member leads, has applied the entries of all earlier terms, and keeps the deadlines of all
    /// leases.
    leading: watch::Sender<bool>,
    /// Notified when the members table changes.
    members_changed: watch::Sender<()>,
    /// True once this member has been removed and its process is about to exit. Its own copy of raft's membership may
    /// never show the removal.
    left: watch::Sender<bool>,
    /// The node is being stopped, so the end of consensus is expected.
    pub stopping: AtomicBool,
    /// Read-locked while a peer's request is handled. [`Node::stop`] locks it for writing, to wait for the requests in
    /// progress and to refuse new ones.
    pub request_gate: RwLock<()>,
    /// The position of the last entry that was known to be committed when this process started.
    committed_at_start: u64,
    on_removed: Arc<dyn Fn() + Send + Sync>,
    on_diverged: Arc<dyn Fn(quorate_history::Proof) + Send + Sync>,
}

/// The last message from a leader, and when it arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastLeaderContact {
    pub term: u64,
    pub leader: u64,
    pub at: Instant,
}

/// Term and leader for request handlers, which read them without a lock.
struct LeaderView {
    term: AtomicU64,
    /// 0 if no leader is known.
    leader: AtomicU64,
    leader_changes: AtomicU64,
    leadership: watch::Sender<Leadership>,
    /// When the current leader became known.
    elected: Mutex<Option<Instant>>,
}

impl LeaderView {
    fn leader(&self) -> Option<u64> {
        Some(self.leader.load(Ordering::Relaxed)).filter(|leader| *leader != 0)
    }
}

impl Default for LeaderView {
    fn default() -> Self {
        Self {
            term: AtomicU64::new(0),
            leader: AtomicU64::new(0),
            leader_changes: AtomicU64::new(0),
            leadership: watch::Sender::new(Leadership::default()),
            elected: Mutex::new(None),
        }
    }
}

/// Raft's state for the Status call and for metrics.
#[derive(Clone, Copy, Debug)]
pub struct RaftStatus {
    pub term: u64,
    pub leader: Option<u64>,
    pub committed: u64,
    pub applied: u64,
    pub leader_changes: u64,
}

impl Node {
    /// Proposes a command and waits for its outcome on this member. The caller sets the time limit. A caller that gives
    /// up does not learn whether the command takes effect; it can still do so until [`Clocks::proposal_ttl`] is over,
    /// but not later.
    pub async fn propose(&self, command: &Command) -> Result<Outcome, ProposeError> {
        let proposed = self.propose_for(&Principal::Unnamed, command, None, || false)?;
        proposed.outcome.await.unwrap_or(Err(ProposeError::Stopped))
    }

    /// Begins [`Node::propose`], for a command that a principal has given. If `is_stale` says that the request may have
    /// waited through a pause of the process, the command ends like one that has expired. The reservation outlives a
    /// caller that gives up, because the command may still be applied.
    pub fn propose_for(
        &self,
        principal: &Principal,
        command: &Command,
        reservation: Option<Reservation>,
        is_stale: fn() -> bool,
    ) -> Result<Proposed, ProposeError> {
        self.shared
            .proposer
            .propose_for(principal, command, reservation, is_stale)
    }

    /// How long the log has completed no sync although one is due.
    pub fn sync_pending_for(&self) -> Duration {
        self.shared.log.stuck_for()
    }

    /// Whether this member's log is durable up to a position.
    pub fn has_synced(&self, position: u64) -> bool {
        self.shared.flushed.holds(position)
    }

    pub fn barrier(&self) -> &Barrier {
        &self.shared.barrier
    }

    pub fn lessor(&self) -> &Lessor {
        &self.shared.lessor
    }

    pub fn proposer(&self) -> &Proposer {
        &self.shared.proposer
    }

    /// Changes the [`Options`] of these names.
    pub fn resize(&self, queued_bytes: usize, unsynced_bytes: usize, read_bytes: usize) {
        self.shared.proposer.resize(queued_bytes, unsynced_bytes);
        self.shared.log.read_bytes.set(read_bytes);
    }

    pub fn store(&self) -> &Store {
        &self.shared.store
    }

    /// The log, for reading only.
    pub fn wal(&self) -> &Wal {
        &self.shared.wal
    }

    pub fn member(&self) -> u64 {
        self.shared.identity.member
    }

    /// The data directory with which a member has started, as far as this member knows.
    pub fn incarnation(&self, member: u64) -> Option<u64> {
        let published = self.shared.store.incarnation(MemberId(member));
        published.or_else(|| self.shared.seen.get(member))
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.shared.view.term.load(Ordering::Relaxed)
    }

    pub fn leader(&self) -> Option<u64> {
        self.shared.view.leader()
    }

    /// The current time of the v2 keys, in milliseconds.
    pub fn v2_time(&self) -> i64 {
        self.shared.v2_clock.estimate()
    }

    /// How long the current leader has been known; `None` before the first one.
    pub fn leader_age(&self) -> Option<Duration> {
        self.shared.view.elected.lock().map(|at| at.elapsed())
    }

    /// A channel that reports each change of the leader or the term.
    pub fn leadership(&self) -> LeadershipWatch {
        self.shared.view.leadership.subscribe()
    }

    /// A channel that reports the position of the last applied entry.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.shared.applied.clone()
    }

    /// Position of the first entry that the log still holds.
    pub fn log_first(&self) -> u64 {
        self.shared.wal.state().0.map_or(1, |purged| purged.index + 1)
    }

    /// True if the disk is full and the log accepts only commands that free space, such as deletes and compaction.
    pub fn is_log_full(&self) -> bool {
        self.shared.proposer.is_log_full()
    }

    /// Whether this member leads, and refuses growth because too few members have space for it.
    pub fn is_quorum_full(&self) -> bool {
        self.shared.proposer.is_quorum_full()
    }

    pub fn status(&self) -> RaftStatus {
        let metrics = self.shared.raft.metrics();
        let committed = metrics.borrow_watched().cluster_committed;
        let committed = committed.map_or(0, |id| position(id.index));
        let committed = committed.max(self.shared.withheld_commit.load(Ordering::Relaxed));
        let applied = *self.shared.applied.borrow();
        RaftStatus {
            term: self.term(),
            leader: self.leader(),
            // The two values come from different channels, so `committed` may lag behind. Every applied entry is
            // committed.
            committed: committed.max(applied),
            applied,
            leader_changes: self.shared.view.leader_changes.load(Ordering::Relaxed),
        }
    }
}

impl Shared {
    /// Whether this member leads, as far as it knows. It may have been deposed without knowing it yet.
    pub fn leads(&self) -> bool {
        self.view.leader.load(Ordering::Relaxed) == self.identity.member
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.tasks.get_mut().iter().for_each(JoinHandle::abort);
    }
}
