//! Creates the objects of a `QuorateCluster`, and keeps them as its specification says.
//!
//! The pod template is written only when the specification has changed. So a new release of the controller, which may
//! create another template, restarts no pods by itself.

use k8s_openapi::DeepMerge as _;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;

use crate::bootstrap_guard::{self, Leftovers};
use crate::claim_template;
use crate::crd::QuorateCluster;
use crate::kubernetes::{self, Namespace, Object};
use crate::objects::statefulset::{self, LiveFields};
use crate::objects::{Cluster, config_maps, monitoring, names, network_policy, pod_template, services};
use crate::observe::resources::{self, number};
use crate::ownership::{self, NameConflict};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::Error),
    #[error(
        "there is a StatefulSet {0} that does not belong to this QuorateCluster, such as one of the chart: to take over \
         its volumes, uninstall that release; otherwise delete this QuorateCluster, or make it anew under another name"
    )]
    SetTaken(String),
    #[error(transparent)]
    NameTaken(#[from] NameConflict),
    #[error(
        "the ConfigMap {0} is left from an earlier cluster whose claims were deleted. The new cluster starts when Kubernetes \
         has removed these claims and the ConfigMap"
    )]
    StaleBinding(String),
    #[error(transparent)]
    PodTemplate(#[from] pod_template::Error),
}

/// Defaults from the controller's command line.
#[derive(Clone, Debug)]
pub struct Defaults {
    pub image: String,
    /// The DNS domain of the Kubernetes cluster.
    pub domain: String,
    /// The namespace of the controller.
    pub namespace: String,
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
        // `kubectl delete --cascade=orphan`, or the restore of a namespace, leaves a StatefulSet without its owner.
        let is_orphan = set.owner_references().is_empty() && ownership::is_managed(set, &cluster.name);
        if resources::owner(set) != owner.uid().as_deref() && !is_orphan {
            return Err(Error::SetTaken(cluster.name));
        }
        if let Some(founders) = number(set, names::FOUNDERS) {
            return Ok(founders);
        }
    } else if let Some(taken) = ownership::check_all(namespace, &cluster).await? {
        return Err(taken.into());
    }
    match bootstrap_guard::leftovers(namespace, &cluster).await? {
        Leftovers::Claims(kept) => Ok(quorate_planner::volumes::founders(replicas(owner), &kept)),
        Leftovers::StaleBinding => Err(Error::StaleBinding(names::binding_map(&cluster.name))),
    }
}

/// Whether the StatefulSet was created from the present specification.
pub fn is_current(owner: &QuorateCluster, set: &StatefulSet) -> bool {
    resources::owner(set) == owner.uid().as_deref()
        && number::<i64>(set, names::GENERATION) == Some(owner.metadata.generation.unwrap_or_default())
}

/// Writes the Services and the list of founders; with `only_missing`, only those that were deleted.
/// Returns an object that it has left alone because it belongs to others.
pub async fn supporting_objects(
    namespace: &Namespace,
    defaults: &Defaults,
    owner: &QuorateCluster,
    founders: u32,
    only_missing: bool,
) -> Result<Option<NameConflict>, kubernetes::Error> {
    let cluster = Cluster::new(owner, &defaults.domain);
    let taken = [
        apply_own(namespace, &cluster, &services::headless(&cluster), only_missing).await?,
        apply_own(namespace, &cluster, &services::for_clients(&cluster), only_missing).await?,
        apply_own(
            namespace,
            &cluster,
            &config_maps::founders(&cluster, founders),
            only_missing,
        )
        .await?,
    ];
    Ok(taken.into_iter().flatten().next())
}

async fn apply_own<K: Object>(
    namespace: &Namespace,
    cluster: &Cluster<'_>,
    object: &K,
    only_missing: bool,
) -> Result<Option<NameConflict>, kubernetes::Error> {
    match namespace.get::<K>(&object.name_any()).await? {
        Some(found) if !ownership::is_own(&found, cluster) => Ok(Some(NameConflict::by(&found))),
        Some(_) if only_missing => Ok(None),
        _ => namespace.apply(object).await.map(|_| None),
    }
}

/// Creates or deletes the NetworkPolicy, the objects of the Prometheus operator, and the dashboard.
pub async fn optional_objects(namespace: &Namespace, defaults: &Defaults, owner: &QuorateCluster) -> Result<(), Error> {
    let cluster = Cluster::new(owner, &defaults.domain);
    let spec = &owner.spec;
    for (is_wanted, object) in [
        (
            spec.network_policy.enabled,
            network_policy::policy(&cluster, &defaults.namespace),
        ),
        (spec.monitoring.pod_monitor, monitoring::pod_monitor(&cluster)),
        (spec.monitoring.alerts, monitoring::alerts(&cluster)),
        (spec.monitoring.dashboard, monitoring::dashboard(&cluster)),
    ] {
        let found = namespace.get_dynamic(&object).await?;
        match (
            is_wanted,
            found.map(|found| (ownership::is_own(&found, &cluster), found)),
        ) {
            (true, Some((false, _))) => {
                let name = object.name_any();
                let kind = object.types.unwrap_or_default().kind;
                return Err(NameConflict { kind, name }.into());
            }
            (true, _) => namespace.apply_dynamic(&object).await?,
            (false, Some((true, found))) => namespace.delete_dynamic(&found).await?,
            (false, _) => {}
        }
    }
    Ok(())
}

