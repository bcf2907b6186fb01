//! Starts a node: opens its parts in order, and recovers from the log and the store.

use super::leader_tracking::{self, wait_for_exit};
use super::{
    LeaderView, Node, NodeIdentity, Options, Shared, copied_files, election_timer, health, leader_exit, leader_review,
    lease_checkpoints, lease_expiry, link_survey, log_purge, membership, outage, quorum_warnings, v2_ticks,
};
use crate::divergence::OwnLog;
use crate::handle::RoleWatch;
use crate::lessor::{CHECKPOINT_PERIOD, Lessor, Monotonic};
use crate::log_space::LogSpace;
use crate::log_store::{self, LogStore};
use crate::peer::NoPeers;
use crate::peer::exits::PeerExits;
use crate::peer::incarnations::SeenIncarnations;
use crate::peer::network::Peers;
use crate::peer::purge_holds::PurgeHolds;
use crate::priorities::{DEFAULT_PRIORITY, Priorities};
use crate::proposer::{self, Proposer, ProposerId};
use crate::read_index::{self, Barrier};
use crate::runtime::{self, watch};
use crate::state_machine::{Listeners, StateMachine};
use crate::v2_clock::V2Clock;
use openraft::async_runtime::WatchReceiver;
use openraft::{Config, EmptyNode, Raft, SnapshotPolicy};
use parking_lot::Mutex;
use quorate_store::planted;
use quorate_store::{Applier, Store};
use quorate_wal::Wal;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::RwLock;

/// Worker threads for openraft, apply and the connections to peers. An entry passes through about ten tasks. With a
/// second worker, most of these steps wake the other thread, which costs more CPU than the steps. Work that may take
/// long runs on other threads, see [`runtime::blocking_io`].
const THREADS: usize = 1;

/// The default of [`Options::apply_window`].
pub const APPLY_WINDOW: u64 = 4096;

/// Places in openraft's queue to the state machine, which take memory only while they are used. A follower needs at most
/// its window. A leader has none, so the rest must last until it has handed over.
const APPLY_QUEUE: u64 = 16 * APPLY_WINDOW;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("start the raft runtime")]
    Runtime(#[source] std::io::Error),
    #[error("raft settings: {0}")]
    Settings(String),
    /// openraft's error text, which includes the causes.
    #[error("raft could not start: {0}")]
    Raft(String),
}

impl StartError {
    fn raft(reason: impl std::fmt::Display) -> Self {
        Self::Raft(reason.to_string())
    }
}

/// The tokio runtime for consensus and peer connections, separate from the one for client requests.
#[derive(Debug)]
pub struct RaftRuntime {
    /// `None` once [`Node::stop`] has taken it.
    runtime: Option<Runtime>,
    handle: Handle,
}

impl RaftRuntime {
    pub fn start() -> Result<Self, StartError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("raft")
            // Only workers call this; the threads of the blocking pool may read.
            .on_thread_unpark(quorate_store::forbid_file_reads)
            .enable_all()
            .build()
            .map_err(StartError::Runtime)?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    pub(super) fn take(&mut self) -> Option<Runtime> {
        self.runtime.take()
    }

