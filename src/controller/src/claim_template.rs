//! Gives the StatefulSet of a `QuorateCluster` another claim template, which Kubernetes does not let change.
//!
//! ```text
//!   save the StatefulSet in an annotation ─► delete it without its pods ─► create it again ─► remove the annotation
//! ```
//!
//! The copy has what the specification does not tell, such as the founders and the image. So no pod restarts, even if the
//! controller crashes in between. After a change of the class, the planner moves the members as it does on request.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use quorate_runtime::tls::files::digest;
use serde_json::json;

use crate::apply::{self, Defaults};
use crate::crd::{QuorateCluster, Storage};
use crate::kubernetes::{Error, Namespace};
use crate::objects::{Cluster, names, statefulset};
use crate::observe::resources::{self, Resources};
use crate::volumes::{class, template};

/// Returns whether it has deleted the StatefulSet.
pub async fn begin(
    namespace: &Namespace,
    defaults: &Defaults,
    owner: &QuorateCluster,
    resources: &Resources,
) -> Result<bool, Error> {
    let set = &resources.set;
    let differs = template(set).is_some_and(|old| is_outdated(old, &owner.spec.storage));
    // A switch needs the StatefulSet to start the pods again.
    if !differs || !apply::is_current(owner, set) || resources.is_switching() {
        return Ok(false);
    }
    let copy = StatefulSet {
        metadata: ObjectMeta {
            labels: set.metadata.labels.clone(),
            annotations: set.metadata.annotations.clone(),
            owner_references: set.metadata.owner_references.clone(),
            ..ObjectMeta::default()
        },
        spec: set.spec.clone(),
        status: None,
    };
    // Without a StatefulSet, no lost pod would come back.
    namespace
        .check_creation(&successor(defaults, owner, copy.clone()))
        .await?;
    save(namespace, owner, Some(json!(copy).to_string())).await?;
    namespace.delete_without_dependents(set).await?;
    Ok(true)
}

/// Returns the StatefulSet as it is afterwards. This goes on in a paused cluster too, because its pods would not come back.
pub async fn finish(
    namespace: &Namespace,
    defaults: &Defaults,
    owner: &QuorateCluster,
    mut set: Option<StatefulSet>,
) -> Result<Option<StatefulSet>, Error> {
    let Some(saved) = owner.annotations().get(names::SAVED_SET) else {
        return Ok(set);
    };
    // An export of the cluster brings the annotation along.
    let is_own = |copy: &StatefulSet| resources::owner(copy) == owner.metadata.uid.as_deref();
    if set.is_none()
        && let Some(copy) = serde_json::from_str::<StatefulSet>(saved).ok().filter(is_own)
    {
        set = Some(namespace.apply(&successor(defaults, owner, copy)).await?);
    }
    save(namespace, owner, None).await?;
    Ok(set)
}

fn successor(defaults: &Defaults, owner: &QuorateCluster, mut copy: StatefulSet) -> StatefulSet {
    copy.metadata.name = Some(owner.name_any());
    let claim = template(&copy).map(|old| wanted(defaults, owner, old));
    copy.spec.get_or_insert_default().volume_claim_templates = claim.map(|claim| vec![claim]);
    copy
}

/// Whether the user has asked for another class than the claim has. A claim that differs for another reason stays, because
/// the user may have prepared it.
pub fn has_old_class(set: &StatefulSet, claim: &PersistentVolumeClaim) -> bool {
    template(set).is_some_and(|template| has_changed(template) && class(template) != class(claim))
}

/// Notes the settings from which a template was made. They are compared in its place, because a platform's webhook may change
/// the template, and the controller would then replace it for ever.
///
/// Also protects from pruning the claims that Kubernetes creates while the controller is down.
pub fn stamp(template: &mut PersistentVolumeClaim, storage: &Storage) {
    let annotations = template.annotations_mut();
    annotations.insert(names::STORAGE_DIGEST.to_owned(), settings(storage));
    for (key, value) in names::keep_annotations() {
        annotations.entry(key).or_insert(value);
    }
}

fn settings(storage: &Storage) -> String {
    digest(
        json!([storage.class_name, storage.labels, storage.annotations])
            .to_string()
            .as_bytes(),
    )
}

fn is_outdated(template: &PersistentVolumeClaim, storage: &Storage) -> bool {
    match template.annotations().get(names::STORAGE_DIGEST) {
        Some(noted) => *noted != settings(storage),
        // From release 0.5.0, which had only the class.
        None => {
            let has_other_class = storage.class_name.is_some() && storage.class_name.as_ref() != class(template);
            has_other_class || !storage.labels.is_empty() || !storage.annotations.is_empty()
        }
    }
}

fn has_changed(template: &PersistentVolumeClaim) -> bool {
    template.annotations().contains_key(names::CLASS_CHANGED)
}

fn wanted(defaults: &Defaults, owner: &QuorateCluster, old: &PersistentVolumeClaim) -> PersistentVolumeClaim {
    let mut new = statefulset::claim(&Cluster::new(owner, &defaults.domain));
    stamp(&mut new, &owner.spec.storage);
    // The default class is no target for a move, because it has no name to compare with.
    if class(&new).is_none() {
        new.spec.get_or_insert_default().storage_class_name = class(old).cloned();
    }
    if has_changed(old) || class(&new) != class(old) {
        new.annotations_mut()
            .insert(names::CLASS_CHANGED.to_owned(), "true".to_owned());
    }
    new
}

async fn save(namespace: &Namespace, owner: &QuorateCluster, copy: Option<String>) -> Result<(), Error> {
    let patch = json!({ "metadata": { "uid": owner.uid(), "annotations": { names::SAVED_SET: copy } } });
    namespace
        .merge::<QuorateCluster>(&owner.name_any(), &patch)
        .await
        .map(drop)
}
