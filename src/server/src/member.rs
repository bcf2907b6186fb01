//! This member as its request handlers see it: consensus, store, watch hub, the configured limits, and the header of
//! every response.

use crate::access::authentication::Users;
use crate::outage;
use crate::quota::NospaceProposal;
use crate::quota::disk::{Shortage, disk_full};
use crate::quota::memory::{Full, MemoryQuota};
use crate::readers::Readers;
use crate::reclaim::{Demand, Reclaimer};
use crate::request_limits::RequestLimits;
use crate::tenants::Tenants;
use crate::warnings::Warnings;
use quorate_cluster::bootstrap::Identity;
use quorate_raft::handshake::Handshake;
use quorate_raft::proposer::Proposed;
use quorate_raft::read_index::BarrierError;
use quorate_raft::{Node, ProposeError};
use quorate_room::{Account, Charge};
use quorate_runtime::logging::Telemetry;
use quorate_runtime::memory_plan::Plan;
use quorate_runtime::pause_detection;
use quorate_runtime::tls::Certificates;
use quorate_store::{Reservation, Store};
use quorate_telemetry::activity::Activity;
use quorate_telemetry::latency::Latency;
use quorate_telemetry::latency::record::{BarrierTimer, CommandTimer, waiting};
use quorate_telemetry::latency::steps::Step;
use quorate_telemetry::metrics::operation_counts::Counts;
use quorate_telemetry::metrics::requests::End;
use quorate_types::proto::etcdserverpb::{AlarmType, ResponseHeader};
use quorate_types::proto::quorate::{AlarmSet, ClusterInit};
use quorate_types::refusal::Limit;
use quorate_types::{ClusterId, Code, Error, MemberId, Revision, Status};

use quorate_store::command::{Command, Op, Outcome, Principal, level_of};
use quorate_store::watch::Hub;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore, watch};

pub fn refused(error: ProposeError) -> Status {
    match error {
        ProposeError::TooManyRequests => Error::TooManyRequests.into(),
        ProposeError::NoSpace => disk_full(),
        ProposeError::Unknown => Error::Timeout.into(),
        ProposeError::Stopped => Error::Stopped.into(),
    }
}

/// Refuses a request that may have waited through a long pause of this process. [`Member::propose`] checks again.
pub fn refuse_if_stale() -> Result<(), Error> {
    if pause_detection::is_stale() {
        return Err(Error::Timeout);
    }
    Ok(())
}

/// Memory that a pending command takes besides its own bytes: its call, its waiter and its place in a batch.
const COMMAND_BYTES: usize = 1 << 10;

/// How long a response waits for memory before its request is refused.
const RESPONSE_MEMORY_TIMEOUT: Duration = Duration::from_secs(5);

/// Room for about 50,000 keepalives.
const KEEPALIVE_BYTES: usize = 4 << 20;

/// How many long range reads run at a time. They are bound by CPU and memory bandwidth, which writes need, too.
fn large_reads(plan: &Plan) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (cores / 2).min(plan.readers).max(4)
}

const LARGE_REPLIES: usize = 2;

/// Their requests share the links with heartbeats, so clients must not be able to queue many.
const INSPECTIONS: usize = 4;

/// The state that all request handlers share.
pub struct Member {
    pub id: MemberId,
    pub cluster: ClusterId,
    /// The random number of this member's data directory.
    pub incarnation: u64,
    /// The first command of the cluster. This member proposes it unless another one has done so.
    pub first_command: ClusterInit,
    pub node: Arc<Node>,
    pub handshake: Arc<Handshake>,
    pub data_dir: PathBuf,
    pub store: Store,
    pub hub: Hub,
    pub limits: RequestLimits,
    /// How users are recognised.
    pub users: Users,
    pub counts: Arc<Counts>,
    pub activity: Arc<Activity>,
    pub latency: Arc<Latency>,
    pub log: Telemetry,
    pub certificates: Certificates,
    pub warnings: Warnings,
    /// Unix time of the last restorable moment that a backup has reported. 0: none.
    pub backup_time_ms: AtomicI64,
    /// Memory that responses hold until they are sent, such as sorted keys.
    pub responses: Account,
    /// Memory for writes between their arrival and their response.
    writes: Account,
    /// Memory for the keepalives that wait on streams with many leases.
    pub keepalives: Account,
    pub readers: Arc<Readers>,
    /// Permits for long range reads, which run on the blocking pool.
    pub large_reads: Arc<Semaphore>,
    /// Permits to visit the keys of a write's large response. Such a response can't be refused, and may hold memory for
    /// which a holder of `large_reads` waits.
    pub large_replies: Arc<Semaphore>,
    /// Permits for calls of the service `Inspect` that ask other members.
    pub inspections: Arc<Semaphore>,
    /// Held during a defragmentation, so that only one runs.
    pub defragmentation: Arc<Mutex<()>>,
    /// Whether the gRPC health service reports "serving".
    pub serving: watch::Sender<bool>,
    pub nospace_proposal: NospaceProposal,
    pub shortage: Shortage,
    pub reclaimer: Reclaimer,
    pub memory_quota: MemoryQuota,
    pub tenants: Tenants,
}

