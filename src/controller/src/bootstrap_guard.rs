//! Keeps pods without data from founding a second cluster while a volume of the first one exists.
//!
//! There are two guards, and both last as long as the volumes:
//!
//! * The *binding* is the ConfigMap that names the cluster id. Every claim is one of its owners, so Kubernetes deletes
//!   it only after the last claim. It also protects a chart that is rendered without access to Kubernetes.
//! * A new StatefulSet makes a founder of every pod that has a volume already. Founders must all agree, and a member
//!   with data never does. This also protects volumes without a binding. The chart has the same rule in
//!   `quorate.founders`.

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;

use crate::facts::Ordinal;
use crate::kubernetes::{Error, Namespace};
use crate::objects::{Cluster, names};
use crate::observe::Resources;
use crate::{layout, ownership};

/// The objects that an earlier cluster of the same name has left.
pub enum Leftovers {
    /// The ordinals that have a claim. Empty at a fresh start.
    Claims(Vec<Ordinal>),
    /// Only its binding, which Kubernetes is about to delete. A pod that started now would wait for that cluster
    /// forever.
    StaleBinding,
}

pub async fn leftovers(namespace: &Namespace, cluster: &Cluster<'_>) -> Result<Leftovers, Error> {
    // By name, as the StatefulSet finds them, because a claim that was restored by hand may have no labels.
    let ordinal = |claim: &PersistentVolumeClaim| layout::ordinal("data-", &cluster.name, &claim.name_any());
    let claims = namespace
        .list("", |claim| ordinal(claim).is_some() && stays(claim))
        .await?;
    let binding = namespace.get::<ConfigMap>(&names::binding_map(&cluster.name)).await?;
    let owners = owners(cluster.owner.clone(), &claims);
    let is_stale = |map: &ConfigMap| {
        ownership::is_managed(map, &cluster.name) && !map.owner_references().is_empty() && !has_any(map, &owners)
    };
    Ok(match binding.filter(is_stale) {
        Some(_) => Leftovers::StaleBinding,
        None => Leftovers::Claims(claims.iter().filter_map(ordinal).collect()),
    })
}

/// The owners that a binding needs. The cluster is one, so that the loss of all volumes does not start an empty
/// cluster.
pub fn owners(cluster: Option<OwnerReference>, claims: &[PersistentVolumeClaim]) -> Vec<OwnerReference> {
    let claims = claims
        .iter()
        .filter(|claim| stays(claim))
        .filter_map(|claim| claim.owner_ref(&()));
    cluster.into_iter().chain(claims).collect()
}

/// Makes new claims owners of the binding. The caller does this before it adds members, so before they get data.
pub async fn extend(namespace: &Namespace, resources: &mut Resources) -> Result<(), Error> {
    let owners = owners(resources.owner_reference(), &resources.claims);
    // The restore of a namespace leaves a binding without owners. One whose owners are all gone is left from a cluster
    // whose volumes are all deleted.
    let is_live = |map: &&ConfigMap| {
        let is_orphan = map.owner_references().is_empty();
        ownership::is_managed(*map, resources.layout.name()) && (is_orphan || has_any(map, &owners))
    };
    let Some(binding) = resources.binding.as_ref().filter(is_live) else {
        return Ok(());
    };
    if !owners.iter().all(|owner| has(binding, owner)) {
        let patch = json!({ "metadata": { "resourceVersion": binding.resource_version(), "ownerReferences": owners } });
        resources.binding = Some(namespace.merge(&binding.name_any(), &patch).await?);
    }
    Ok(())
}

fn stays(claim: &PersistentVolumeClaim) -> bool {
    claim.metadata.deletion_timestamp.is_none()
}

fn has(binding: &ConfigMap, owner: &OwnerReference) -> bool {
    binding.owner_references().iter().any(|found| found.uid == owner.uid)
}

fn has_any(binding: &ConfigMap, owners: &[OwnerReference]) -> bool {
    owners.iter().any(|owner| has(binding, owner))
}
