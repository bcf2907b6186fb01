//! Creates the objects of a `QuorateCluster`, and keeps them as its specification says.
//!
//! The pod template is written only when the specification has changed. So a new release of the controller, which may
//! create another template, restarts no pods by itself.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;

use crate::bootstrap_guard::{self, Leftovers};
use crate::crd::QuorateCluster;
use crate::kubernetes::{self, Namespace, Object};
use crate::objects::statefulset::{self, LiveFields};
use crate::objects::{Cluster, config_maps, flags, names, services};
use crate::observe::resources;
use crate::ownership::{self, NameConflict};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::Error),
    #[error(
        "there is a StatefulSet {0} that does not belong to this QuorateCluster, such as one of the chart: delete this \
         QuorateCluster, or make it anew under another name"
    )]
    SetTaken(String),
    #[error(transparent)]
    NameTaken(#[from] NameConflict),
    #[error(
        "the ConfigMap {0} is left from an earlier cluster whose claims were deleted. The new cluster starts when Kubernetes \
         has removed these claims and the ConfigMap"
    )]
    StaleBinding(String),
}

/// Defaults from the controller's command line.
#[derive(Clone, Debug)]
pub struct Defaults {
    pub image: String,
    /// The DNS domain of the Kubernetes cluster.
    pub domain: String,
}

/// Checks that the cluster's names are its own, and returns the number of its founders. Writes nothing.
pub async fn check(
    namespace: &Namespace,
    defaults: &Defaults,
    owner: &QuorateCluster,
    set: Option<&StatefulSet>,
) -> Result<u32, Error> {
    let cluster = Cluster::new(owner, &defaults.domain);
    if let Some(set) = set {
        if resources::owner(set) != owner.uid().as_deref() {
            return Err(Error::SetTaken(cluster.name));
        }
        if let Some(founders) = number(set, names::FOUNDERS) {
            return Ok(founders);
        }
    } else if let Some(taken) = ownership::check_all(namespace, &cluster).await? {
        return Err(taken.into());
    }
    match bootstrap_guard::leftovers(namespace, &cluster).await? {
        Leftovers::Claims(kept) => Ok(bootstrap_guard::founders(replicas(owner), &kept)),
        Leftovers::StaleBinding => Err(Error::StaleBinding(names::binding_map(&cluster.name))),
    }
}

/// Whether the StatefulSet was created from the present specification.
pub fn is_current(owner: &QuorateCluster, set: &StatefulSet) -> bool {
    generation_of(set) == Some(owner.metadata.generation.unwrap_or_default())
}

/// Writes the Services and the list of founders. Returns an object that it has left alone because it belongs to others.
pub async fn supporting_objects(
    namespace: &Namespace,
    defaults: &Defaults,
    owner: &QuorateCluster,
    founders: u32,
) -> Result<Option<NameConflict>, kubernetes::Error> {
    let cluster = Cluster::new(owner, &defaults.domain);
    let taken = [
        apply_own(namespace, &cluster, &services::headless(&cluster)).await?,
        apply_own(namespace, &cluster, &services::for_clients(&cluster)).await?,
        apply_own(namespace, &cluster, &config_maps::founders(&cluster, founders)).await?,
    ];
    Ok(taken.into_iter().flatten().next())
}

async fn apply_own<K: Object>(
    namespace: &Namespace,
    cluster: &Cluster<'_>,
    object: &K,
) -> Result<Option<NameConflict>, kubernetes::Error> {
    let taken = ownership::check::<K>(namespace, cluster, &object.name_any()).await?;
    if taken.is_none() {
        namespace.apply(object).await?;
    }
    Ok(taken)
}

/// Creates or changes the StatefulSet `set`. Returns it as it is afterwards.
pub async fn statefulset(
    namespace: &Namespace,
    defaults: &Defaults,
    owner: &QuorateCluster,
    set: Option<StatefulSet>,
    founders: u32,
) -> Result<StatefulSet, kubernetes::Error> {
    let live = live(owner, set.as_ref(), founders, defaults);
    let mut desired = statefulset::statefulset(&Cluster::new(owner, &defaults.domain), live);
    // Fails if another client has changed the number of replicas meanwhile, which this would undo.
    desired.metadata.resource_version = set.and_then(|set| set.resource_version());
    namespace.apply(&desired).await
}

