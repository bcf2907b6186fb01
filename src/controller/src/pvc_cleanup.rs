//! Carries out `storage.onDelete`.
//!
//! ```text
//!   Delete ─► finalizer ─► cluster is deleted ─► still Delete? ─► it owns claims and Secrets ─► Kubernetes deletes all
//! ```
//!
//! Until then nothing owns them, so a return to `Keep` needs no controller. The exception is a controller with only a Role in
//! the namespace. Kubernetes deletes that Role with the namespace, and nothing could remove a finalizer then. So it sets the
//! owner in advance.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;

use crate::crd::{OnDelete, QuorateCluster, TlsMode};
use crate::kubernetes::{Error, Namespace, Object};
use crate::objects::names;
use crate::observe::resources::{self, Resources};
use crate::{apply, layout, secrets};

const FINALIZER: &str = "quorate.io/volumes";

/// Takes the claims and the Secrets from the cluster, which may own them from an earlier `Delete` or release.
pub async fn keep(namespace: &Namespace, owner: &QuorateCluster) -> Result<(), Error> {
    // They are on their way out, perhaps after the last step of `finalize`.
    if owner.metadata.deletion_timestamp.is_some() && deletes(owner) {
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

/// For a cluster that has its StatefulSet, so that one which never had the volumes can't delete them.
pub async fn prepare(
    namespace: &Namespace,
    owner: &QuorateCluster,
    resources: &mut Resources,
    uses_finalizer: bool,
) -> Result<(), Error> {
    match (deletes(owner), uses_finalizer) {
        (false, _) => Ok(()),
        (true, true) => set_finalizer(namespace, owner, true).await,
        (true, false) => own(namespace, owner, Some(&resources.set), &mut resources.claims).await,
    }
}

/// Lets a deleted cluster go, and removes a finalizer that has no purpose any more.
pub async fn finalize(namespace: &Namespace, owner: &QuorateCluster, uses_finalizer: bool) -> Result<(), Error> {
    let is_deleted = owner.metadata.deletion_timestamp.is_some();
    if !has_finalizer(owner, FINALIZER) || deletes(owner) && uses_finalizer && !is_deleted {
        return Ok(());
    }
    if deletes(owner) && is_deleted {
        // `--cascade=orphan` keeps everything. Kubernetes removes that finalizer only after the StatefulSet's owner, so the
        // StatefulSet must be read after the cluster.
        let name = owner.name_any();
        let set = namespace.get::<StatefulSet>(&name).await?;
        let is_left = |set: &StatefulSet| resources::owner(set) != owner.metadata.uid.as_deref();
        if !has_finalizer(owner, "orphan") && !set.as_ref().is_some_and(is_left) {
            let labels = format!("{}={},{}={name}", names::NAME_LABEL, names::APP, names::INSTANCE_LABEL);
            let mut claims = namespace.list::<PersistentVolumeClaim>(&labels, |_| true).await?;
            own(namespace, owner, set.as_ref(), &mut claims).await?;
        }
    }
    set_finalizer(namespace, owner, false).await
}

fn deletes(owner: &QuorateCluster) -> bool {
    owner.spec.storage.on_delete == OnDelete::Delete
}

/// Gives the cluster the claims of the pods that it has requested, and its Secrets. The CA lives as long as the data, because
/// clients elsewhere have copies of it.
async fn own(
    namespace: &Namespace,
    owner: &QuorateCluster,
    set: Option<&StatefulSet>,
    claims: &mut [PersistentVolumeClaim],
) -> Result<(), Error> {
    let name = owner.name_any();
    let peak = apply::peak_replicas(owner, set);
    for claim in claims {
        if layout::ordinal("data-", &name, &claim.name_any()).is_some_and(|ordinal| ordinal.0 < peak) {
            add_owner(namespace, owner, claim).await?;
        }
    }
    if owner.spec.tls.mode == TlsMode::Operator {
        let mut found = secrets::read(namespace, &secrets::own_names(&name)).await?;
        for secret in found.values_mut().filter(|secret| secrets::is_generated(secret, &name)) {
            add_owner(namespace, owner, secret).await?;
        }
    }
    Ok(())
}

async fn add_owner<K: Object>(namespace: &Namespace, owner: &QuorateCluster, object: &mut K) -> Result<(), Error> {
    if without(owner, &*object).is_none() {
        let owners = Vec::from_iter(object.owner_references().iter().cloned().chain(owner.owner_ref(&())));
        let metadata = json!({ "resourceVersion": object.resource_version(), "ownerReferences": owners });
        *object = namespace
            .merge(&object.name_any(), &json!({ "metadata": metadata }))
            .await?;
    }
    Ok(())
}

fn has_finalizer(owner: &QuorateCluster, name: &str) -> bool {
    owner.finalizers().iter().any(|found| found == name)
}

/// Fails if the specification has changed since it was read.
async fn set_finalizer(namespace: &Namespace, owner: &QuorateCluster, is_wanted: bool) -> Result<(), Error> {
    if has_finalizer(owner, FINALIZER) == is_wanted {
        return Ok(());
    }
    let others = owner
        .finalizers()
        .iter()
        .map(String::as_str)
        .filter(|found| *found != FINALIZER);
    let finalizers = Vec::from_iter(others.chain(is_wanted.then_some(FINALIZER)));
    let patch = json!({ "metadata": { "resourceVersion": owner.resource_version(), "finalizers": finalizers } });
    namespace
        .merge::<QuorateCluster>(&owner.name_any(), &patch)
        .await
        .map(drop)
}
