//! Lets a volume outlive its claim, which a user, a pruning tool or the end of a namespace may delete at any time.
//!
//! ```text
//!   bound, policy Delete ─► Retain ─► notes the history that its member serves
//!                                       └► claim gone, and all members of that history are steady ─► Delete
//! ```
//!
//! So the volumes that a recovery gives up stay, and so do those of a cluster that no longer serves, until a cluster with
//! `onDelete: Delete` is deleted. A volume whose policy was `Retain` from the start belongs to the user.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use quorate_types::Lineage;
use serde_json::{Value, json};
use tracing::info;

use crate::crd::QuorateCluster;
use crate::facts::World;
use crate::kubernetes::{Error, with_timeout};
use crate::layout;
use crate::objects::{binding, names};
use crate::observe::Resources;
use crate::plan;

/// Ends the noted history of a volume that has gone through a recovery. The volume may have the writes that were given up in
/// `previous/`, so no later history releases it. The binding can't remember that, because a restore clears its lineages.
const SUPERSEDED: &str = "/superseded";

#[derive(Default)]
pub(super) struct Retention {
    /// The bound volumes whose policy the user has chosen.
    foreign: BTreeSet<String>,
    /// The retained volumes that have no claim, each as `VOLUME of CLAIM`.
    pub unclaimed: Vec<String>,
}

impl Retention {
    /// `keeps`: false if the user wants the volumes to go with the cluster.
    pub async fn maintain(
        &mut self,
        client: &Client,
        resources: &Resources,
        world: &World,
        keeps: bool,
    ) -> Result<(), Error> {
        let api = Api::<PersistentVolume>::all(client.clone());
        let namespace = resources.set.namespace().unwrap_or_default();
        // After the claims, so a claim that goes in between still counts.
        let retained = list_retained(&api, &namespace, &world.name).await?;
        let history = world.history.as_ref().map(|history| &*history.0);
        let with_data = plan::members_with_data(world);
        let history_of = |claim| {
            history.filter(|_| {
                with_data
                    .iter()
                    .any(|ordinal| resources.layout.claim_ordinal(claim) == Some(*ordinal))
            })
        };

        self.unclaimed.clear();
        for volume in &retained {
            let noted = volume.annotations().get(names::HISTORY).map(String::as_str);
            match resources.claims.iter().find(|claim| is_bound_to(volume, claim)) {
                // Somebody has released all volumes of the cluster, and has meant those that it has left.
                Some(_) if policy(volume) == Some("Delete") => {
                    change(
                        &api,
                        volume,
                        json!({ "spec": { "persistentVolumeReclaimPolicy": "Retain" } }),
                    )
                    .await?;
                }
                Some(_) if noted.is_some_and(|noted| noted.ends_with(SUPERSEDED)) => {}
                Some(_) if noted.is_some_and(|noted| is_superseded(noted, world)) => {
                    note(&api, volume, &[noted.unwrap_or_default(), SUPERSEDED].concat()).await?;
                }
                Some(claim) if let Some(history) = history_of(claim).filter(|history| Some(*history) != noted) => {
                    note(&api, volume, history).await?;
                }
                Some(_) => {}
                None if volume.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Released") => {}
                None if noted.is_some() && noted == history && plan::is_complete(world) => {
                    release(&api, volume).await?;
                    info!(%namespace, cluster = %world.name, volume = %volume.name_any(), "released a volume that no member needs");
                }
                None => {
                    let claim = volume
                        .spec
                        .as_ref()
                        .and_then(|spec| spec.claim_ref.as_ref()?.name.as_deref());
                    self.unclaimed
                        .push(format!("{} of {}", volume.name_any(), claim.unwrap_or_default()));
                }
            }
        }

        for claim in &resources.claims {
            // Without a history, `release_all` could not tell whose volume it is once the claim is gone.
            if !keeps && history_of(claim).is_none() {
                continue;
            }
            let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_ref());
            let is_new = |name: &&String| {
                !name.is_empty()
                    && !self.foreign.contains(*name)
                    && retained.iter().all(|volume| volume.name_any() != **name)
            };
            let Some(name) = name.filter(is_new) else { continue };
            let volume = with_timeout("read a PersistentVolume", api.get_opt(name)).await?;
            let Some(volume) = volume.filter(|volume| is_bound_to(volume, claim)) else {
                continue;
            };
            if policy(&volume) != Some("Delete") {
                self.foreign.insert(name.clone());
                continue;
            }
            let labels = json!({ names::VOLUME_NAMESPACE: namespace, names::VOLUME_CLUSTER: &*world.name });
            let patch = json!({
                "metadata": { "labels": labels, "annotations": { names::HISTORY: history_of(claim) } },
                "spec": { "persistentVolumeReclaimPolicy": "Retain" },
            });
            change(&api, &volume, patch).await?;
        }
        Ok(())
    }
}