    /// For starting the peer connections on this runtime.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for RaftRuntime {
    fn drop(&mut self) {
        // Dropping a runtime waits for its threads, which panics in an async context. This call does not wait.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Options {
    /// Options for a new cluster with a single member, with the server's defaults.
    pub fn single_member(member: u64) -> Self {
        Self {
            identity: NodeIdentity {
                member,
                boot: 1,
                ..NodeIdentity::default()
            },
            founders: BTreeSet::from([member]),
            heartbeat: Duration::from_millis(100),
            election_timeout: Duration::from_millis(1000),
            snapshot_count: 10_000,
            catchup_entries: 5_000,
            observer: Arc::new(()),
            purge_interval: Duration::from_secs(1),
            lease_checkpoint_period: CHECKPOINT_PERIOD,
            on_fatal: Arc::new(|_| {}),
            on_removed: Arc::new(|| {}),
            on_diverged: Arc::new(|_| {}),
            save_data: Arc::new(|_, _| Ok(())),
            network: Arc::new(NoPeers),
            seen: SeenIncarnations::default(),
            forgotten: Arc::default(),
            exits: PeerExits::default(),
            priority: DEFAULT_PRIORITY,
            clock: Arc::new(Monotonic::default()),
            clocks: Arc::default(),
            queued_bytes: proposer::QUEUED_BYTES,
            unsynced_bytes: proposer::QUEUED_BYTES,
            apply_window: APPLY_WINDOW,
            read_bytes: log_store::READ_BYTES,
        }
    }
}

impl Node {
    /// Runs [`Node::launch`] on `threads`, which then belong to the node. Blocks.
    pub fn start(
        threads: RaftRuntime,
        options: Options,
        wal: Wal,
        store: Store,
        applier: Applier,
    ) -> Result<Arc<Self>, StartError> {
        let node = threads.handle().block_on(Self::launch(options, wal, store, applier))?;
        *node.threads.lock() = Some(threads);
        Ok(node)
    }

