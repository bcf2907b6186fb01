//! Makes the members' claims follow the size and the storage class that the user wants. A StatefulSet can change
//! neither.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use serde_json::json;

use crate::claim_template::has_old_class;
use crate::crd::{BoundVolumes, QuorateCluster};
use crate::kubernetes::{Error, ErrorKind, Namespace};
use crate::objects::{flags, names};
use crate::observe::resources::{Resources, number};

/// Enlarges the claims. Returns the reason if Kubernetes refuses.
pub async fn grow(
    namespace: &Namespace,
    owner: Option<&QuorateCluster>,
    resources: &mut Resources,
) -> Result<Option<String>, Error> {
    let wanted = match owner {
        Some(owner) => wanted_bytes(owner),
        None => number(&resources.set, names::VOLUME_BYTES),
    };
    let Some(wanted) = wanted else { return Ok(None) };
    let replicas = resources.set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1);
    for claim in &mut resources.claims {
        let name = claim.name_any();
        let ordinal = resources.layout.claim_ordinal(claim);
        let is_used = ordinal.is_some_and(|ordinal| ordinal.0 < replicas.unsigned_abs());
        let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
        if !is_used || phase != Some("Bound") || requested_bytes(claim).is_none_or(|bytes| bytes >= wanted) {
            continue;
        }
        let size = if wanted % (1 << 20) == 0 {
            format!("{}Mi", wanted >> 20)
        } else {
            wanted.to_string()
        };
        let patch =
            json!({ "metadata": { "uid": claim.uid() }, "spec": { "resources": { "requests": { "storage": size } } } });
        match namespace.merge(&name, &patch).await {
            Err(error) if matches!(error.kind, ErrorKind::Forbidden | ErrorKind::Invalid) => {
                // The user may have changed the class for this very reason.
                if has_old_class(&resources.set, claim) {
                    continue;
                }
                return Ok(Some(format!(
                    "the claim {name} can't grow: {}. Set allowVolumeExpansion in its storage class, or set \
                     storage.size back",
                    error.message
                )));
            }
            grown => *claim = grown?,
        }
    }
    Ok(None)
}

/// Starts over if no volume could be bound with the earlier class or size. Returns whether it has deleted something.
pub async fn start_over(namespace: &Namespace, owner: &QuorateCluster, resources: &Resources) -> Result<bool, Error> {
    let Some(template) = template(&resources.set) else {
        return Ok(false);
    };
    if resources.binding.is_some() || resources.claims.iter().any(is_bound) {
        // A move to a class that gives no volume has left such a claim.
        let is_stuck = |claim: &PersistentVolumeClaim| !is_bound(claim) && has_old_class(&resources.set, claim);
        return delete_unbound(namespace, resources, is_stuck).await;
    }
    let is_too_large = |claim: &PersistentVolumeClaim| requested_bytes(claim) > wanted_bytes(owner);
    let wanted_class = owner.spec.storage.class_name.as_ref();
    let set = &resources.set;
    if class(template) != wanted_class || is_too_large(template) {
        let uid = set.uid().unwrap_or_default();
        namespace
            .delete::<StatefulSet>(&set.name_any(), &uid, set.resource_version())
            .await?;
        return Ok(true);
    }
    let is_outdated = |claim: &PersistentVolumeClaim| {
        let differs = match wanted_class {
            Some(_) => class(claim) != wanted_class,
            // Kubernetes fills in the default class, so only the age tells.
            None => claim.creation_timestamp() < set.creation_timestamp(),
        };
        differs || is_too_large(claim)
    };
    delete_unbound(namespace, resources, is_outdated).await
}

/// Deletes one claim, and returns whether there was one. `is_outdated` must hold for no bound claim.
async fn delete_unbound(
    namespace: &Namespace,
    resources: &Resources,
    is_outdated: impl Fn(&PersistentVolumeClaim) -> bool,
) -> Result<bool, Error> {
    // A claim that a user has prepared may be waiting for a volume with data.
    let is_generated = |claim: &PersistentVolumeClaim| {
        let mut managers = claim
            .managed_fields()
            .iter()
            .filter_map(|entry| entry.manager.as_deref());
        managers.all(|manager| matches!(manager, "kube-controller-manager" | "kube-scheduler" | names::MANAGER))
    };
    let may_go = |claim: &&PersistentVolumeClaim| {
        is_outdated(claim) && is_generated(claim) && claim.metadata.deletion_timestamp.is_none()
    };
    let Some(claim) = resources.claims.iter().find(may_go) else {
        return Ok(false);
    };
    // The version makes this fail if the claim was bound meanwhile.
    let uid = claim.uid().unwrap_or_default();
    namespace
        .delete::<PersistentVolumeClaim>(&claim.name_any(), &uid, claim.resource_version())
        .await?;
    Ok(true)
}

/// The limits for the user's next change.
pub fn bound(resources: &Resources) -> BoundVolumes {
    let template = template(&resources.set);
    let claims = resources.claims.iter().filter(|claim| is_bound(claim));
    let at_least = template.filter(|_| resources.binding.is_some());
    let bytes = claims.chain(at_least).filter_map(requested_bytes).max().unwrap_or(0);
    BoundVolumes {
        mebibytes: i64::try_from(bytes >> 20).unwrap_or(i64::MAX),
        class_name: template.and_then(class).cloned(),
    }
}

fn wanted_bytes(owner: &QuorateCluster) -> Option<u64> {
    flags::mebibytes(&owner.spec.storage.size)?.checked_mul(1 << 20)
}

pub fn template(set: &StatefulSet) -> Option<&PersistentVolumeClaim> {
    set.spec.as_ref()?.volume_claim_templates.as_ref()?.first()
}

fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim
        .spec
        .as_ref()
        .and_then(|spec| spec.volume_name.as_ref())
        .is_some_and(|name| !name.is_empty())
}

pub fn class(claim: &PersistentVolumeClaim) -> Option<&String> {
    claim.spec.as_ref()?.storage_class_name.as_ref()
}

pub fn requested_bytes(claim: &PersistentVolumeClaim) -> Option<u64> {
    let size = &claim
        .spec
        .as_ref()?
        .resources
        .as_ref()?
        .requests
        .as_ref()?
        .get("storage")?
        .0;
    quorate_types::size::parse_size(size).ok()
}
