//! Opens the files and starts consensus.

use super::connection_limits::message_bytes_max;
use super::failure::Failure;
use super::observers::Observers;
use super::stop_signals::{Reporter, StopReason};
use super::{force_new_cluster, memory_limit, place_record, reexec, start_handshake, watch_hub};
use crate::access::authentication::Users;
use crate::api::ops::node_state::MemberSource;
use crate::api::v2::events::KeyEvents;
use crate::api::v3;
use crate::member::{Member, Monitoring};
use crate::readers::Readers;
use crate::request_limits::RequestLimits;
use anyhow::Context;
use quorate_cluster::bootstrap::Prepared;
use quorate_cluster::bootstrap::peers::id_and_urls;
use quorate_cluster::peer::dial::Dialer;
use quorate_cluster::peer::incoming_state::PeerPort;
use quorate_cluster::peer::link::{Links, PeerUrls};
use quorate_cluster::peer::local_member::LocalMember;
use quorate_config::{ByteSize, Config};
use quorate_datadir::open::{self, Files};
use quorate_datadir::{DataDir, InitialMembers, convert};
use quorate_raft::Node;
use quorate_raft::handshake::Handshake;
use quorate_raft::lessor::Monotonic;
use quorate_raft::log_store::vote_for_self;
use quorate_raft::node::RaftRuntime;
use quorate_raft::peer::clocks::Clocks;
use quorate_raft::peer::exits::PeerExits;
use quorate_runtime::memory_plan::Plan;
use quorate_runtime::tls::Certificates;
use quorate_store::apply::Operations;
use quorate_store::event::{EventBatch, LeaseEnd};
use quorate_store::tables::v2::event::Change;
use quorate_store::watch::Hub;
use quorate_store::{EventSink, Store};
use quorate_telemetry::activity::Activity;
use quorate_telemetry::metrics::operation_counts::Counts;
use quorate_types::ClusterId;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::proto::quorate::ClusterInit;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tracing::{info, warn};

/// How often the log is checked for segments that can be purged.
const PURGE_INTERVAL: Duration = Duration::from_secs(1);

/// Everything a member is built from, besides its files.
pub(super) struct Starting {
    pub config: Config,
    pub plan: Plan,
    pub users: Users,
    pub observers: Observers,
    pub certificates: Certificates,
    /// Receives the changes of v2 keys.
    pub keys: KeyEvents,
    pub peers: PeerPort,
    pub dialer: Dialer,
    /// The node takes these threads over.
    pub threads: RaftRuntime,
    pub reporter: Reporter,
}

impl Starting {
    /// Opens store and log, replays the log, and starts the peer links. Blocks.
    pub(super) fn open(self, prepared: &Prepared) -> Result<Arc<Member>, Failure> {
        let Prepared {
            data_dir,
            identity,
            record,
            ..
        } = prepared;
        let config = &self.config;
        if let Some(audit) = self.observers.activity.audit() {
            audit.set_identity(record.history.lineage, true);
        }
        let readers = Readers::new(&self.plan).context("start the threads that read values")?;
        let hub: Arc<OnceLock<Hub>> = Arc::default();
        let open_files = if reexec::lost_store().is_some() {
            open::stand_in::open
        } else {
            open::open
        };
        let Files {
            store,
            applier,
            wal,
            is_quarantined,
        } = open_files(data_dir, record, self.file_options(data_dir, hub.clone()))?;
        if let Some(threshold) = config.bootstrap_defrag_threshold {
            defragment(&store, threshold);
        }
        let conversion = convert::Plan::read(&config.data_dir).unwrap_or_else(|error| {
            warn!(
                error = format!("{error:#}"),
                "members that still have etcd's data can't join through this one"
            );
            None
        });
        if let Some(plan) = conversion
            .as_ref()
            .filter(|plan| plan.founder == identity.member.0 && wal.vote().is_none())
        {
            vote_for_self(&wal, plan.founder, plan.term).context("continue after etcd's last term")?;
        }
        self.observers.state.opened(MemberSource {
            conversion,
            cluster: identity.cluster,
            initial_members: record.origin.members().to_vec(),
            founded_with: record.founded_with.clone(),
            store: store.clone(),
        });
        if record.history.forcing {
            force_new_cluster::become_sole_voter(&wal, &store, identity.member)?;
        }
        let arrival = place_record::file(config).arrival().map_err(anyhow::Error::from)?;
        let handshake = start_handshake::start(config, prepared, arrival, &store, &wal, self.reporter.clone());
        memory_limit::tell_peers(&handshake, &self.plan);
        let options = self.raft_options(prepared, &store, &handshake);
        let node = Node::start(self.threads, options, wal, store.clone(), applier)
            .with_context(|| format!("recover from the data in {}", config.data_dir.display()))?;
        handshake.attach(&node);
        self.observers.latency.conditions.attach(&node);
        if is_quarantined {
            node.quarantine();
            warn!(
                "this member's data differ from the cluster's, so it serves none; disarm the CORRUPT alarm to let it take \
                 a copy of the leader's"
            );
        }
        let hub = watch_hub::start(
            Arc::new(store),
            watch_hub::options(message_bytes_max(config), &self.plan),
            &hub,
        )?;
        let member = Member::new(
            *identity,
            first_command(identity.cluster, record.origin.members(), &record.founded_with),
            node,
            handshake,
            config.data_dir.clone(),
            hub,
            RequestLimits::new(config),
            self.users,
            Monitoring {
                counts: self.observers.counts,
                activity: self.observers.activity,
                latency: self.observers.latency,
                log: self.observers.log,
                certificates: self.certificates,
            },
            readers,
            &self.plan,
        );
        let member = Arc::new(member);
        v3::serve_inspections(&member);
        Ok(member)
    }

