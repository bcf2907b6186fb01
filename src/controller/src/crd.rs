//! The custom resources: `QuorateCluster` here, and those that name a cluster in [`backup`], [`restore`], [`recovery`]
//! and [`user`].
//!
//! Kubernetes checks an object by its schema and by the rules in it before it stores the object, so the controller
//! never sees most mistakes. A rule that compares with the old object does not run when an optional field is added or
//! removed. So each rule for an optional field that can't change stands on the struct around it, and compares the
//! presence, too.

// Columns of one type look like duplicates to Clippy.
#![allow(clippy::duplicated_attributes)]

pub mod backup;
mod options;
pub mod recovery;
pub mod restore;
mod spec;
mod status;
pub mod user;

use std::collections::BTreeMap;

use kube::{CustomResource, CustomResourceExt, KubeSchema};
use serde::{Deserialize, Serialize};

pub use self::backup::{QuorateBackup, Store};
pub use self::options::{
    Bootstrap, ClientMode, ClientService, Clients, IssuerRef, Monitoring, NetworkPolicy, Password, PodOptions,
    ServiceType,
};
pub use self::recovery::QuorateRecovery;
pub use self::restore::QuorateRestore;
pub use self::spec::{
    Compaction, CompactionMode, OnDelete, OnScaleDown, Placement, PullPolicy, PullSecret, Repair, Server, Spread,
    Storage, Tls, TlsMode, TlsSecrets,
};
pub use self::status::{BoundVolumes, Condition, MemberStatus, Status};
pub use self::user::QuorateUser;

const USE_RECOVERY: &str = "with --force-new-cluster on all members, any of them could drop the others: after a lost \
    quorum, create a QuorateRecovery or run `kubectl quorate recover`";

const USE_LEADER_PRIORITIES: &str = "set the members' priorities in server.leaderPriorities, as in [2, 2, 0]";

/// A size of the schema in Mi. `quantity()` would be shorter, and needs Kubernetes 1.29.
fn mebibytes(size: &str) -> String {
    format!(
        "int({size}.substring(0, {size}.size() - 2)) * \
         ({size}.endsWith('Ti') ? 1048576 : {size}.endsWith('Gi') ? 1024 : 1)"
    )
}

/// Users may take back a change that the volumes have not followed.
const HAS_VOLUMES: &str = "has(oldSelf.status) && has(oldSelf.status.boundVolumes)";

fn class_name(of: &str) -> String {
    format!("(has({of}.className) ? {of}.className : '')")
}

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
    category = "quorate",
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
    validation = Rule::new(format!(
        "{new} >= {} || {HAS_VOLUMES} && {new} >= oldSelf.status.boundVolumes.mebibytes",
        mebibytes("oldSelf.spec.storage.size"),
        new = mebibytes("self.spec.storage.size"),
    )).message("volumes can't shrink"),
    validation = Rule::new(format!(
        "{new} != '' || {new} == {} || {HAS_VOLUMES} && (oldSelf.status.boundVolumes.mebibytes == 0 || {new} == {})",
        class_name("oldSelf.spec.storage"),
        class_name("oldSelf.status.boundVolumes"),
        new = class_name("self.spec.storage"),
    )).message("name the class that the volumes should have"),
)]
#[x_kube(
    validation = Rule::new("!(has(self.image) && has(self.version))")
        .message("image names a version already: set image or version, and not both"),
)]
pub struct Spec {
    /// The number of members. Three survive the loss of one, and five the loss of two. Even numbers survive no more
    /// than the next smaller odd number. With 0, the cluster is scaled to zero: it has no pods, and keeps its data.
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
    /// Resources of each member. Unless you set those values, it asks for 100m CPU and 256Mi memory, and may use 1Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<k8s_openapi::api::core::v1::ResourceRequirements>,
    #[serde(default)]
    pub server: Server,
    #[serde(default)]
    pub repair: Repair,
    /// What a cluster without data starts with.
    #[serde(default)]
    pub bootstrap: Bootstrap,
    #[serde(default)]
    pub clients: Clients,
    #[serde(default)]
    pub service: ClientService,
    #[serde(default)]
    pub pod: PodOptions,
    /// Merged into the members' pod template, as by `kubectl patch`: for a service account, sidecars, spread constraints
    /// and the like. The member's container is called quorate. The pods of backups and restores get the labels,
    /// annotations, service account, security contexts, DNS settings and choice of Nodes, but no containers or volumes.
    #[schemars(schema_with = "any_object")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_template: Option<serde_json::Value>,
    /// Labels for all objects of the cluster, except for its claims, which get storage.labels. A label that you remove
    /// here stays on the Secrets, the disruption budget and the ConfigMap NAME-cluster.
    #[x_kube(validation = Rule::new("!('app.kubernetes.io/name' in self) && !('app.kubernetes.io/instance' in self) && \
        !('app.kubernetes.io/managed-by' in self)").message("the controller finds its objects by this label"))]
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub common_labels: BTreeMap<String, String>,
    #[serde(default)]
    pub monitoring: Monitoring,
    #[serde(default)]
    pub network_policy: NetworkPolicy,
}

/// The schema of a pod would make the definition too large for `kubectl apply`, so the controller checks the fields.
fn any_object(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

fn three() -> i32 {
    3
}

/// The definitions, for the charts and `kubectl apply`.
pub fn yaml() -> anyhow::Result<String> {
    let all = [
        QuorateCluster::crd(),
        QuorateBackup::crd(),
        QuorateRestore::crd(),
        QuorateRecovery::crd(),
        QuorateUser::crd(),
    ];
    let mut documents = Vec::new();
    for definition in all {
        let mut definition = serde_json::to_value(definition)?;
        let fields = &mut definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"];
        // Otherwise Helm and Flux would take an object for ready before the controller has seen it.
        fields["status"]["default"] = serde_json::json!({ "observedGeneration": -1 });
        // With their descriptions, the definition would be too large for a client-side `kubectl apply`.
        if let Some(volumes) = fields.pointer_mut("/spec/properties/pod/properties/volumes") {
            remove_descriptions(volumes);
        }
        documents.push(serde_saphyr::to_string(&definition)?);
    }
    Ok(documents.join("---\n"))
}

fn remove_descriptions(schema: &mut serde_json::Value) {
    if let Some(fields) = schema.as_object_mut() {
        fields.retain(|name, field| name != "description" || !field.is_string());
        fields.values_mut().for_each(remove_descriptions);
    }
}

#[cfg(test)]
mod tests;
