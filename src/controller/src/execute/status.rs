//! Writes the status of a backup, restore, recovery or user.

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use serde::Serialize;
use serde_json::json;
use tracing::info;

use crate::conditions::{self, ClusterCondition, READY, RECONCILING, STALLED};
use crate::kubernetes::{Error, ErrorKind, Namespace, Object};
use crate::progress::{Progress, State};
use crate::reason::Reason;

/// Turns the errors that a retry does not mend into a condition.
pub fn refusal(error: Error) -> Result<Progress, Error> {
    match error.kind {
        ErrorKind::Forbidden => Ok(Progress::stalled(Reason::Denied, error.to_string())),
        ErrorKind::Invalid | ErrorKind::NoSuchKind => Ok(Progress::stalled(Reason::Refused, error.to_string())),
        _ => Err(error),
    }
}

pub fn conditions(progress: &Progress) -> Vec<ClusterCondition> {
    let kinds = [
        (READY, State::Ready),
        (RECONCILING, State::Reconciling),
        (STALLED, State::Stalled),
    ];
    kinds
        .map(|(kind, state)| ClusterCondition::new(kind, state == progress.state, progress.reason, &progress.message))
        .into()
}

/// Writes nothing if the object has this status already. Fails if the object has changed, so that a late request can't
/// revive a task that has ended.
pub async fn write<K: Object>(
    namespace: &Namespace,
    object: &K,
    status: &impl Serialize,
    conditions: Vec<ClusterCondition>,
) -> Result<K, Error> {
    let old = json!(object)["status"].take();
    let mut new = json!(status);
    let before: Vec<_> = serde_json::from_value(old["conditions"].clone()).unwrap_or_default();
    let generation = object.meta().generation;
    new["conditions"] = json!(conditions::for_status(
        &conditions,
        &before,
        generation,
        Timestamp::now()
    ));
    new["observedGeneration"] = generation.unwrap_or_default().into();
    if new == old {
        return Ok(object.clone());
    }
    let kind = K::kind(&());
    let name = object.name_any();
    let whole = json!({
        "apiVersion": K::api_version(&()),
        "kind": kind,
        "metadata": { "name": name, "uid": object.uid(), "resourceVersion": object.resource_version() },
        "status": new,
    });
    let written = namespace.apply_status::<K>(&name, &whole).await?;
    if let Some(phase) = new["phase"].as_str().filter(|phase| old["phase"] != *phase) {
        info!(namespace = %namespace.name, %kind, %name, action = phase, "changed a cluster");
    }
    Ok(written)
}
