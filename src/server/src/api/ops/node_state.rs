//! The node's state for its HTTP endpoints. It exists from the start of the process, because probes and scrapers send
//! requests long before the member is ready.

use super::member_report::{Report, Serving, TlsFiles};
use super::node_state_trait::{Alarm, Check, FoundingFuture, NodeState, Probe, ProbeFuture, WayBackFuture};
use crate::member::Member;
use crate::{fence, hanging_disks, outage};
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, IntGaugeVec};
use quorate_cluster::bootstrap::auto::peer_status::{Hex, MemberRow, PeerStatus};
use quorate_cluster::bootstrap::conversion::{self, Switched};
use quorate_cluster::bootstrap::peers::Membership;
use quorate_cluster::bootstrap::startup_status::{Stage, StartupStatus};
use quorate_datadir::convert::WayBack;
use quorate_runtime::metrics::Registry;
use quorate_runtime::tls::ServerTls;
use quorate_store::Store;
use quorate_types::proto::etcdserverpb::{self as pb, AlarmType, RangeRequest};
use quorate_types::{ClusterId, Code, Error, MemberId, Status, version};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Shared by all listeners. The member is added when it is ready to serve.
pub struct State {
    /// `--name`
    name: String,
    member: OnceLock<Arc<Member>>,
    /// The member from the moment when its consensus runs, which is before it serves.
    started: OnceLock<Arc<Member>>,
    member_source: OnceLock<MemberSource>,
    listeners: OnceLock<Vec<(&'static str, Arc<ServerTls>)>>,
    /// The member's status for its peers while it has no data.
    peer_status: Mutex<Option<PeerStatus>>,
    /// The same while its data are etcd's.
    conversion: Mutex<conversion::Status>,
    /// The member's status until it serves.
    startup_status: Mutex<StartupStatus>,
    /// Both decide [`NodeState::passes_startup_probe`].
    is_switching: AtomicBool,
    has_passed_startup_probe: AtomicBool,
    health_ok: IntCounter,
    health_failed: IntCounter,
    check: IntGaugeVec,
    checks: IntCounterVec,
}

/// The members of the cluster. They are known before this member serves, and even if it never does.
pub struct MemberSource {
    pub cluster: ClusterId,
    /// The members that founded the cluster, or those that this member was given when it joined. Used until the store
    /// has applied the member table.
    pub initial_members: Vec<pb::Member>,
    /// The incarnations that this member founded the cluster with.
    pub founded_with: BTreeMap<u64, u64>,
    /// Set if this member has switched from etcd.
    pub conversion: Option<quorate_datadir::convert::Plan>,
    pub store: Store,
}

impl State {
    pub fn new(name: &str, registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            name: name.to_owned(),
            member: OnceLock::new(),
            started: OnceLock::new(),
            member_source: OnceLock::new(),
            listeners: OnceLock::new(),
            peer_status: Mutex::default(),
            conversion: Mutex::new(conversion::Status::Starting),
            startup_status: Mutex::default(),
            is_switching: AtomicBool::new(false),
            has_passed_startup_probe: AtomicBool::new(false),
            health_ok: registry.counter(
                "etcd_server_health_success",
                "Calls of /health that returned a success.",
            )?,
            health_failed: registry.counter("etcd_server_health_failures", "Calls of /health that failed.")?,
            check: registry.gauge_vec(
                "etcd_server_healthcheck",
                "Last result of each check of /livez and /readyz.",
                &["type", "name"],
            )?,
            checks: registry.counter_vec(
                "etcd_server_healthchecks_total",
                "Runs of each check of /livez and /readyz.",
                &["type", "name", "status"],
            )?,
        })
    }

    /// The listeners whose TLS files [`NodeState::report`] names.
    pub fn set_listeners(&self, listeners: Vec<(&'static str, Arc<ServerTls>)>) {
        let _ = self.listeners.set(listeners);
    }

    /// From now on [`NodeState::membership`] returns the members.
    pub fn opened(&self, member_source: MemberSource) {
        let _ = self.member_source.set(member_source);
    }

    /// Sets the result of [`NodeState::founding`] until the member has data.
    pub fn publish_peer_status(&self, peer_status: Option<PeerStatus>) {
        *self.peer_status.lock() = peer_status;
    }

    /// Sets the result of [`NodeState::conversion`] until the member's store is open.
    pub fn publish_conversion(&self, status: conversion::Status) {
        *self.conversion.lock() = status;
    }

    /// Sets the result of [`NodeState::report`] until the member serves.
    pub fn publish_startup_status(&self, startup_status: StartupStatus) {
        *self.startup_status.lock() = startup_status;
    }

    pub fn stage(&self) -> Stage {
        self.startup_status.lock().stage
    }

    /// Whether the member's open store began with a switch from etcd.
    pub fn is_converted(&self) -> bool {
        self.member_source
            .get()
            .is_some_and(|source| source.conversion.is_some())
    }

    /// Makes the next [`NodeState::passes_startup_probe`] true, unless one was true before.
    pub fn allow_startup_probe(&self) {
        self.is_switching.store(true, Ordering::Relaxed);
    }

    /// From now on the member serves requests.
    pub fn ready(&self, member: Arc<Member>) {
        let _ = self.member.set(member);
    }

    /// From now on the member reports the position of its log, even if it never finds a quorum.
    pub fn started(&self, member: Arc<Member>) {
        let _ = self.started.set(member);
    }

    pub fn started_member(&self) -> Option<&Arc<Member>> {
        self.started.get()
    }

    pub fn member(&self) -> Option<&Arc<Member>> {
        self.member.get()
    }
}

