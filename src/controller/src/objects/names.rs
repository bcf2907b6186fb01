//! The names of a cluster's objects, labels and annotations.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt as _;

/// The manager of the fields that the controller writes.
pub const MANAGER: &str = "quorate-controller";

pub const NAME_LABEL: &str = "app.kubernetes.io/name";
pub const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
pub const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
pub const APP: &str = "quorate";
/// The name label of the pods of backups and restores.
pub const JOB_APP: &str = "quorate-job";

/// On the StatefulSet: how many pods found the cluster. Only StatefulSets with this annotation are managed.
pub const FOUNDERS: &str = "quorate.io/founders";
/// On the StatefulSet: the Secret with the certificate of the user root. By default, `NAME-client`.
pub const CLIENT_SECRET: &str = "quorate.io/client-secret";
/// On the StatefulSet: what the user wanted when the controller raised `replicas`.
pub const WANTED_REPLICAS: &str = "quorate.io/wanted-replicas";
/// On the StatefulSet: the members that were repaired, and when.
pub const REPAIRS: &str = "quorate.io/repairs";
/// On the StatefulSet: `true` stops all changes by the controller.
pub const PAUSED: &str = "quorate.io/paused";
/// On the StatefulSet of the chart: how the cluster is.
pub const STATUS: &str = "quorate.io/status";
/// On the StatefulSet of a `QuorateCluster`: the generation of the specification that it was created from. It has no
/// part in the pod template, so another release of the controller restarts no pods.
pub const GENERATION: &str = "quorate.io/generation";
/// On the StatefulSet of a `QuorateCluster`: the most replicas that this object has requested. Volumes beyond that
/// number are of an earlier installation, and the object's policies for deletion don't apply to them.
pub const PEAK_REPLICAS: &str = "quorate.io/peak-replicas";
/// On the StatefulSet of the chart: `true` if the user provides the Secrets, so that the controller only reads them.
pub const USER_SECRETS: &str = "quorate.io/user-secrets";
/// On the StatefulSet: `Restore` if pods without data wait for a `QuorateRestore`.
pub const BOOTSTRAP: &str = "quorate.io/bootstrap";
/// On the binding: the switch that is under way, as JSON.
pub const SWITCH: &str = "quorate.io/switch";
/// On the binding: the fingerprints of restores that have used their consent.
pub const USED_CONSENTS: &str = "quorate.io/used-consents";
/// On a `QuorateRestore`: its uid, and the data that it may replace, as JSON.
pub const CONSENT: &str = "quorate.io/consent";
/// On the pods of a restore: the uid of the claim in which they stage the data.
pub const STAGED_CLAIM: &str = "quorate.io/claim";
/// On the StatefulSet or the `QuorateCluster`: each new text requests a rotation of the CA.
pub const ROTATE_CA: &str = "quorate.io/rotate-ca";
/// Beside it: how long clients get to load each step, such as `10m`.
pub const ROTATE_CA_PAUSE: &str = "quorate.io/rotate-ca-pause";
/// On the StatefulSet of a `QuorateCluster`: the image for a specification that names none.
pub const FALLBACK_IMAGE: &str = "quorate.io/fallback-image";
/// On the StatefulSet of the chart: the size that the volumes should have, in bytes.
pub const VOLUME_BYTES: &str = "quorate.io/volume-bytes";
/// On the StatefulSet of the chart: the value `replicaCount`, and the revision of the release that has rendered it.
pub const REPLICA_COUNT: &str = "quorate.io/replica-count";
pub const RELEASE_REVISION: &str = "quorate.io/release-revision";
/// On the StatefulSet of the chart: the highest revision, and the last `replicaCount` and `replicas` that the
/// controller has seen.
pub const OBSERVED: &str = "quorate.io/observed";
/// On the StatefulSet: the user's labels for all objects of the cluster, as JSON.
pub const COMMON_LABELS: &str = "quorate.io/common-labels";
/// On a claim template: the user has changed its class, so members move off the claims of other classes.
pub const CLASS_CHANGED: &str = "quorate.io/class-changed";
/// On a claim template: a digest of the settings that it was made from.
pub const STORAGE_DIGEST: &str = "quorate.io/storage-digest";
/// On a `QuorateCluster`: its StatefulSet as JSON, while the controller creates that again.
pub const SAVED_SET: &str = "quorate.io/saved-statefulset";
/// On a `QuorateCluster` whose claims go with it: its uid and its [`PEAK_REPLICAS`], as `UID/NUMBER`.
pub const USED_CLAIMS: &str = "quorate.io/used-claims";
/// On the StatefulSet of the chart: `true` if the values leave the update strategy open.
pub const AUTO_STRATEGY: &str = "quorate.io/auto-update-strategy";
/// On a claim: the history from which the controller removes its member.
pub const LEAVES: &str = "quorate.io/leaves";
/// On a claim: `true` asks for a new volume for its member.
pub const MOVE: &str = "quorate.io/move";
/// The labels of a volume whose reclaim policy the controller has changed from `Delete` to `Retain`.
pub const VOLUME_NAMESPACE: &str = "quorate.io/namespace";
pub const VOLUME_CLUSTER: &str = "quorate.io/cluster";
/// On such a volume: the last history in which it has held a member.
pub const HISTORY: &str = "quorate.io/history";
/// On the Secrets of cert-manager: the Certificate that they were issued for.
pub const CERT_MANAGER: &str = "cert-manager.io/certificate-name";

/// These labels never change, because a StatefulSet can't change its selector.
pub fn selector(cluster: &str) -> BTreeMap<String, String> {
    let labels = [(NAME_LABEL, APP), (INSTANCE_LABEL, cluster)];
    labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

pub fn labels(cluster: &str) -> BTreeMap<String, String> {
    let mut labels = selector(cluster);
    labels.insert(MANAGED_BY_LABEL.to_owned(), MANAGER.to_owned());
    labels
}

/// `own` counts more, because objects are found by it.
pub fn with_labels(users: &BTreeMap<String, String>, own: BTreeMap<String, String>) -> BTreeMap<String, String> {
    users.clone().into_iter().chain(own).collect()
}

/// For generated Secrets, and for claims.
pub fn keep_annotations() -> BTreeMap<String, String> {
    crate::certificates::KEEP_ANNOTATIONS
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
}

/// The patch that adds those of [`keep_annotations`] that the object lacks. A user's own value stays.
pub fn keep_patch(object: &impl kube::Resource) -> Option<serde_json::Value> {
    let mut missing = keep_annotations();
    missing.retain(|key, _| !object.annotations().contains_key(key));
    (!missing.is_empty()).then(|| serde_json::json!({ "metadata": { "annotations": missing } }))
}

pub fn label_selector(cluster: &str) -> LabelSelector {
    LabelSelector {
        match_labels: Some(selector(cluster)),
        match_expressions: None,
    }
}

/// The ConfigMap with the members that found the cluster.
pub fn founders_map(cluster: &str) -> String {
    format!("{cluster}-founders")
}

/// The ConfigMap that binds pods without data to the cluster. It does not exist before the cluster does.
pub fn binding_map(cluster: &str) -> String {
    format!("{cluster}-cluster")
}
