//! The custom resource `QuorateCluster`: its specification and its status.
//!
//! Kubernetes checks an object by its schema and by the rules in it before it stores the object, so the controller never
//! sees most mistakes. A rule that compares with the old object does not run when an optional field is added or removed.
//! So each rule for an optional field that can't change stands on the struct around it, and compares the presence, too.
//!
//! New parts of the specification, such as backups, get a field of their own beside the others.

mod spec;
mod status;

use kube::{CustomResource, CustomResourceExt, KubeSchema};
use serde::{Deserialize, Serialize};

pub use self::spec::{
    Compaction, CompactionMode, OnDelete, OnScaleDown, Placement, PullPolicy, PullSecret, Repair, Server, Spread,
    Storage, Tls, TlsMode, TlsSecrets,
};
pub use self::status::{Condition, MemberStatus, Status};

/// A cluster of Quorate, the etcd-compatible key-value store.
#[derive(CustomResource, KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "QuorateCluster",
    root = "QuorateCluster",
    doc = "A cluster of Quorate, the etcd-compatible key-value store.",
    namespaced,
    shortname = "qc",
    category = "all",
    status = "Status",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Desired", type_ = "integer", json_path = ".spec.replicas"),
    printcolumn(name = "Ready", type_ = "integer", json_path = ".status.readyReplicas"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.reason"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    // The pods, services and Secrets have names that begin with this one.
    validation = Rule::new("self.metadata.name.size() <= 45")
        .message("the name is too long for the host names of the members: use up to 45 letters"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')")
        .message("the name is also the name of a service: begin with a letter, and use only lowercase letters, digits and '-'"),
)]
#[x_kube(
    validation = Rule::new("!(has(self.image) && has(self.version))")
        .message("image names a version already: set image or version, and not both"),
)]
pub struct Spec {
    /// The number of members. Three survive the loss of one, and five the loss of two. Even numbers survive no more than
    /// the next smaller odd number. With 0, the cluster is scaled to zero: it has no pods, and keeps its data.
    #[serde(default = "three")]
    #[schemars(range(min = 0, max = 9))]
    pub replicas: i32,
    /// The whole name of the image. By default, the controller knows it.
    #[schemars(length(min = 1, max = 500))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Another version of the default image.
    #[schemars(length(max = 128), regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9_.-]*$"))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(default)]
    pub image_pull_policy: PullPolicy,
    #[schemars(length(max = 20))]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<PullSecret>,
    /// The controller changes nothing while this is true. The status stays up to date.
    #[serde(default)]
    pub paused: bool,
    #[serde(default)]
    pub storage: Storage,
    #[serde(default)]
    pub tls: Tls,
    #[serde(default)]
    pub placement: Placement,
    /// Resources of each member. By default, it asks for 100m CPU and 256Mi memory, and may use 1Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<k8s_openapi::api::core::v1::ResourceRequirements>,
    #[serde(default)]
    pub server: Server,
    #[serde(default)]
    pub repair: Repair,
}

fn three() -> i32 {
    3
}

/// The definition, for the charts and `kubectl apply`.
pub fn yaml() -> Result<String, serde_saphyr::ser::Error> {
    serde_saphyr::to_string(&QuorateCluster::crd())
}

#[cfg(test)]
mod tests;