    /// Recovers from the log and the store, and starts the node on the current runtime.
    ///
    /// A single voter wins its election here. This returns when it leads and has applied everything that the log held:
    /// from then on a local read sees every acknowledged write, and every lease has its deadline. There is no time
    /// limit, because the member can't serve anything earlier. If there are other voters, this returns at once.
    pub async fn launch(options: Options, wal: Wal, store: Store, applier: Applier) -> Result<Arc<Self>, StartError> {
        let config = Arc::new(raft_config(&options)?);
        let Options {
            identity,
            founders,
            election_timeout,
            ..
        } = options;
        let member = identity.member;
        let id = ProposerId {
            member,
            boot: identity.boot,
        };
        let v2_clock = Arc::new(V2Clock::new(options.clock.clone()));
        let proposer = Arc::new(Proposer::new(
            id,
            LogSpace::of(wal.clone(), options.unsynced_bytes),
            options.clocks.clone(),
            v2_clock.clone(),
            options.queued_bytes,
        ));
        let checkpoint_period = options.lease_checkpoint_period;
        let clock = Box::new(options.clock.clone());
        let lessor = Arc::new(Lessor::with_checkpoints(clock, checkpoint_period));
        let members_changed = watch::Sender::new(());
        let (applied_tx, applied) = watch::channel(applier.applied().map_or(0, |applied| applied.index));
        let log = LogStore::new(wal.clone())
            .with_read_bytes(options.read_bytes)
            .with_proposer(proposer.clone());
        log.flushed().limit_commits_of(store.clone());
        let priorities = Arc::new(Priorities::new(member, options.priority));
        let found = log.vote().map_err(StartError::raft)?;
        let barrier = Arc::new(Barrier::new(log.sole_voter(), options.clocks.proposal_ttl()));
        let (membership_tx, applied_membership) = watch::channel(Default::default());
        let listeners = Listeners {
            proposer: proposer.clone(),
            lessor: lessor.clone(),
            v2_clock: v2_clock.clone(),
            sole_voter: log.sole_voter(),
            observer: options.observer.clone(),
            applied: applied_tx,
            membership: membership_tx,
            members_changed: members_changed.clone(),
        };
        let mut machine = StateMachine::new(applier, store.clone(), log.clone(), listeners);
        machine.replay().await.map_err(StartError::raft)?;
        let network = options.network.clone();
        let holds = PurgeHolds::default();
        let transfers = machine.transfers();
        let peers = Peers {
            member,
            network: network.clone(),
            holds: holds.clone(),
            transfers,
            priorities: priorities.clone(),
            timings: log.timings(),
            log: log.clone(),
            throttle: proposer.throttle.clone(),
        };
        let raft = Raft::new(member, config, peers, log.clone(), machine)
            .await
            .map_err(StartError::raft)?;
        let own_log = OwnLog {
            wal: &wal,
            store: &store,
        };
        let committed_at_start = own_log.committed().index;
        let shared = Arc::new(Shared {
            raft: raft.clone(),
            wal,
            log: log.clone(),
            store,
            identity,
            proposer: proposer.clone(),
            barrier: barrier.clone(),
            voted: log.voted(),
            sole_voter: log.sole_voter(),
            lessor,
            lease_backlog: Mutex::default(),
            observer: options.observer,
            network: network.clone(),
            clocks: options.clocks,
            v2_clock,
            timings: log.timings(),
            flushed: log.flushed(),
            seen: options.seen,
            forgotten: options.forgotten,
            save_data: options.save_data,
            saved_upto: Mutex::default(),
            exits: options.exits,
            ended_lease_term: Default::default(),
            exited_term: Default::default(),
            priorities,
            hashing: Arc::default(),
            inspector: Default::default(),
            holds: holds.clone(),
            resync_request: Default::default(),
            stop_requests: Default::default(),
            quarantined: AtomicBool::new(false),
            last_contact: Mutex::default(),
            applied: applied.clone(),
            applied_membership,
            election_timeout,
            apply_window: options.apply_window,
            withheld_commit: Default::default(),
            admitted_bytes: Default::default(),
            is_log_paused: Default::default(),
            stand_in_log_bytes: log.wal().free_disk_bytes() / 4,
            view: LeaderView::default(),
            leading: watch::Sender::new(false),
            members_changed,
            left: watch::Sender::new(false),
            stopping: AtomicBool::new(false),
            request_gate: RwLock::default(),
            committed_at_start,
            outage: Default::default(),
            peer_health: Arc::default(),
            observations: Default::default(),
            survey: Default::default(),
            transferring: Default::default(),
            last_transfer: Default::default(),
            on_removed: options.on_removed,
            on_diverged: options.on_diverged,
        });
        let leadership = shared.view.leadership.subscribe();
        let (roles, relay_roles) = RoleWatch::new(&shared.raft);
        let mut tasks = vec![
            runtime::spawn(relay_roles),
            runtime::spawn(leader_tracking::run(
                shared.clone(),
                roles.clone(),
                options.on_fatal,
                options.heartbeat,
                found.map_or(0, |vote| vote.leader_id.term),
            )),
            runtime::spawn(proposer.run(proposer::RaftLinks {
                raft: raft.clone(),
                network: network.clone(),
                leadership: leadership.clone(),
            })),
            runtime::spawn(barrier.run(
                read_index::RaftLinks::new(member, raft, network, log.voted(), leadership),
                applied,
            )),
        ];
        // openraft gives the last leader a whole lease after a restart, for reads that rely on it. Ours don't, and a
        // cluster that restarts would wait for that lease.
        if let Some(leader) = found.filter(|vote| vote.committed && vote.leader_id.voted_for != member) {
            shared.disable_lease(leader).await.map_err(StartError::raft)?;
        }
        let is_new = !shared.raft.is_initialized().await.map_err(StartError::raft)?;
        tasks.push(runtime::spawn(election_timer::run(shared.clone(), roles, is_new)));
        // The campaign task must run already, because a single voter waits here until it leads.
        shared.found_or_recover(is_new, founders).await?;
        tasks.push(runtime::spawn(copied_files::confirm(shared.clone())));
        tasks.push(runtime::spawn(lease_expiry::run(shared.clone())));
        tasks.push(runtime::spawn(v2_ticks::run(shared.clone())));
        tasks.push(runtime::spawn(lease_checkpoints::run(
            shared.clone(),
            checkpoint_period,
        )));
        tasks.push(runtime::spawn(membership::run(shared.clone())));
        tasks.push(runtime::spawn(shared.clone().watch_removal()));
        tasks.push(runtime::spawn(leader_review::run(shared.clone(), options.heartbeat)));
        tasks.push(runtime::spawn(leader_exit::run(shared.clone())));
        tasks.push(runtime::spawn(health::run(shared.clone())));
        tasks.push(runtime::spawn(outage::run(shared.clone())));
        tasks.push(runtime::spawn(link_survey::run(shared.clone())));
        tasks.push(runtime::spawn(quorum_warnings::run(
            shared.clone(),
            lease(options.election_timeout),
        )));
        let schedule = log_purge::Schedule {
            every: options.purge_interval,
            entries: options.snapshot_count,
            reserve: options.catchup_entries,
            holds,
        };
        tasks.push(runtime::spawn(log_purge::run(shared.clone(), log, schedule)));
        Ok(Arc::new(Self {
            threads: Mutex::default(),
            tasks: Mutex::new(tasks),
            shared,
        }))
    }
}

impl Shared {
    async fn found_or_recover(&self, is_new: bool, founders: BTreeSet<u64>) -> Result<(), StartError> {
        if self.store.is_stand_in() {
            return Ok(());
        }
        let voters = if is_new { founders } else { self.voters_found() };
        let is_only_voter = voters.iter().eq([&self.identity.member]);
        if is_new && !voters.is_empty() {
            let founders: BTreeMap<u64, EmptyNode> = voters.into_iter().map(|id| (id, EmptyNode::new())).collect();
            self.raft.initialize(founders).await.map_err(StartError::raft)?;
        }
        if !is_only_voter {
            return Ok(());
        }
        // Leadership is not restored from the last run. Every entry found in the log is proven to be committed only
        // when this member has won a vote in a new term (see `election_timer`) and applied the blank entry of that
        // term.
        let mut leading = self.leading.subscribe();
        tokio::select! {
            biased;
            // This can't fail, because `self` owns the sender.
            _ = leading.wait_for(|leading| *leading) => {}
            reason = wait_for_exit(&self.raft) => return Err(StartError::raft(reason)),
        }
        self.detect_sole_voter();
        Ok(())
    }