/// How long a quorum may take to confirm the members table for a member without data, which retries later.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads a single key, the cheapest read. A range would count all its keys, whatever its limit.
fn probe(member: &Member) -> Result<(), Status> {
    let request = RangeRequest {
        key: vec![0].into(),
        keys_only: true,
        ..Default::default()
    };
    match member.store.range(&request) {
        // The member is healthy, and needs its writer to reach it.
        Ok(_) | Err(quorate_store::Error::Refused(Error::StandbyIncomplete)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

impl NodeState for State {
    fn alarms(&self) -> Vec<Alarm> {
        let Some(member) = self.member() else { return Vec::new() };
        let kind = |kind| match kind {
            AlarmType::Nospace => Alarm::NoSpace,
            AlarmType::Corrupt => Alarm::Corrupt,
            AlarmType::None => Alarm::Unknown,
        };
        let mut alarms: Vec<_> = member.store.alarms().iter().map(|alarm| kind(alarm.alarm())).collect();
        // The alarm may be disarmed already, while this member still waits for a copy of the data.
        if member.node.is_quarantined() && !alarms.contains(&Alarm::Corrupt) {
            alarms.push(Alarm::Corrupt);
        }
        alarms
    }

    fn serves(&self) -> bool {
        self.member().is_some()
    }

    fn passes_startup_probe(&self) -> bool {
        let is_switching = self.is_switching.load(Ordering::Relaxed) && !self.serves();
        is_switching && !self.has_passed_startup_probe.swap(true, Ordering::Relaxed)
    }

    fn way_back(&self) -> WayBackFuture<'_> {
        Box::pin(async {
            let member = self.member().ok_or("the member does not serve yet")?.clone();
            let count = move || WayBack::of(&member.store, member.id.0, member.node.is_quarantined());
            let counted = tokio::task::spawn_blocking(count).await;
            counted
                .map_err(|error| error.to_string())?
                .map_err(|error| error.to_string())
        })
    }

    fn has_leader(&self) -> bool {
        self.member().is_some_and(|member| member.node.leader().is_some())
    }

    fn check_standby(&self) -> Result<(), Status> {
        self.member()
            .map_or(Ok(()), |member| crate::standby::check_current(&member.store))
    }

    fn is_learner(&self) -> bool {
        self.member().is_some_and(|member| member.is_learner())
    }

    fn probe_linearizable(&self) -> ProbeFuture<'_> {
        Box::pin(async {
            let member = self.member().ok_or(Error::Timeout)?;
            // A read needs no sync, so it would succeed although no write does.
            hanging_disks::check_health(member)?;
            if let Some(cause) = outage::cause(member) {
                return Err(Status::new(Code::Unavailable, cause));
            }
            fence::linearize(member, &http::HeaderMap::new()).await?;
            probe(member)
        })
    }

    fn probe_serializable(&self) -> ProbeFuture<'_> {
        Box::pin(async {
            // The process is alive before the member is ready, so the probe succeeds although there is nothing to read.
            if let Some(member) = self.member() {
                probe(member)?;
            }
            Ok(())
        })
    }

    fn cluster_version(&self) -> Option<String> {
        self.member().map(|member| format!("{}.0", member.cluster_version()))
    }

    fn storage_version(&self) -> Option<String> {
        self.cluster_version()
    }

    fn membership(&self) -> Option<Membership> {
        // Otherwise members with empty directories would found the cluster again, while this one waits with its data.
        if let conversion::Status::Waiting(waiting) = &*self.conversion.lock() {
            return Some(waiting.membership());
        }
        // The list of a stand-in does not follow the cluster's, and a new member could take a removed id from it.
        let member_source = self.member_source.get().filter(|source| !source.store.is_stand_in())?;
        let is_applied = member_source.store.cluster_id().is_some();
        let mut members = if is_applied {
            member_source.store.members()
        } else {
            member_source.initial_members.clone()
        };
        members.sort_by_key(|member| member.id);
        Some(Membership {
            cluster: member_source.cluster,
            members,
        })
    }

    fn conversion(&self) -> conversion::Status {
        let Some(source) = self.member_source.get() else {
            return self.conversion.lock().clone();
        };
        // Only with the replayed log does the store tell who has served.
        if self.started_member().is_none() {
            return conversion::Status::Starting;
        }
        let Some(plan) = source.conversion.clone() else {
            return conversion::Status::Unrelated;
        };
        let ids = plan.members.iter().map(|member| MemberId(member.id));
        let has_started = |id: &MemberId| source.store.incarnation(*id).is_some() || source.store.is_removed(*id);
        conversion::Status::Switched(Switched {
            cluster: source.cluster.0,
            started: ids.filter(has_started).map(|id| id.0).collect(),
            serves: self.member().is_some(),
            plan,
        })
    }

    fn founding(&self) -> FoundingFuture<'_> {
        Box::pin(async {
            let Some(member_source) = self.member_source.get() else {
                return self.peer_status.lock().clone();
            };
            let hex = |(id, incarnation): (&u64, &u64)| (Hex(*id), Hex(*incarnation));
            let members = match self.member() {
                Some(member) => {
                    let confirmed = tokio::time::timeout(CONFIRM_TIMEOUT, member.linearize()).await;
                    let listed = |row: pb::Member| {
                        let incarnation = member.node.incarnation(row.id);
                        MemberRow::new(row, incarnation)
                    };
                    let table = || member_source.store.members().into_iter().map(listed).collect();
                    matches!(confirmed, Ok(Ok(()))).then(table)
                }
                None => None,
            };
            let removed = |id| (Hex(id), member_source.store.incarnation(MemberId(id)).map(Hex));
            Some(PeerStatus::Member {
                removed: Some(member_source.store.removed_members().into_iter().map(removed).collect()),
                cluster_id: Hex(member_source.cluster.0),
                founded_with: member_source.founded_with.iter().map(hex).collect(),
                members,
            })
        })
    }

    fn report(&self) -> Report {
        let Some(member) = self.member() else {
            let report = Report::of(&self.name, &self.startup_status.lock());
            return match self.started_member() {
                Some(member) => report.with_log_of(member),
                None => report,
            };
        };
        let raft = member.node.status();
        let mut alarms: Vec<_> = self.alarms().into_iter().map(Alarm::name).collect();
        alarms.sort_unstable();
        alarms.dedup();
        let listeners = self.listeners.get().into_iter().flatten();
        let serving = Serving {
            tls: listeners.map(|(name, tls)| (*name, TlsFiles::of(tls))).collect(),
            leader: raft.leader.map(|leader| MemberId(leader).to_string()),
            is_learner: member.is_learner(),
            differs: member.node.is_quarantined(),
            disk_hangs: member.node.hang().is_some(),
            is_full: member.warnings.is_full(),
            committed_index: raft.committed,
            alarms,
            warnings: member.warnings.texts(),
            version: version::QUORATE_VERSION,
        };
        Report::serves(&self.name, member.cluster, member.id, serving).with_log_of(member)
    }

    fn raft_status(&self) -> serde_json::Value {
        let Some(member) = self.member() else {
            return serde_json::json!({});
        };
        let raft = member.node.status();
        serde_json::json!({
            "id": member.id.to_string(),
            "term": raft.term,
            "vote": raft.leader.map_or_else(|| "0".to_owned(), |leader| format!("{leader:x}")),
            "commit": raft.committed,
            "lead": raft.leader.map_or_else(|| "0".to_owned(), |leader| format!("{leader:x}")),
            "raftState": if raft.leader == Some(member.id.0) { "StateLeader" } else { "StateFollower" },
            "applied": raft.applied,
            "progress": {},
            "leadtransferee": "0",
        })
    }

    fn observe_health(&self, ok: bool) {
        if ok { &self.health_ok } else { &self.health_failed }.inc();
    }

    fn observe_check(&self, probe: Probe, check: Check, ok: bool) {
        self.check
            .with_label_values(&[probe.name(), check.name()])
            .set(i64::from(ok));
        let status = if ok { "success" } else { "error" };
        self.checks
            .with_label_values(&[probe.name(), check.name(), status])
            .inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct NullSink;

    impl quorate_store::EventSink for NullSink {
        fn publish(&self, _: Vec<Arc<quorate_store::event::EventBatch>>) {}

        fn replaced(&self) {}
    }

    /// Founding members need each other's member list before any of them has applied the member table.
    #[test]
    fn the_initial_members_are_listed_until_the_table_is_applied() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("store.redb");
        let (store, _applier) = Store::open(&path, quorate_store::Options::default(), Box::new(NullSink)).unwrap();
        let state = State::new("m1", &Registry::new()).unwrap();
        assert_eq!(state.membership(), None);
        let member = |id| pb::Member {
            id,
            name: format!("m{id}"),
            ..Default::default()
        };
        state.opened(MemberSource {
            cluster: ClusterId(0xc1),
            initial_members: vec![member(2), member(1)],
            founded_with: BTreeMap::new(),
            conversion: None,
            store,
        });
        let membership = state.membership().unwrap();
        assert_eq!(
            (membership.cluster, membership.members),
            (ClusterId(0xc1), vec![member(1), member(2)])
        );
        assert_eq!(state.cluster_version(), None, "unknown before the member serves");
    }
}