/// Releases the volumes of a deleted cluster: those of `claims`, and those in which it has had a member. The volumes that an
/// earlier cluster of this name has left stay.
pub(crate) async fn release_all(
    client: &Client,
    owner: &QuorateCluster,
    claims: &[PersistentVolumeClaim],
) -> Result<(), Error> {
    let api = Api::<PersistentVolume>::all(client.clone());
    // A history begins with the uid of its cluster.
    let own = format!("{}/", owner.uid().unwrap_or_default());
    let name = owner.name_any();
    for volume in list_retained(&api, &owner.namespace().unwrap_or_default(), &name).await? {
        // It keeps its labels and its history if the user gives it to another claim.
        let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
        let claim = claim.filter(|claim| claim.namespace == owner.metadata.namespace);
        let ordinal = claim.and_then(|claim| layout::ordinal("data-", &name, claim.name.as_ref()?));
        let history = volume.annotations().get(names::HISTORY);
        let had_member = ordinal.is_some() && history.is_some_and(|history| history.starts_with(&own));
        if had_member || claims.iter().any(|claim| is_bound_to(&volume, claim)) {
            release(&api, &volume).await?;
        }
    }
    Ok(())
}

async fn list_retained(
    api: &Api<PersistentVolume>,
    namespace: &str,
    cluster: &str,
) -> Result<Vec<PersistentVolume>, Error> {
    let selector = format!(
        "{}={namespace},{}={cluster}",
        names::VOLUME_NAMESPACE,
        names::VOLUME_CLUSTER
    );
    let params = ListParams::default().labels(&selector);
    Ok(with_timeout("list PersistentVolumes", api.list(&params)).await?.items)
}

/// Whether a recovery has ended this history, which ends with its lineage.
fn is_superseded(history: &str, world: &World) -> bool {
    let lineage = history.rsplit('/').next().and_then(binding::hexadecimal).map(Lineage);
    world.tasks.binding.superseded.contains(&lineage.unwrap_or_default())
}

fn policy(volume: &PersistentVolume) -> Option<&str> {
    volume.spec.as_ref()?.persistent_volume_reclaim_policy.as_deref()
}

fn is_bound_to(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    reference.is_some_and(|reference| reference.uid == claim.metadata.uid)
}

async fn note(api: &Api<PersistentVolume>, volume: &PersistentVolume, history: &str) -> Result<(), Error> {
    let patch = json!({ "metadata": { "annotations": { names::HISTORY: history } } });
    change(api, volume, patch).await
}

/// Gives the volume its policy back.
async fn release(api: &Api<PersistentVolume>, volume: &PersistentVolume) -> Result<(), Error> {
    let labels = json!({ names::VOLUME_NAMESPACE: null, names::VOLUME_CLUSTER: null });
    let patch = json!({
        "metadata": { "labels": labels, "annotations": { names::HISTORY: null } },
        "spec": { "persistentVolumeReclaimPolicy": "Delete" },
    });
    change(api, volume, patch).await
}

/// Fails if the volume has changed since it was read.
async fn change(api: &Api<PersistentVolume>, volume: &PersistentVolume, mut patch: Value) -> Result<(), Error> {
    patch["metadata"]["resourceVersion"] = volume.resource_version().into();
    let params = PatchParams {
        field_manager: Some(names::MANAGER.to_owned()),
        ..PatchParams::default()
    };
    let name = volume.name_any();
    let call = format!("change PersistentVolume {name}");
    with_timeout(&call, api.patch(&name, &params, &Patch::Merge(patch)))
        .await
        .map(drop)
}
