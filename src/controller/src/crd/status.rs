//! The status that the controller reports for a cluster.

pub use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// The generation of the specification that this status is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The pods that exist.
    pub replicas: i32,
    /// The members that serve clients.
    pub ready_replicas: i32,
    /// The labels of the pods, for autoscalers and `kubectl`.
    pub selector: String,
    /// The pod of the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The version that all members run. During an upgrade, the oldest one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// In one word, what the controller does, or what it waits for. The conditions say more.
    pub reason: String,
    /// The cluster's id, in hexadecimal digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The Secret with endpoints, CA, certificate and key for clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,
    /// The URLs for clients.
    pub endpoints: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bound_volumes: Option<BoundVolumes>,
    pub members: Vec<MemberStatus>,
    pub conditions: Vec<Condition>,
}

/// One member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberStatus {
    /// The pod, or the member's own name if it has no pod.
    pub name: String,
    /// In hexadecimal digits.
    pub id: String,
    /// Voter or Learner.
    pub role: String,
    /// The state that the member reports: Starts, Waits, Damaged, Serves, or Silent if it does not respond.
    pub state: String,
}

/// The volumes that exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BoundVolumes {
    /// The size of the largest claim. 0 if none is bound.
    pub mebibytes: i64,
    #[schemars(length(max = 253))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class_name: Option<String>,
}