/// The parts of a [`Member`] that report on it.
pub struct Monitoring {
    pub counts: Arc<Counts>,
    pub activity: Arc<Activity>,
    pub latency: Arc<Latency>,
    pub log: Telemetry,
    pub certificates: Certificates,
}

impl Member {
    #[expect(clippy::too_many_arguments, reason = "each comes from another part of the start")]
    pub fn new(
        identity: Identity,
        first_command: ClusterInit,
        node: Arc<Node>,
        handshake: Arc<Handshake>,
        data_dir: PathBuf,
        hub: Hub,
        limits: RequestLimits,
        mut users: Users,
        monitoring: Monitoring,
        readers: Readers,
        plan: &Plan,
    ) -> Self {
        users.tokens.bind_to(handshake.clone(), &data_dir);
        let store = node.store().clone();
        let large_reads = Arc::new(Semaphore::new(large_reads(plan)));
        let serving = watch::Sender::new(!node.is_quarantined());
        Self {
            id: identity.member,
            cluster: identity.cluster,
            incarnation: identity.incarnation,
            first_command,
            node,
            handshake,
            data_dir,
            store,
            hub,
            tenants: Tenants::new(identity.member, &limits, plan),
            limits,
            users,
            counts: monitoring.counts,
            activity: monitoring.activity,
            latency: monitoring.latency,
            log: monitoring.log,
            certificates: monitoring.certificates,
            warnings: Warnings::default(),
            backup_time_ms: AtomicI64::new(0),
            responses: Account::new(plan.responses),
            writes: Account::new(plan.writes),
            keepalives: Account::new(KEEPALIVE_BYTES),
            readers: Arc::new(readers),
            large_reads,
            large_replies: Arc::new(Semaphore::new(LARGE_REPLIES)),
            inspections: Arc::new(Semaphore::new(INSPECTIONS)),
            defragmentation: Arc::default(),
            serving,
            nospace_proposal: NospaceProposal::default(),
            shortage: Shortage::default(),
            reclaimer: Reclaimer::default(),
            memory_quota: MemoryQuota::new(plan),
        }
    }

    /// Gives the member's own accounts the sizes of a new plan.
    pub fn resize(&self, plan: &Plan) {
        self.memory_quota.resize(plan);
        self.responses.set_limit(plan.responses);
        self.writes.set_limit(plan.writes);
        self.readers.resize(plan);
        self.tenants.resize(plan);
    }

    /// Waits while other responses hold the memory. Refuses at once if `bytes` exceeds all of it.
    pub async fn reserve_response(&self, bytes: usize) -> Result<Charge, Status> {
        let all = self.responses.limit();
        if bytes <= all
            && let Ok(charge) = tokio::time::timeout(RESPONSE_MEMORY_TIMEOUT, self.responses.wait(bytes)).await
        {
            return Ok(charge);
        }
        let text =
            format!("the response needs {bytes} bytes of memory, all requests share {all}: set a limit in the request");
        Err(Status::new(Code::ResourceExhausted, text).because_of(Limit::ResponseSize))
    }

    /// A learner has no vote and serves only a few kinds of requests.
    pub fn is_learner(&self) -> bool {
        self.node.is_learner(self.id.0)
    }