    fn voters_found(&self) -> BTreeSet<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.voter_ids().collect()
    }
}

/// The leader's lease. For this long after a message of the leader, no member votes for another candidate. A leader
/// that has had no response from a quorum for this long takes no more writes. A heartbeat is sent only when the
/// previous one is acknowledged, so two round trips and a heartbeat interval must fit in. The lease is shorter than an
/// election timeout, so that the others may already vote for the first follower that campaigns (see `election_timer`).
pub(super) fn lease(election_timeout: Duration) -> Duration {
    election_timeout * 15 / 16
}

fn raft_config(options: &Options) -> Result<Config, StartError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let lease = millis(lease(options.election_timeout));
    // `election_timer` starts the campaigns, so this is only openraft's time limit for the sync of the log before a
    // leadership transfer.
    let least = millis(options.election_timeout * 3 / 8).max(millis(options.heartbeat) + 1);
    let lease = lease.max(least + 1);
    let mut config = Config {
        cluster_name: "quorate".to_owned(),
        heartbeat_interval: millis(options.heartbeat),
        election_timeout_min: least,
        election_timeout_max: lease,
        // A leader without a quorum falls silent for this long, because its heartbeats would keep the members that it
        // still reaches from voting. It is the shortest time that openraft allows.
        quorum_loss_probe_interval: Some(lease.saturating_mul(2)),
        state_machine_channel_size: Some(APPLY_QUEUE),
        // Send entries to the followers while they are being written to the local log.
        broadcast_submitted_on_append: Some(true),
        // The backend commits on its own schedule. Building a snapshot only names the last commit, and `log_purge`
        // decides when to do that.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_elect: false,
        enable_pre_vote: Some(true),
        // A leader that restarts must be elected again: its state machine is behind its log.
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false),
        ..Config::default()
    };
    if planted!(HeartbeatsWithoutQuorum) {
        config.quorum_loss_probe_interval = None;
    }
    if planted!(LogWaitsForApply) {
        config.state_machine_channel_size = Some(options.apply_window);
    }
    config
        .validate()
        .map_err(|error| StartError::Settings(error.to_string()))
}
