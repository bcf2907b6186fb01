//! The custom resource `QuorateRecovery`.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Condition;

/// Rebuilds a cluster from one survivor after its majority is lost.
#[derive(CustomResource, KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "QuorateRecovery",
    root = "QuorateRecovery",
    doc = "Rebuilds a cluster from one survivor after its majority is lost.",
    namespaced,
    shortname = "qrecovery",
    category = "quorate",
    status = "RecoveryStatus",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Confirm with", type_ = "string", json_path = ".status.confirmWith"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[x_kube(validation = Rule::new("self.cluster == oldSelf.cluster").message("cluster can't change"))]
pub struct RecoverySpec {
    /// A QuorateCluster, or a StatefulSet of the chart, in this namespace.
    #[schemars(length(max = 45), regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub cluster: String,
    /// The pod to continue from. By default, the one with the longest log.
    #[schemars(length(min = 1, max = 253))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survivor: Option<String>,
    /// Nothing changes until this equals status.confirmWith. It expires after ten minutes.
    #[schemars(length(min = 1, max = 253))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum RecoveryPhase {
    #[default]
    Pending,
    Forcing,
    Switching,
    Joining,
    Completed,
    Failed,
}

/// A pod with data, and the end of its log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(default)]
pub struct Survivor {
    pub pod: String,
    pub term: i64,
    pub index: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RecoveryStatus {
    pub phase: RecoveryPhase,
    /// The longest log first.
    pub survivors: Vec<Survivor>,
    /// Names the survivor, its lineage and the end of its log, so it confirms only this loss.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm_with: Option<String>,
    /// The survivor that the cluster continues from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    /// The history that the recovery ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<String>,
    /// The directory below previous/ in the volumes that has the other survivors' data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_data: Option<String>,
    /// The uids of the pods that may have to restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_pods: Option<Vec<String>>,
    pub observed_generation: i64,
    pub conditions: Vec<Condition>,
}