/// See [`names::PEAK_REPLICAS`]. A StatefulSet of an earlier release lacks the annotation, and counts with its own
/// replicas.
pub fn peak_replicas(owner: &QuorateCluster, set: Option<&StatefulSet>) -> u32 {
    let own = || set?.spec.as_ref()?.replicas.map(i32::unsigned_abs);
    let before = set.and_then(|set| number(set, names::PEAK_REPLICAS)).or_else(own);
    replicas(owner).max(before.unwrap_or_default())
}

fn live(owner: &QuorateCluster, set: Option<&StatefulSet>, founders: u32, defaults: &Defaults) -> LiveFields {
    let spec = set.and_then(|set| set.spec.as_ref());
    let replicas_now = spec.and_then(|spec| spec.replicas).map(i32::unsigned_abs);
    LiveFields {
        // From then on, the controller changes the number one step at a time.
        replicas: replicas_now.unwrap_or_else(|| replicas(owner)),
        founders,
        peak_replicas: peak_replicas(owner, set),
        image: image(owner, set, &defaults.image),
        claims: spec.and_then(|spec| spec.volume_claim_templates.clone()),
        generation: owner.metadata.generation.unwrap_or_default(),
    }
}

pub fn replicas(owner: &QuorateCluster) -> u32 {
    u32::try_from(owner.spec.replicas).unwrap_or_default()
}

fn number(set: &StatefulSet, annotation: &str) -> Option<u32> {
    set.annotations().get(annotation)?.parse().ok()
}

fn generation_of(set: &StatefulSet) -> Option<i64> {
    set.annotations().get(names::GENERATION)?.parse().ok()
}

/// The image that the specification names. If it names none, the one that the members have, so that a controller with
/// another default restarts no pods.
fn image(owner: &QuorateCluster, set: Option<&StatefulSet>, default: &str) -> String {
    let spec = &owner.spec;
    if let Some(image) = &spec.image {
        return image.clone();
    }
    if let Some(version) = &spec.version {
        return format!("{}:{version}", repository(default));
    }
    let pod = set.and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
    let member = pod.and_then(|pod| pod.containers.iter().find(|container| container.name == names::APP));
    member
        .and_then(|member| member.image.clone())
        .unwrap_or_else(|| default.to_owned())
}

/// An image without its tag and digest. A port of the registry is no tag.
fn repository(image: &str) -> &str {
    let image = image.split('@').next().unwrap_or(image);
    match image.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => image,
    }
}

/// The URLs for clients.
pub fn endpoints(owner: &QuorateCluster, domain: &str) -> Vec<String> {
    let cluster = Cluster::new(owner, domain);
    let url = |ordinal| format!("https://{}:2379", cluster.host(ordinal));
    (0..replicas(owner).max(1)).map(url).collect()
}

/// The size of the volumes that exist, if the specification requests another one.
pub fn kept_size(owner: &QuorateCluster, set: &StatefulSet) -> Option<String> {
    let claims = set.spec.as_ref()?.volume_claim_templates.as_ref()?;
    let requests = claims.first()?.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?;
    let size = &requests.get("storage")?.0;
    let is_other = flags::mebibytes(size) != flags::mebibytes(&owner.spec.storage.size);
    is_other.then(|| size.clone())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_tag_of_an_image_is_not_the_port_of_its_registry() {
        for (image, repository) in [
            ("quorate", "quorate"),
            ("quorate:0.1.0", "quorate"),
            ("example.org:5000/a/quorate", "example.org:5000/a/quorate"),
            ("example.org:5000/a/quorate:0.1.0", "example.org:5000/a/quorate"),
            ("example.org/quorate@sha256:00ff", "example.org/quorate"),
            ("example.org/quorate:0.1.0@sha256:00ff", "example.org/quorate"),
        ] {
            assert_eq!(super::repository(image), repository);
        }
    }
}
