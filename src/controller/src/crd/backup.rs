//! The custom resource `QuorateBackup`.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Condition;

/// A continuous, scheduled or single backup of a cluster.
#[derive(CustomResource, KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "QuorateBackup",
    root = "QuorateBackup",
    doc = "A continuous, scheduled or single backup of a cluster.",
    namespaced,
    shortname = "qbackup",
    category = "quorate",
    status = "BackupStatus",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Mode", type_ = "string", json_path = ".spec.mode"),
    printcolumn(name = "Restorable", type_ = "string", json_path = ".status.lastRestorableTime"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("self.metadata.name.size() <= 40 && !self.metadata.name.contains('.')")
        .message("the name is also part of the names of pods: use up to 40 letters, and no dot"),
)]
#[x_kube(
    validation = Rule::new("self.cluster == oldSelf.cluster && self.mode == oldSelf.mode")
        .message("cluster and mode can't change: create another QuorateBackup"),
    validation = Rule::new("has(self.schedule) == (self.mode == 'Scheduled')")
        .message("mode Scheduled needs a schedule, and the other modes have none"),
    validation = Rule::new("!has(self.trialRestoreSchedule) || !has(self.store.recipients) || \
        has(self.store.identitySecret)")
        .message("a trial restore of an encrypted backup needs store.identitySecret"),
)]
pub struct BackupSpec {
    /// A QuorateCluster, or a StatefulSet of the chart, in this namespace.
    #[schemars(length(max = 45), regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub cluster: String,
    #[serde(default)]
    pub mode: BackupMode,
    /// For mode Scheduled, in the form of cron.
    #[schemars(length(min = 1, max = 253))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    pub store: Store,
    /// How far back moments stay restorable, such as 7d. By default, nothing is deleted.
    #[schemars(length(max = 10), regex(pattern = r"^[1-9][0-9]*[smhd]$"))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<String>,
    /// The lineage of the cluster that this one replaces, if that had another name or namespace. The backup's error names it.
    #[schemars(length(max = 33), regex(pattern = r"^[0-9a-f]+-[0-9a-f]+$"))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
    /// When to restore the latest state into a temporary directory, in the form of cron.
    #[schemars(length(min = 1, max = 253))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial_restore_schedule: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum BackupMode {
    /// A pod uploads the changes every five seconds.
    #[default]
    Continuous,
    /// A pod catches up at once, and at each time of the schedule.
    Scheduled,
    /// A pod catches up now.
    Once,
}

/// Where a backup is.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.url) != has(self.claim)").message("give either store.url or store.claim"))]
pub struct Store {
    /// s3://BUCKET/PREFIX, gs://… or az://…
    #[schemars(length(max = 1000), regex(pattern = r"^(s3|gs|az)://[^@?\s]+$"))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// A PersistentVolumeClaim.
    #[schemars(length(min = 1, max = 253))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<String>,
    /// A directory in the claim. By default, the cluster's name.
    #[schemars(length(max = 1000), regex(pattern = r"^[^/.][^/]*(/[^/.][^/]*)*$"))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// A Secret whose entries become environment variables, such as AWS_ACCESS_KEY_ID and AWS_ENDPOINT.
    #[schemars(length(min = 1, max = 253))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret: Option<String>,
    /// For the workload identity of a cloud.
    #[schemars(length(min = 1, max = 253))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_account_name: Option<String>,
    /// A Secret with the entry ca.crt, if the store has a private CA.
    #[schemars(length(min = 1, max = 253))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_secret: Option<String>,
    /// Public keys of age to encrypt for.
    #[schemars(length(max = 10), inner(length(max = 4000)))]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recipients: Vec<String>,
    /// A Secret with a secret key of age in the entry identity. Only restores read it.
    #[schemars(length(min = 1, max = 253))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity_secret: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupStatus {
    /// The last moment that can be restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_restorable_time: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_restorable_revision: Option<i64>,
    /// Where that moment is stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// Why the last Job has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    pub observed_generation: i64,
    pub conditions: Vec<Condition>,
}
