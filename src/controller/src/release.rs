//! Shares the StatefulSet and the disruption budget of a release with Helm.
//!
//! Helm stores what it has rendered, and a rollback applies that again. So the controller undoes a rollback's smaller
//! `replicas` before it would remove members. Helm 4 also refuses to change a field that another client has set, so the
//! controller removes those clients from the owners of the fields that the chart renders.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::ResourceExt as _;
use serde_json::{Value, json};
use tracing::warn;

use crate::kubernetes::{Error, Namespace, Object};
use crate::objects::names;

const CLIENT_SIDE_APPLY: &str = "kubectl-client-side-apply";

pub async fn maintain(namespace: &Namespace, set: StatefulSet) -> Result<StatefulSet, Error> {
    let set = keep_members(namespace, set).await?;
    let set = take_over_rollouts(namespace, set).await?;
    // While the controller has raised the number for a quorum, its ownership tells that the user has not changed it
    // since.
    let is_raised = set.annotations().contains_key(names::WANTED_REPLICAS) && controller_owns(&set, "f:replicas");
    let fields: &[&str] = if is_raised {
        &[]
    } else {
        &["f:replicas", "f:updateStrategy"]
    };
    leave_to_helm(namespace, set, fields).await
}

/// Where a rolling update has `maxUnavailable`, as from Kubernetes 1.37 on, it replaces all unready pods at once. No member is
/// ready without a quorum, so one fault during a stuck upgrade would give all of them the bad template.
async fn take_over_rollouts(namespace: &Namespace, set: StatefulSet) -> Result<StatefulSet, Error> {
    let (Some(spec), Some(status)) = (&set.spec, &set.status) else {
        return Ok(set);
    };
    let strategy = spec.update_strategy.as_ref();
    let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
    // With a partition, the user leads the update.
    let can_spread =
        rolling.is_some_and(|rolling| rolling.max_unavailable.is_some() && rolling.partition.unwrap_or(0) == 0);
    // With `OnDelete`, `helm install --wait` would return before the pods are ready.
    let is_installed = status.ready_replicas >= spec.replicas || status.current_revision != status.update_revision;
    if !(can_spread && is_installed && set.annotations().contains_key(names::AUTO_STRATEGY)) {
        return Ok(set);
    }
    let strategy = json!({ "type": "OnDelete", "rollingUpdate": null });
    change(namespace, &set, json!({ "spec": { "updateStrategy": strategy } })).await
}

async fn keep_members(namespace: &Namespace, set: StatefulSet) -> Result<StatefulSet, Error> {
    let number = |key: &str| set.annotations().get(key).and_then(|text| text.parse::<i64>().ok());
    let revision = number(names::RELEASE_REVISION).unwrap_or(0);
    let count = number(names::REPLICA_COUNT).unwrap_or(-1);
    let replicas = i64::from(set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1));
    let recorded = set.annotations().get(names::OBSERVED);
    let before = recorded.and_then(|text| serde_json::from_str::<[i64; 3]>(text).ok());
    let [highest_revision, last_count, last_replicas] = before.unwrap_or([0, count, replicas]);
    let is_replay = |manager: &str| match manager {
        CLIENT_SIDE_APPLY => count == last_count && count == replicas,
        _ => is_helm(manager) && revision <= highest_revision,
    };
    let mut managers = managers(&set, "f:replicas").peekable();
    let is_undone = replicas < last_replicas && managers.peek().is_some() && managers.all(is_replay);
    let observed = [
        revision.max(highest_revision),
        count,
        if is_undone { last_replicas } else { replicas },
    ];
    let mut patch = json!({ "metadata": { "annotations": { names::OBSERVED: json!(observed).to_string() } } });
    if is_undone {
        let namespace = &namespace.name;
        let cluster = set.name_any();
        warn!(%namespace, %cluster, "an old manifest has lowered replicas; keeping the members");
        patch["metadata"]["annotations"][names::WANTED_REPLICAS] = Value::Null;
        patch["spec"] = json!({ "replicas": last_replicas });
    }
    drop(managers);
    if is_undone || before != Some(observed) {
        change(namespace, &set, patch).await
    } else {
        Ok(set)
    }
}

/// Removes the clients that have edited these fields of the specification from their owners. The values stay.
pub async fn leave_to_helm<K: Object>(namespace: &Namespace, object: K, fields: &[&str]) -> Result<K, Error> {
    let mut entries: Vec<ManagedFieldsEntry> = object.managed_fields().to_vec();
    let mut has_changed = false;
    entries.retain_mut(|entry| {
        let is_edit = entry.operation.as_deref() == Some("Update") && !entry.manager.as_deref().is_some_and(is_helm);
        let Some(owned) = entry
            .fields_v1
            .as_mut()
            .and_then(|owned| owned.0.as_object_mut())
            .filter(|_| is_edit)
        else {
            return true;
        };
        if let Some(spec) = owned.get_mut("f:spec").and_then(Value::as_object_mut) {
            fields
                .iter()
                .for_each(|field| has_changed |= spec.remove(*field).is_some());
            if spec.is_empty() {
                owned.remove("f:spec");
            }
        }
        !owned.is_empty()
    });
    if has_changed && object.annotations().contains_key("meta.helm.sh/release-name") {
        change(namespace, &object, json!({ "metadata": { "managedFields": entries } })).await
    } else {
        Ok(object)
    }
}

/// The clients that have set a field of the specification.
fn managers<'a>(set: &'a StatefulSet, field: &'a str) -> impl Iterator<Item = &'a str> {
    let owns = move |entry: &&ManagedFieldsEntry| {
        entry
            .fields_v1
            .as_ref()
            .is_some_and(|owned| owned.0["f:spec"].get(field).is_some())
    };
    set.managed_fields()
        .iter()
        .filter(owns)
        .filter_map(|entry| entry.manager.as_deref())
}

/// Flux and Terraform run Helm under their own names, such as `helm-controller`.
fn is_helm(manager: &str) -> bool {
    manager.contains("helm")
}

/// Whether the controller was the last to set this field of `spec`. Each change by another client takes it away.
pub fn controller_owns(set: &StatefulSet, field: &str) -> bool {
    managers(set, field).any(|manager| manager == names::MANAGER)
}

/// Fails if the object has changed since it was read.
async fn change<K: Object>(namespace: &Namespace, object: &K, mut patch: Value) -> Result<K, Error> {
    patch["metadata"]["resourceVersion"] = object.resource_version().into();
    namespace.merge(&object.name_any(), &patch).await
}