    fn file_options(&self, data_dir: &DataDir, hub: Arc<OnceLock<Hub>>) -> open::Options {
        let Self {
            config,
            plan,
            observers,
            ..
        } = self;
        let mut store = quorate_store::Options::default();
        store.backend.observer = observers.disk.clone();
        if let Some(interval) = config.backend_batch_interval {
            store.backend.commit_interval = interval;
        }
        store.whole_response_bytes = quorate_store::VIEW_BYTES_MAX;
        memory_limit::size_store(&mut store, plan);
        let mut log = quorate_wal::Options::new(data_dir.wal());
        log.cache_bytes = plan.log;
        let volume_bytes = quorate_os::fs::volume_bytes(&log.dir).unwrap_or(u64::MAX);
        log.segment_bytes = quorate_room::volume::segment_bytes(volume_bytes);
        log.observer = observers.disk.clone();
        let on_fatal = self.reporter.on_fatal();
        // `{:#}` adds the causes, which the text of the error itself leaves out.
        log.on_fatal = Arc::new(move |error| on_fatal(format!("log: {:#}", anyhow::Error::new(error.clone()))));
        let counts = observers.counts.clone();
        let keys = self.keys.clone();
        open::Options {
            store,
            log,
            events: Box::new(EventPublisher {
                hub,
                counts,
                keys,
                activity: observers.activity.clone(),
                reporter: self.reporter.clone(),
            }),
        }
    }

    /// Also starts the links to the peers.
    fn raft_options(&self, prepared: &Prepared, store: &Store, handshake: &Arc<Handshake>) -> quorate_raft::Options {
        let config = &self.config;
        let identity = prepared.identity;
        let origin = &prepared.record.origin;
        let reporter = self.reporter.clone();
        let on_removed = Arc::new(move || reporter.report(StopReason::Removed));
        let ids = |members: &[pb::Member]| members.iter().map(|member| member.id).collect::<BTreeSet<u64>>();
        let founders = match origin {
            InitialMembers::Founded(members) => ids(members),
            InitialMembers::Joined(_) => BTreeSet::new(),
        };
        // A command may take effect only as long as its caller can wait for it.
        let clocks = Arc::new(Clocks::new(identity.boot, config.request_timeout()));
        let exits = PeerExits::default();
        let network = Links::new(
            LocalMember {
                cluster: identity.cluster.0,
                member: identity.member.0,
                incarnation: identity.incarnation,
                boot: identity.boot,
                priority: config.leader_priority,
                handshake: handshake.clone(),
                port: self.peers.clone(),
                clocks: clocks.clone(),
                exits: exits.clone(),
                directories: config.wal_dir.iter().chain([&config.data_dir]).cloned().collect(),
            },
            self.dialer.clone(),
            self.observers.peers.clone(),
            peer_urls(store.clone(), origin.members().to_vec(), handshake.clone()),
            config.election_timeout,
            self.threads.handle().clone(),
        );
        quorate_raft::Options {
            identity: quorate_raft::node::NodeIdentity {
                cluster: identity.cluster.0,
                member: identity.member.0,
                incarnation: identity.incarnation,
                boot: identity.boot,
                known: ids(origin.members()),
            },
            founders,
            heartbeat: config.heartbeat_interval,
            election_timeout: config.election_timeout,
            snapshot_count: config.snapshot_count,
            catchup_entries: config.snapshot_catchup_entries,
            observer: self.observers.applied.clone(),
            purge_interval: PURGE_INTERVAL,
            lease_checkpoint_period: quorate_raft::lessor::CHECKPOINT_PERIOD,
            on_fatal: self.reporter.on_fatal(),
            on_removed,
            on_diverged: {
                let handshake = handshake.clone();
                Arc::new(move |proof| handshake.step_aside(&proof.to_string()))
            },
            save_data: {
                let data_dir = config.data_dir.clone();
                Arc::new(move |store, wal| quorate_datadir::unproven::save(store, wal, &data_dir))
            },
            network: Arc::new(network),
            seen: handshake.seen.clone(),
            forgotten: handshake.forgotten.clone(),
            exits,
            priority: config.leader_priority,
            clock: Arc::new(Monotonic::default()),
            clocks,
            queued_bytes: memory_limit::queued_bytes(&self.plan),
            unsynced_bytes: memory_limit::unsynced_bytes(&self.plan),
            apply_window: quorate_raft::node::APPLY_WINDOW,
            read_bytes: self.plan.entries,
        }
    }
}

