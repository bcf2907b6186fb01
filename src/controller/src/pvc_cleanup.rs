//! Carries out `storage.onDelete`.
//!
//! ```text
//!   Delete ─► finalizer ─► cluster is deleted ─► still Delete? ─► StatefulSet is deleted
//!                                                                  └► cluster owns claims and Secrets ─► Kubernetes deletes all
//! ```
//!
//! Until then nothing owns them, so a return to `Keep` needs no controller.

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Client, Resource as _, ResourceExt as _};
use serde_json::json;
use tracing::{debug, warn};

use crate::crd::{OnDelete, QuorateCluster, TlsMode};
use crate::kubernetes::{Error, ErrorKind, Namespace, Object, or_default};
use crate::objects::names;
use crate::observe::resources;
use crate::reconcile::retention;
use crate::{apply, layout, secrets};

const FINALIZER: &str = "quorate.io/volumes";

/// Kubernetes waits five seconds before it empties a deleted namespace.
const NAMESPACE_POLL_INTERVAL: Duration = Duration::from_secs(2);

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

/// Makes the finalizer follow the policy, for a cluster that is not being deleted.
pub async fn prepare(namespace: &Namespace, owner: &QuorateCluster, set: Option<&StatefulSet>) -> Result<(), Error> {
    if !deletes(owner) {
        return remove_finalizer(namespace, owner).await;
    }
    if !has_finalizer(owner, FINALIZER) && namespace.is_terminating().await? {
        return Ok(());
    }
    set_finalizer(namespace, owner, used_claims(owner, set)).await
}

/// Lets a deleted cluster go. Returns false if that takes another round. `volumes`: a client that may change volumes.
pub async fn finalize(namespace: &Namespace, owner: &QuorateCluster, volumes: Option<&Client>) -> Result<bool, Error> {
    // `--cascade=orphan` keeps everything. Kubernetes removes that finalizer only after the StatefulSet's owner, so the
    // StatefulSet must be read after the cluster.
    if has_finalizer(owner, FINALIZER) && deletes(owner) && !has_finalizer(owner, "orphan") {
        let name = owner.name_any();
        let set = namespace.get::<StatefulSet>(&name).await?;
        // The user may have deleted an orphaned StatefulSet since, but this ConfigMap still tells.
        let founders = namespace.get::<ConfigMap>(&names::founders_map(&name)).await?;
        let is_orphaned = set.is_none() && founders.is_some_and(|map| map.owner_references().is_empty());
        if let Some(used) = used_claims(owner, set.as_ref()).filter(|_| !is_orphaned) {
            // It could still create claims.
            if let Some(set) = set.filter(|set| set.metadata.deletion_timestamp.is_none()) {
                set_finalizer(namespace, owner, Some(used)).await?;
                let uid = set.uid().unwrap_or_default();
                or_default(namespace.delete::<StatefulSet>(&name, &uid, None).await)?;
                return Ok(false);
            }
            // By name, as the StatefulSet finds them, because a claim that was restored by hand may have no labels.
            let is_used = |claim: &PersistentVolumeClaim| {
                layout::ordinal("data-", &name, &claim.name_any()).is_some_and(|ordinal| ordinal.0 < used)
            };
            let mut claims = namespace.list("", is_used).await?;
            if let Some(client) = volumes {
                match retention::release_all(client, owner, &claims).await {
                    // A policy of the platform must not hold up the deletion for ever.
                    Err(error) if matches!(error.kind, ErrorKind::Forbidden | ErrorKind::Invalid) => {
                        warn!(namespace = %namespace.name, cluster = %name, %error, "could not release volumes");
                    }
                    released => released?,
                }
            }
            own(namespace, owner, &mut claims).await?;
        }
    }
    remove_finalizer(namespace, owner).await?;
    Ok(true)
}

/// For a controller that has only a Role in this namespace. Kubernetes deletes that Role with the namespace, and nothing could
/// remove the finalizers then. They are not needed either, because the claims go with the namespace.
pub async fn yield_to_namespace_deletion(namespace: Namespace) {
    loop {
        if let Err(error) = remove_finalizers_if_terminating(&namespace).await {
            // The watches warn of a namespace that is out of reach.
            debug!(namespace = %namespace.name, %error, "could not check whether the namespace is being deleted");
        }
        tokio::time::sleep(NAMESPACE_POLL_INTERVAL).await;
    }
}

async fn remove_finalizers_if_terminating(namespace: &Namespace) -> Result<(), Error> {
    if namespace.is_terminating().await? {
        for owner in namespace.list::<QuorateCluster>("", |_| true).await? {
            remove_finalizer(namespace, &owner).await?;
        }
    }
    Ok(())
}

fn deletes(owner: &QuorateCluster) -> bool {
    owner.spec.storage.on_delete == OnDelete::Delete
}

/// How many pods the cluster has requested. `None` if it never had the volumes, or has left its StatefulSet behind.
fn used_claims(owner: &QuorateCluster, set: Option<&StatefulSet>) -> Option<u32> {
    let uid = owner.metadata.uid.as_deref()?;
    if let Some(set) = set {
        return (resources::owner(set) == Some(uid)).then(|| apply::applied_peak_replicas(set));
    }
    // An export of the cluster brings the annotation along.
    let (noted_uid, number) = owner.annotations().get(names::USED_CLAIMS)?.split_once('/')?;
    number.parse().ok().filter(|_| noted_uid == uid)
}

/// Gives the cluster the claims and its Secrets. The CA lives as long as the data, because clients elsewhere have copies of it.
async fn own(namespace: &Namespace, owner: &QuorateCluster, claims: &mut [PersistentVolumeClaim]) -> Result<(), Error> {
    for claim in claims {
        add_owner(namespace, owner, claim).await?;
    }
    if owner.spec.tls.mode == TlsMode::Operator {
        let name = owner.name_any();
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

/// Also notes the number of used claims, because a deletion in the foreground takes the StatefulSet first.
async fn set_finalizer(namespace: &Namespace, owner: &QuorateCluster, used: Option<u32>) -> Result<(), Error> {
    let note = used.map(|used| format!("{}/{used}", owner.uid().unwrap_or_default()));
    if has_finalizer(owner, FINALIZER) && owner.annotations().get(names::USED_CLAIMS) == note.as_ref() {
        return Ok(());
    }
    change(namespace, owner, Some(FINALIZER), note).await
}

async fn remove_finalizer(namespace: &Namespace, owner: &QuorateCluster) -> Result<(), Error> {
    if !has_finalizer(owner, FINALIZER) {
        return Ok(());
    }
    change(namespace, owner, None, None).await
}

/// Fails if the specification has changed since it was read.
async fn change(
    namespace: &Namespace,
    owner: &QuorateCluster,
    finalizer: Option<&str>,
    note: Option<String>,
) -> Result<(), Error> {
    let all = owner.finalizers().iter().map(String::as_str);
    let finalizers = Vec::from_iter(all.filter(|found| *found != FINALIZER).chain(finalizer));
    let metadata = json!({
        "resourceVersion": owner.resource_version(), "finalizers": finalizers, "annotations": { names::USED_CLAIMS: note },
    });
    namespace
        .merge::<QuorateCluster>(&owner.name_any(), &json!({ "metadata": metadata }))
        .await
        .map(drop)
}
