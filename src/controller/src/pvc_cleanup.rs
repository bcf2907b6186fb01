//! Carries out `storage.onDelete`: Kubernetes deletes a claim with the `QuorateCluster` that owns it.
//!
//! The StatefulSet could own the claims. But then they would also be deleted when a user deletes
//! the StatefulSet by mistake.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;

use crate::crd::{OnDelete, QuorateCluster};
use crate::kubernetes::{Error, Namespace, Object};
use crate::observe::Resources;
use crate::{apply, secrets};

/// With `Keep`, takes the claims and the Secrets from the cluster, which may own them from an earlier `Delete`.
pub async fn keep(namespace: &Namespace, owner: &QuorateCluster) -> Result<(), Error> {
    if owner.spec.storage.on_delete == OnDelete::Delete {
        return Ok(());
    }
    let is_owned = |claim: &PersistentVolumeClaim| without(owner, claim).is_some();
    for claim in namespace.list("", is_owned).await? {
        disown(namespace, owner, &claim).await?;
    }
    for secret in secrets::read(namespace, &secrets::own_names(&owner.name_any()))
        .await?
        .values()
    {
        disown(namespace, owner, secret).await?;
    }
    Ok(())
}

async fn disown<K: Object>(namespace: &Namespace, owner: &QuorateCluster, object: &K) -> Result<(), Error> {
    if let Some(others) = without(owner, object) {
        let metadata = json!({ "resourceVersion": object.resource_version(), "ownerReferences": others });
        namespace
            .merge::<K>(&object.name_any(), &json!({ "metadata": metadata }))
            .await?;
    }
    Ok(())
}

/// The object's other owners, if the cluster is one.
fn without<'a>(owner: &QuorateCluster, object: &'a impl Object) -> Option<Vec<&'a OwnerReference>> {
    let all = object.owner_references();
    let others = Vec::from_iter(
        all.iter()
            .filter(|found| Some(&found.uid) != owner.metadata.uid.as_ref()),
    );
    (others.len() < all.len()).then_some(others)
}

/// With `Delete`, gives the cluster the claims of the pods that it has requested.
pub async fn set_claim_owners(
    namespace: &Namespace,
    owner: &QuorateCluster,
    resources: &mut Resources,
) -> Result<(), Error> {
    let own = owner
        .owner_ref(&())
        .filter(|_| owner.spec.storage.on_delete == OnDelete::Delete);
    let Some(own) = own else { return Ok(()) };
    let peak = apply::peak_replicas(owner, Some(&resources.set));
    for claim in &mut resources.claims {
        let ordinal = resources.layout.claim_ordinal(claim);
        let is_requested = ordinal.is_some_and(|ordinal| ordinal.0 < peak);
        if is_requested && without(owner, claim).is_none() {
            let owners = Vec::from_iter(claim.owner_references().iter().chain([&own]));
            let metadata = json!({ "resourceVersion": claim.resource_version(), "ownerReferences": owners });
            let patch = json!({ "metadata": metadata });
            *claim = namespace.merge(&claim.name_any(), &patch).await?;
        }
    }
    Ok(())
}
