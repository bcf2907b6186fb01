//! Carries out `storage.onDelete`: Kubernetes deletes a claim with the `QuorateCluster` that owns it.
//!
//! The StatefulSet could own the claims. But then they would also be deleted when a user deletes
//! the StatefulSet by mistake.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;

use crate::apply;
use crate::crd::{OnDelete, QuorateCluster};
use crate::kubernetes::{Error, Namespace};
use crate::observe::Resources;

/// Corrects the owners of the claims.
pub async fn set_claim_owners(
    namespace: &Namespace,
    owner: &QuorateCluster,
    resources: &mut Resources,
) -> Result<(), Error> {
    let peak = apply::peak_replicas(owner, Some(&resources.set));
    for claim in &mut resources.claims {
        let ordinal = resources.layout.claim_ordinal(claim);
        let is_requested = ordinal.is_some_and(|ordinal| ordinal.0 < peak);
        if let Some(owners) = corrected(owner, claim, is_requested) {
            let metadata = json!({ "resourceVersion": claim.resource_version(), "ownerReferences": owners });
            let patch = json!({ "metadata": metadata });
            *claim = namespace.merge(&claim.name_any(), &patch).await?;
        }
    }
    Ok(())
}

/// The owners that the claim should have, if it has others. With the cluster among them, it is deleted with the
/// cluster.
fn corrected(owner: &QuorateCluster, claim: &PersistentVolumeClaim, is_requested: bool) -> Option<serde_json::Value> {
    let own = owner.owner_ref(&())?;
    let has_own = claim.owner_references().iter().any(|found| found.uid == own.uid);
    let wants_own = owner.spec.storage.on_delete == OnDelete::Delete && (is_requested || has_own);
    if has_own == wants_own {
        return None;
    }
    let others = claim
        .owner_references()
        .iter()
        .filter(|found| found.uid != own.uid)
        .cloned();
    Some(json!(
        others.chain(wants_own.then_some(own.clone())).collect::<Vec<_>>()
    ))
}