/// Creates or changes the StatefulSet `set`. Returns it as it is afterwards.
pub async fn statefulset(
    namespace: &Namespace,
    defaults: &Defaults,
    owner: &QuorateCluster,
    set: Option<StatefulSet>,
    founders: u32,
) -> Result<StatefulSet, Error> {
    let live = live(owner, set.as_ref(), founders, defaults);
    let mut desired = statefulset::statefulset(&Cluster::new(owner, &defaults.domain), live)?;
    if let Some(spec) = desired.spec.as_mut().filter(|_| set.is_none()) {
        for template in spec.volume_claim_templates.iter_mut().flatten() {
            claim_template::stamp(template, &owner.spec.storage);
        }
    }
    // OpenShift gives each namespace an SELinux level, and refuses pods with another.
    if namespace.has_api("security.openshift.io/v1").await?
        && let Some(security) = desired
            .spec
            .as_mut()
            .and_then(|spec| spec.template.spec.as_mut()?.security_context.as_mut())
    {
        let overridden = pod_template::apply(Default::default(), owner.spec.pod_template.as_ref())?.spec;
        let overridden = overridden.and_then(|pod| pod.security_context?.se_linux_options);
        security.se_linux_options.clone_from(&owner.spec.pod.se_linux_options);
        security.se_linux_options.merge_from(overridden);
    }
    // Fails if another client has changed the number of replicas meanwhile, which this would undo.
    desired.metadata.resource_version = set.and_then(|set| set.resource_version());
    Ok(namespace.apply(&desired).await?)
}

/// See [`names::PEAK_REPLICAS`].
pub fn peak_replicas(owner: &QuorateCluster, set: Option<&StatefulSet>) -> u32 {
    replicas(owner).max(set.map_or(0, applied_peak_replicas))
}

/// Leaves out a number that the controller has not accepted. A StatefulSet of an earlier release lacks the annotation, and
/// counts with its own replicas.
pub fn applied_peak_replicas(set: &StatefulSet) -> u32 {
    let own = || set.spec.as_ref()?.replicas.map(i32::unsigned_abs);
    number(set, names::PEAK_REPLICAS).or_else(own).unwrap_or_default()
}

fn live(owner: &QuorateCluster, set: Option<&StatefulSet>, founders: u32, defaults: &Defaults) -> LiveFields {
    let spec = set.and_then(|set| set.spec.as_ref());
    let replicas_now = spec.and_then(|spec| spec.replicas).map(i32::unsigned_abs);
    let fallback_image = set.and_then(last_good_image).unwrap_or_else(|| defaults.image.clone());
    LiveFields {
        // From then on, the controller changes the number one step at a time.
        replicas: replicas_now.unwrap_or_else(|| replicas(owner)),
        founders,
        peak_replicas: peak_replicas(owner, set),
        image: image(owner, &defaults.image).unwrap_or_else(|| fallback_image.clone()),
        fallback_image,
        container: spec.and_then(|spec| spec.template.spec.as_ref()?.containers.first().cloned()),
        claims: spec.and_then(|spec| spec.volume_claim_templates.clone()),
        generation: owner.metadata.generation.unwrap_or_default(),
    }
}

pub fn replicas(owner: &QuorateCluster) -> u32 {
    u32::try_from(owner.spec.replicas).unwrap_or_default()
}

/// The image that the specification names.
fn image(owner: &QuorateCluster, default: &str) -> Option<String> {
    let of_version = |version| format!("{}:{version}", repository(default));
    owner
        .spec
        .image
        .clone()
        .or_else(|| owner.spec.version.as_ref().map(of_version))
}

/// The last image with which all members have served. It counts while the specification names none, so a controller
/// with another default restarts no pods, and removing an image that does not work brings the old one back.
fn last_good_image(set: &StatefulSet) -> Option<String> {
    let pod = set.spec.as_ref()?.template.spec.as_ref()?;
    let image = pod
        .containers
        .iter()
        .find(|container| container.name == names::APP)?
        .image
        .clone();
    let has_served = set.status.as_ref().is_some_and(|status| {
        let all = Some(status.replicas).filter(|replicas| *replicas > 0);
        let is_seen = status.observed_generation >= set.metadata.generation;
        is_seen && all.is_some() && status.updated_replicas == all && status.ready_replicas == all
    });
    let before = set.annotations().get(names::FALLBACK_IMAGE).cloned();
    before.filter(|_| !has_served).or(image)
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
    let url = |ordinal| format!("{}://{}:2379", owner.spec.clients.mode.scheme(), cluster.host(ordinal));
    (0..replicas(owner).max(1)).map(url).collect()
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
