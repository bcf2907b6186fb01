//! Registers the metrics, and creates the observers through which the member's parts report to them.

use super::stop_signals::{Reporter, StopReason};
use crate::api::ops::node_state::State;
use quorate_config::{Config, Gates, MetricsLevel};
use quorate_datadir::DataDir;
use quorate_runtime::logging::Telemetry;
use quorate_runtime::metrics::{Page, Registry, Source};
use quorate_telemetry::activity::Activity;
use quorate_telemetry::latency::Latency;
use quorate_telemetry::latency::conditions::Conditions;
use quorate_telemetry::metrics::v2_keys::KeyCounts;
use quorate_telemetry::metrics::{
    self, applied_commands::Applied, disk::Disk, operation_counts::Counts, peers::Peers, requests::Slow, rpc::Rpc,
};
use std::sync::Arc;

pub(super) struct Observers {
    pub registry: Arc<Registry>,
    pub state: Arc<State>,
    pub peers: Arc<Peers>,
    pub disk: Arc<Disk>,
    pub rpc: Arc<Rpc>,
    pub counts: Arc<Counts>,
    pub v2_keys: Arc<KeyCounts>,
    pub applied: Arc<Applied>,
    pub activity: Arc<Activity>,
    pub latency: Arc<Latency>,
    pub log: Telemetry,
}

impl Observers {
    pub fn new(config: &Config, telemetry: &Telemetry, reporter: &Reporter) -> anyhow::Result<Self> {
        let registry = Arc::new(Registry::new());
        let peers = Arc::new(Peers::new(&registry, config.heartbeat_interval)?);
        let conditions = Conditions::start()?;
        let disk = Arc::new(Disk::new(
            &registry,
            reporter.on_fatal(),
            on_corruption(config, reporter.clone()),
            conditions.clone(),
        )?);
        let activity = Arc::new(Activity::open(config)?);
        registry.add_source(activity.clone());
        let latency = Arc::new(Latency::start(config, conditions, activity.clone())?);
        registry.add_source(latency.clone());
        let is_extensive = config.metrics == MetricsLevel::Extensive;
        let rpc = Arc::new(Rpc::new(&registry, is_extensive, latency.clone())?);
        let slow = Slow::new(&registry, config.warning_apply_duration)?;
        let counts = Arc::new(Counts::new(&registry, slow.clone(), peers.snapshot_duration())?);
        let v2_keys = Arc::new(KeyCounts::new(&registry)?);
        registry.add_source(v2_keys.clone());
        let applied = Arc::new(Applied::new(
            &registry,
            slow,
            latency.conditions.clone(),
            v2_keys.clone(),
            counts.hash_kv_took.clone(),
        )?);
        registry.add_source(Arc::new(metrics::dropped_log_lines::Log(telemetry.clone())));
        let state = Arc::new(State::new(&config.name, &registry)?);
        metrics::placeholders::register(&registry)?;
        registry.add_source(Arc::new(MemberMetrics {
            state: state.clone(),
            quota_bytes: config.quota_backend.map(|quota| quota.0),
            gates: config.gates.clone(),
        }));
        Ok(Self {
            registry,
            state,
            peers,
            disk,
            rpc,
            counts,
            v2_keys,
            applied,
            activity,
            latency,
            log: telemetry.clone(),
        })
    }
}

fn on_corruption(config: &Config, reporter: Reporter) -> metrics::disk::OnCorruption {
    let (store, _) = DataDir::files(&config.data_dir, None);
    Arc::new(move |what| {
        let cause = format!("{}: backend is corrupt: {what}", store.display());
        reporter.report(StopReason::StoreLost(cause));
    })
}

/// The metrics that are read from the member at each scrape.
struct MemberMetrics {
    state: Arc<State>,
    /// `None` means no quota.
    quota_bytes: Option<u64>,
    gates: Gates,
}

impl Source for MemberMetrics {
    fn write(&self, page: &mut Page) {
        let member = self.state.member();
        metrics::versions::write(page, member.map(|member| member.cluster_version()).as_deref());
        metrics::versions::write_feature_gates(page, &self.gates);
        metrics::raft::write(page, member.map(|member| &*member.node));
        metrics::store::write(page, member.map(|member| &member.store), self.quota_bytes);
        metrics::watch::write(page, member.map(|member| &member.hub));
        if let Some(member) = member {
            member.memory_quota.write_metrics(&member.store, page);
            crate::tenants::report::write_metrics(member, page);
            member.warnings.write_metrics(page);
        }
    }
}
