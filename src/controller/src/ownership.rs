//! Which objects the controller may write. A matching name is not enough, because another application may have taken
//! it.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{Resource, ResourceExt as _};
use serde_json::json;

use crate::crd::TlsMode;
use crate::kubernetes::{Error, Namespace, Object};
use crate::objects::{Cluster, cert_manager, config_maps, names};
use crate::observe::resources::Resources;

/// An object that has a name which a cluster needs, and that belongs to something else.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "there is a {kind} {name} that does not belong to this cluster, and the controller leaves it alone: give the cluster \
     another name, or delete the {kind} if nothing needs it"
)]
pub struct NameConflict {
    pub kind: String,
    pub name: String,
}

impl NameConflict {
    pub fn by<K: Object>(object: &K) -> Self {
        Self {
            kind: K::kind(&()).into_owned(),
            name: object.name_any(),
        }
    }
}

/// Whether the controller has created the object for a cluster of this name.
pub fn is_managed(object: &impl Resource, cluster: &str) -> bool {
    has_labels(object, &names::labels(cluster))
}

/// Whether the chart, its Job or the controller has created the object for a cluster of this name.
pub fn is_part_of(object: &impl Resource, cluster: &str) -> bool {
    has_labels(object, &names::selector(cluster))
}

pub fn has_labels(object: &impl Resource, labels: &BTreeMap<String, String>) -> bool {
    labels
        .iter()
        .all(|(key, value)| object.labels().get(key) == Some(value))
}

/// The owner reference still counts if a user has changed the labels.
pub fn is_own(object: &impl Resource, cluster: &Cluster<'_>) -> bool {
    let uid = cluster.owner.as_ref().map(|owner| &owner.uid);
    is_managed(object, &cluster.name) || object.owner_references().iter().any(|owner| Some(&owner.uid) == uid)
}

/// Gives a `QuorateCluster` its disruption budget back. Without an owner, the budget would outlive the cluster.
pub async fn adopt_budget(namespace: &Namespace, resources: &mut Resources) -> Result<(), Error> {
    let owner = resources.owner_reference();
    let cluster = resources.layout.name();
    if let Some(budget) = &mut resources.budget
        && budget.owner_references().is_empty()
        && is_managed(budget, cluster)
        && let Some(owner) = owner
    {
        let metadata = json!({ "resourceVersion": budget.resource_version(), "ownerReferences": [owner] });
        *budget = namespace.merge(cluster, &json!({ "metadata": metadata })).await?;
    }
    Ok(())
}

/// Checks one name.
pub async fn check<K: Object>(
    namespace: &Namespace,
    cluster: &Cluster<'_>,
    name: &str,
) -> Result<Option<NameConflict>, Error> {
    let found = namespace.get::<K>(name).await?;
    Ok(found
        .filter(|found| !is_own(found, cluster))
        .as_ref()
        .map(NameConflict::by))
}

/// Checks the names of a new `QuorateCluster`, before the controller writes anything for it.
pub async fn check_all(namespace: &Namespace, cluster: &Cluster<'_>) -> Result<Option<NameConflict>, Error> {
    let name = &cluster.name;
    let binding = namespace.get::<ConfigMap>(&names::binding_map(name)).await?;
    // Users without the controller create the binding by hand.
    let binding = binding.filter(|map| !is_own(map, cluster) && config_maps::bound_to(map).is_none());
    let taken = [
        check::<Service>(namespace, cluster, name).await?,
        check::<Service>(namespace, cluster, &format!("{name}-client")).await?,
        check::<ConfigMap>(namespace, cluster, &names::founders_map(name)).await?,
        check::<PodDisruptionBudget>(namespace, cluster, name).await?,
        binding.as_ref().map(NameConflict::by),
        check_issuers(namespace, cluster).await?,
    ];
    Ok(taken.into_iter().flatten().next())
}

/// Checks the objects for cert-manager, and the Secrets that cert-manager would overwrite for a new Certificate.
pub async fn check_issuers(namespace: &Namespace, cluster: &Cluster<'_>) -> Result<Option<NameConflict>, Error> {
    if cluster.spec.tls.mode != TlsMode::CertManager {
        return Ok(None);
    }
    for object in cert_manager::issuers(cluster) {
        let name = object.name_any();
        match (
            namespace.get_dynamic(&object).await?,
            object.data["spec"]["secretName"].as_str(),
        ) {
            (Some(found), _) if !is_own(&found, cluster) => {
                let kind = object.types.unwrap_or_default().kind;
                return Ok(Some(NameConflict { kind, name }));
            }
            (None, Some(secret)) => {
                // The Secrets of cert-manager outlive their Certificates, so an earlier cluster may have left them.
                let is_foreign = |secret: &Secret| secret.annotations().get(names::CERT_MANAGER) != Some(&name);
                if let Some(secret) = namespace.get::<Secret>(secret).await?.filter(is_foreign) {
                    return Ok(Some(NameConflict::by(&secret)));
                }
            }
            _ => {}
        }
    }
    Ok(None)
}