/// The first command of the cluster, which every founder proposes.
fn first_command(cluster: ClusterId, members: &[pb::Member], founded_with: &BTreeMap<u64, u64>) -> ClusterInit {
    let incarnation = |member: &pb::Member| founded_with.get(&member.id).copied().unwrap_or(0);
    ClusterInit {
        cluster_id: cluster.0,
        members: members.to_vec(),
        incarnations: if founded_with.is_empty() {
            Vec::new()
        } else {
            members.iter().map(incarnation).collect()
        },
    }
}

/// Returns the peer URLs of the other members: from the replicated table, or from this member's origin while there is
/// none.
fn peer_urls(store: Store, initial_members: Vec<pb::Member>, handshake: Arc<Handshake>) -> PeerUrls {
    Arc::new(move |counted| {
        let members = match store.cluster_id() {
            // The table still lists the members that a forced start leaves behind. They must not get its entries.
            _ if handshake.lineage.history().forcing => Vec::new(),
            Some(_) => store.members_and_leaving(counted),
            None => initial_members.clone(),
        };
        members.iter().map(id_and_urls).collect::<BTreeMap<_, _>>()
    })
}

/// `--bootstrap-defrag-threshold-megabytes`. If the defragmentation fails the member starts all the same, with its file
/// unchanged.
fn defragment(store: &Store, threshold: ByteSize) {
    let before = store.sizes();
    if before.total_bytes.saturating_sub(before.in_use_bytes) < threshold.0 {
        info!(
            "current-db-size-bytes" = before.total_bytes,
            "current-db-size-in-use-bytes" = before.in_use_bytes,
            "bootstrap-defrag-threshold-bytes" = threshold.0,
            "Skipping defragmentation"
        );
        return;
    }
    match store.defragment() {
        Ok(()) => info!(
            "current-db-size-bytes" = store.sizes().total_bytes,
            "current-db-size-bytes-before" = before.total_bytes,
            "finished defragment"
        ),
        Err(error) => warn!(%error, "failed to defragment"),
    }
}

/// Passes applied events on to the hub. Events from before the hub's start are not lost, because watchers read them
/// from history.
struct EventPublisher {
    reporter: Reporter,
    hub: Arc<OnceLock<Hub>>,
    counts: Arc<Counts>,
    keys: KeyEvents,
    activity: Arc<Activity>,
}

impl EventSink for EventPublisher {
    fn needs_restart(&self) {
        /// The leader must get the response first, or it sends another snapshot.
        const DELAY: Duration = Duration::from_millis(250);
        warn!("the snapshot does not fit into memory beside the current state; restarting to load it");
        let reporter = self.reporter.clone();
        tokio::spawn(async move {
            tokio::time::sleep(DELAY).await;
            reporter.report(StopReason::Restart);
        });
    }

    fn publish(&self, batches: Vec<Arc<EventBatch>>) {
        self.counts.applied(&batches);
        if let Some(audit) = self.activity.audit() {
            audit.v3_changed(&batches);
        }
        if let Some(hub) = self.hub.get() {
            hub.publish(batches);
        }
    }

    fn executed(&self, operations: Operations) {
        self.counts.executed(operations);
    }

    fn leases_ended(&self, leases: &[LeaseEnd], batches: &[Arc<EventBatch>]) {
        if let Some(audit) = self.activity.audit() {
            audit.leases_ended(leases, batches);
        }
    }

    fn publish_v2(&self, changes: Vec<Change>) {
        if let Some(audit) = self.activity.audit() {
            audit.v2_changed(&changes);
        }
        self.keys.changed(changes);
    }

    fn auth_changed(&self) {
        crate::access::revocation::announce();
        self.keys.users_changed();
        if let Some(hub) = self.hub.get() {
            hub.reauthorize_all();
        }
    }

    fn replaced_v2(&self) {
        self.keys.replaced();
    }

    fn replaced(&self) {
        self.keys.replaced();
        if let Some(hub) = self.hub.get() {
            hub.resync_all();
        }
    }
}