    /// A response header with the given revision and the current term.
    pub fn header(&self, revision: Revision) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.cluster.0,
            member_id: self.id.0,
            revision: revision.0,
            raft_term: self.node.term(),
        }
    }

    /// A response header with the store's current revision.
    pub fn header_now(&self) -> ResponseHeader {
        self.header(self.store.revision())
    }

    /// Proposes a command for this member's own purposes.
    pub async fn propose_own(&self, command: &Command) -> Result<Outcome, Status> {
        loop {
            let is_auth_enabled = self.store.auth_revision().is_some();
            let principal = if is_auth_enabled {
                Principal::Member
            } else {
                Principal::Unnamed
            };
            let outcome = self.submit(&principal, command).await?;
            // Authentication was enabled already, and this member did not know it yet. It does by now.
            if is_auth_enabled || outcome.result != Err(Error::UserEmpty) {
                if let Some(audit) = self.activity.audit() {
                    audit.own_command(command, &outcome);
                }
                return Ok(outcome);
            }
        }
    }

    /// Raises or disarms an alarm on this member's own behalf.
    pub async fn set_alarm(&self, member_id: u64, alarm: AlarmType, active: bool) -> Result<Outcome, Status> {
        let set = AlarmSet {
            member_id,
            alarm: alarm as i32,
            active,
            is_automatic: (alarm == AlarmType::Nospace).then_some(true),
        };
        self.propose_own(&Command::AlarmSet(set)).await
    }

    /// Sends a client's command through the log and waits until this member has applied it. The principal comes from
    /// [`crate::access`].
    pub async fn propose(&self, principal: &Principal, command: &Command) -> Result<Outcome, Status> {
        outage::turn_away(self).await?;
        match self.submit(principal, command).await {
            // Boxed, because few writes get here.
            Err(status) if status.limit() == Some(Limit::DiskFull) => {
                Box::pin(self.repeat_until_space(|| self.submit(principal, command))).await
            }
            outcome => outcome,
        }
    }

    async fn submit(&self, principal: &Principal, command: &Command) -> Result<Outcome, Status> {
        let level = level_of(command);
        if self.store.level() < level {
            // Boxed, because few requests get here.
            Box::pin(self.reach_level(level)).await?;
        }
        let share = match self.try_reserve_share(principal, command) {
            Some(share) => share,
            None => waiting(Step::Limit, Box::pin(self.wait_for_share(principal, command))).await?,
        };
        let mut reservation = self.reserve_state(command).await?;
        let kept_bytes = reservation.kept_bytes();
        if kept_bytes > 0 {
            let fits = MemoryQuota::check_kept(kept_bytes, self.handshake.lowest_peer_memory());
            fits.map_err(|full| self.memory_quota.refuse(&self.store, full))?;
        }
        if !share.is_empty() {
            reservation.hold(Box::new(share));
        }
        let proposal = self.counts.requests.proposal(Op::of(command));
        let proposed = async {
            // If the budget is exhausted the write waits here, which slows its client down.
            let bytes = command.encoded_len() + kept_bytes + COMMAND_BYTES;
            let mut held = Some(waiting(Step::Memory, pin!(self.writes.wait(bytes))).await);
            if kept_bytes > 0 {
                // Apply loads the values even if the caller has cancelled.
                reservation.hold(Box::new(held.take()));
            }
            let audited = self.activity.audit().map(|audit| audit.proposal(command, &self.store));
            let proposed = self
                .node
                .propose_for(principal, command, Some(reservation), pause_detection::is_stale);
            let result = match proposed {
                Ok(Proposed {
                    outcome,
                    queued_at,
                    progress,
                }) => {
                    let _timer = CommandTimer { queued_at, progress };
                    outcome.await.unwrap_or(Err(ProposeError::Stopped))
                }
                Err(refused) => Err(refused),
            };
            if let Some(audited) = audited {
                audited.end(&result);
            }
            result
        };
        let result = tokio::time::timeout(self.limits.request_timeout, proposed).await;
        let error = match result {
            Ok(Ok(outcome)) => {
                proposal.end(End::Applied);
                if matches!(outcome.result, Err(Error::QuotaExceeded)) {
                    return Err(self.quota_exceeded(command));
                }
                return Ok(outcome);
            }
            Err(_) if self.node.leader().is_none() => Error::DeadlineExceeded,
            Err(_) => self.timed_out(proposal.ago()),
            Ok(Err(error)) => {
                if matches!(error, ProposeError::TooManyRequests | ProposeError::Stopped) {
                    proposal.end(End::Refused);
                }
                return Err(refused(error));
            }
        };
        Err(error.into())
    }

    /// Reserves the memory that the state needs for a command.
    async fn reserve_state(&self, command: &Command) -> Result<Reservation, Status> {
        let quota = &self.memory_quota;
        let store = &self.store;
        if let Ok(reservation) = quota.reserve(store, command) {
            return Ok(reservation);
        }
        // The client may just have made room through another member. Boxed, because few writes get here.
        Box::pin(self.linearize()).await?;
        let mut reserved = quota.reserve(store, command);
        if matches!(reserved, Err(Full::State | Full::V2Keys | Full::Deletion)) {
            let needed = store.demand(command, store.deletion_ceiling());
            // A deletion may exceed the quota by this much.
            let allowance = store.deletion_ceiling().saturating_sub(quota.state_bytes());
            let demand = Demand {
                memory_bytes: (needed.growth + needed.deletion.saturating_sub(allowance)).max(1) as u64,
                ..Demand::default()
            };
            let fits = || {
                reserved = quota.reserve(store, command);
                reserved.is_ok()
            };
            Box::pin(self.make_room(demand, fits)).await;
        }
        reserved.map_err(|full| quota.refuse(store, full))
    }

    /// The etcd error for a proposal that was made `ago` and has no outcome.
    fn timed_out(&self, ago: Duration) -> Error {
        // The previous leader may have been lost up to two election timeouts before the current one was known.
        let leader_changed = self
            .node
            .leader_age()
            .is_some_and(|led| led < ago && ago < led.saturating_add(self.limits.election_timeout * 2));
        if leader_changed {
            return Error::TimeoutLeaderFail;
        }
        let connected = self.node.connected(ago);
        let is_connected = match self.node.leader() {
            Some(leader) if leader == self.id.0 => self.node.is_quorum(|id| connected.contains(&id)),
            Some(leader) => connected.contains(&leader),
            None => true,
        };
        if is_connected {
            Error::Timeout
        } else {
            Error::TimeoutConnectionLost
        }
    }

    /// Waits until a local read sees every write that was acknowledged before the call.
    pub async fn linearize(&self) -> Result<(), Status> {
        let barrier = self.node.barrier();
        if barrier.is_open() {
            return Ok(());
        }
        outage::turn_away_if_corrupt(self).await?;
        let mut timer = BarrierTimer::start(barrier);
        match outage::await_leader(self, timer.began().into(), pin!(barrier.pass_round())).await? {
            Some(Ok(passed)) => {
                timer.passed(passed);
                Ok(())
            }
            Some(Err(BarrierError::Stopped)) => Err(Error::Stopped.into()),
            None => Err(Error::Timeout.into()),
        }
    }

    /// Returns when this member has no leader, and reaches too few voters to elect one.
    pub async fn quorum_lost(&self) {
        while !self.node.has_lost_quorum() {
            tokio::time::sleep(self.limits.election_timeout / 10).await;
        }
    }

    /// Raises the cluster's feature level if necessary. Fails if a member has published a lower one.
    pub async fn reach_level(&self, level: u32) -> Result<(), Status> {
        let raised = pin!(tokio::time::timeout(
            self.limits.request_timeout,
            self.node.reach_level(level, |peer| self.handshake.level_of(peer))
        ));
        match waiting(Step::Queue, raised).await {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false)) => Err(Error::NotCapable.into()),
            Ok(Err(error)) => Err(refused(error)),
            Err(_) => Err(Error::Timeout.into()),
        }
    }

    /// Whether a learner has caught up with the leader.
    pub async fn is_in_sync(&self, learner: u64) -> Result<bool, Status> {
        let request = self.node.is_in_sync(learner);
        match tokio::time::timeout(self.limits.request_timeout, request).await {
            Ok(result) => result.map_err(refused),
            Err(_) => Err(Error::Timeout.into()),
        }
    }

    /// Returns when the file no longer holds any row that a compaction up to `revision` removes.
    pub async fn wait_for_compaction(&self, revision: i64) -> Result<(), Status> {
        let (tx, rx) = tokio::sync::oneshot::channel();
        self.store.on_compacted(revision, move |result| drop(tx.send(result)));
        match waiting(Step::Apply, rx).await {
            Ok(result) => Ok(result?),
            Err(_) => Err(Error::Stopped.into()),
        }
    }
}
