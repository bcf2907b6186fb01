//! The custom resource `QuorateUser`.

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Condition;

/// A user of a cluster for one application, with its permissions and a Secret.
#[derive(CustomResource, KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "QuorateUser",
    root = "QuorateUser",
    doc = "A user of a cluster for one application, with its permissions and a Secret.",
    namespaced,
    shortname = "quser",
    category = "quorate",
    status = "UserStatus",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Secret", type_ = "string", json_path = ".status.secret"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("self.metadata.name.size() <= 63 && \
        !(self.metadata.name in ['root', 'quorate-server', 'quorate-peer'])")
        .message("the name is that of the user: use up to 63 letters, and none of root, \
            quorate-server and quorate-peer"),
)]
#[x_kube(validation = Rule::new("self.cluster == oldSelf.cluster").message("cluster can't change"))]
pub struct UserSpec {
    /// A QuorateCluster, or a StatefulSet of the chart, in this namespace.
    #[schemars(length(max = 45), regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub cluster: String,
    #[schemars(length(min = 1, max = 50))]
    pub permissions: Vec<Permission>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_template: Option<SecretTemplate>,
}

/// Metadata for the Secret, such as the annotations with which a replicator copies it to another namespace.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(default)]
pub struct SecretTemplate {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// Keeps the application from stopping the others. A figure of 0 means no limit.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Limits {
    /// At each member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<i32>", range(min = 0, max = 1_000_000_000))]
    pub requests_per_second: Option<u32>,
    /// In the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<i32>", range(min = 0, max = 1_000_000_000))]
    pub leases: Option<u32>,
    /// At each member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<i32>", range(min = 0, max = 1_000_000_000))]
    pub watchers: Option<u32>,
    /// They apply to all writers of a prefix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 50), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["prefix"]))]
    pub quotas: Vec<Quota>,
}

#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[x_kube(validation = Rule::new("has(self.size) || has(self.keys)").message("a quota needs size or keys"))]
pub struct Quota {
    /// All keys that begin with this text.
    #[schemars(length(min = 1, max = 1000))]
    pub prefix: String,
    /// Of the live keys and values, such as 100Mi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 16),
        regex(pattern = r"^([0-9]{1,6}(\.[0-9]+)?([KMGT]i|[kMGT])|0|[1-9][0-9]*)$")
    )]
    pub size: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<i32>", range(min = 0, max = 1_000_000_000))]
    pub keys: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub struct Permission {
    /// All keys that begin with this text.
    #[schemars(length(min = 1, max = 1000))]
    pub prefix: String,
    #[serde(default)]
    pub access: Access,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum Access {
    Read,
    #[default]
    ReadWrite,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct UserStatus {
    /// The Secret with the endpoints and the credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    pub observed_generation: i64,
    pub conditions: Vec<Condition>,
}
