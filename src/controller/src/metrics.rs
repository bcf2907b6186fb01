//! The metrics of the controller.

use k8s_openapi::jiff::Timestamp;
use prometheus::{IntCounterVec, IntGauge, IntGaugeVec, Result};
use quorate_pki::utc::unix_secs;
use quorate_runtime::metrics::Registry;

use crate::certificates::Expiry;
use crate::conditions::{ClusterCondition, KINDS};
use crate::facts::{MemberState, World};

#[derive(Clone, Debug)]
pub struct Metrics {
    /// 1 while this replica acts.
    pub is_leader: IntGauge,
    rounds: IntCounterVec,
    actions: IntCounterVec,
    conditions: IntGaugeVec,
    desired: IntGaugeVec,
    serving: IntGaugeVec,
    certificate_expiry: IntGaugeVec,
    certificate_renewal_due: IntGaugeVec,
    backup_errors: IntCounterVec,
    backup_gaps: IntCounterVec,
    backup_failing: IntGaugeVec,
    backup_time: IntGaugeVec,
}

/// Identifies a cluster in the labels.
const CLUSTER: [&str; 2] = ["namespace", "name"];

impl Metrics {
    pub fn new(registry: &Registry) -> Result<Self> {
        let of_cluster = |name: &str, help: &str| registry.gauge_vec(name, help, &CLUSTER);
        Ok(Self {
            is_leader: registry.gauge("quorate_controller_leader", "1 if this replica of the controller acts.")?,
            rounds: registry.counter_vec(
                "quorate_controller_rounds_total",
                "Looks at a cluster, by outcome.",
                &["outcome"],
            )?,
            actions: registry.counter_vec(
                "quorate_controller_actions_total",
                "Changes of clusters, by kind and outcome.",
                &["action", "outcome"],
            )?,
            conditions: registry.gauge_vec(
                "quorate_controller_cluster_condition",
                "1 if the condition of the cluster is true, 0 if not, -1 if the controller can't tell.",
                &["namespace", "name", "condition"],
            )?,
            desired: of_cluster(
                "quorate_controller_cluster_members_wanted",
                "Members that the user wants.",
            )?,
            serving: of_cluster(
                "quorate_controller_cluster_members_serving",
                "Members that serve clients.",
            )?,
            backup_failing: of_cluster(
                "quorate_controller_backup_failing",
                "1 if the QuorateBackup or its trial restore fails, is stuck or is overdue.",
            )?,
            backup_time: of_cluster(
                "quorate_controller_backup_last_restorable_timestamp_seconds",
                "Unix time of the last moment that a continuous QuorateBackup can restore; 0 if there is none.",
            )?,
            backup_errors: registry.counter_vec(
                "quorate_controller_backup_errors_total",
                "Errors that the pods of a continuous QuorateBackup have reported.",
                &CLUSTER,
            )?,
            backup_gaps: registry.counter_vec(
                "quorate_controller_backup_gaps_total",
                "Gaps that the pods of a continuous QuorateBackup have reported.",
                &CLUSTER,
            )?,
            certificate_renewal_due: of_cluster(
                "quorate_controller_cluster_certificate_renewal_due_seconds",
                "From when the renewal of a certificate of the cluster is overdue, in seconds since 1970.",
            )?,
            certificate_expiry: of_cluster(
                "quorate_controller_cluster_certificate_not_after_seconds",
                "When the first certificate of the cluster expires, in seconds since 1970.",
            )?,
        })
    }

    pub fn round(&self, outcome: &str) {
        self.rounds.with_label_values(&[outcome]).inc();
    }

    pub fn action(&self, action: &str, outcome: &str) {
        self.actions.with_label_values(&[action, outcome]).inc();
    }

    pub fn set_conditions(&self, cluster: [&str; 2], conditions: &[ClusterCondition]) {
        let [namespace, name] = cluster;
        for kind in KINDS {
            let labels = [namespace, name, kind];
            match conditions.iter().find(|condition| condition.kind == kind) {
                Some(condition) => self
                    .conditions
                    .with_label_values(&labels)
                    .set(condition.is_true.map_or(-1, i64::from)),
                None => drop(self.conditions.remove_label_values(&labels)),
            }
        }
    }

    /// `time`: only of a continuous backup whose cluster has pods.
    pub fn set_backup(&self, backup: [&str; 2], is_failing: bool, time: Option<Timestamp>) {
        self.backup_failing.with_label_values(&backup).set(is_failing.into());
        match time {
            Some(time) => self.backup_time.with_label_values(&backup).set(time.as_second()),
            None => drop(self.backup_time.remove_label_values(&backup)),
        }
    }

    pub fn add_backup_faults(&self, backup: [&str; 2], errors: u64, gaps: u64) {
        self.backup_errors.with_label_values(&backup).inc_by(errors);
        self.backup_gaps.with_label_values(&backup).inc_by(gaps);
    }

    pub fn forget_backup(&self, backup: [&str; 2]) {
        for gauge in [&self.backup_failing, &self.backup_time] {
            let _ = gauge.remove_label_values(&backup);
        }
        for counter in [&self.backup_errors, &self.backup_gaps] {
            let _ = counter.remove_label_values(&backup);
        }
    }

    pub fn world(&self, cluster: [&str; 2], world: &World) {
        let serving = world
            .slots
            .values()
            .filter(|slot| matches!(slot.member_state, MemberState::Serving(_)));
        let serving = i64::try_from(serving.count()).unwrap_or(i64::MAX);
        self.serving.with_label_values(&cluster).set(serving);
        self.desired.with_label_values(&cluster).set(world.desired().into());
    }

    pub fn set_certificate_expiry(&self, cluster: [&str; 2], expiry: Expiry) {
        for (gauge, time) in [
            (&self.certificate_expiry, expiry.not_after),
            (&self.certificate_renewal_due, expiry.renewal_due),
        ] {
            gauge.with_label_values(&cluster).set(unix_secs(time));
        }
    }

    /// Removes the series of all clusters, because another replica reports them now.
    pub fn reset(&self) {
        for gauge in [
            &self.conditions,
            &self.desired,
            &self.serving,
            &self.certificate_expiry,
            &self.certificate_renewal_due,
            &self.backup_failing,
            &self.backup_time,
        ] {
            gauge.reset();
        }
        self.backup_errors.reset();
        self.backup_gaps.reset();
    }

    /// Removes the series of a cluster that no longer exists.
    pub fn forget(&self, cluster: [&str; 2]) {
        for gauge in [
            &self.desired,
            &self.serving,
            &self.certificate_expiry,
            &self.certificate_renewal_due,
        ] {
            // It is missing if the cluster never came that far.
            let _ = gauge.remove_label_values(&cluster);
        }
        self.set_conditions(cluster, &[]);
    }
}
