//! The objects of one cluster in Kubernetes.

use std::str::FromStr;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource as _, ResourceExt as _};

use crate::facts::Ordinal;
use crate::kubernetes::{Error, Namespace};
use crate::layout::Layout;
use crate::objects::names;

/// The resources that one round has read. Budget and binding are found by name, so they may belong to another
/// application.
#[derive(Clone, Debug)]
pub struct Resources {
    pub set: StatefulSet,
    pub layout: Layout,
    pub pods: Vec<Pod>,
    pub claims: Vec<PersistentVolumeClaim>,
    pub budget: Option<PodDisruptionBudget>,
    /// Binds pods without data to the cluster.
    pub binding: Option<ConfigMap>,
}

impl Resources {
    /// Reads everything that belongs to `set`, which was just read.
    pub async fn read(namespace: &Namespace, set: StatefulSet) -> Result<Self, Error> {
        let layout = Layout::of(&set);
        let name = set.name_any();
        let labels = selector(&set);
        let binding = names::binding_map(&name);
        let uid = set.uid().unwrap_or_default();
        let is_own_pod = |pod: &Pod| {
            layout.ordinal("", &pod.name_any()).is_some() && pod.owner_references().iter().any(|owner| owner.uid == uid)
        };
        let is_own_claim = |claim: &PersistentVolumeClaim| layout.claim_ordinal(claim).is_some();
        let (pods, claims, budget, binding) = tokio::try_join!(
            namespace.list(&labels, is_own_pod),
            namespace.list(&labels, is_own_claim),
            namespace.get(&name),
            namespace.get(&binding),
        )?;
        Ok(Self {
            pods,
            claims,
            budget,
            binding,
            layout,
            set,
        })
    }

    /// Whether a restore or recovery is moving the pods to other data.
    pub fn is_switching(&self) -> bool {
        self.binding
            .as_ref()
            .is_some_and(|map| map.annotations().contains_key(names::SWITCH))
    }

    /// The owner of the objects that the controller adds: the `QuorateCluster`, or else the StatefulSet.
    pub fn owner_reference(&self) -> Option<OwnerReference> {
        let mut owners = self.set.owner_references().iter();
        let cluster = owners.find(|found| Some(found.uid.as_str()) == owner(&self.set));
        cluster.cloned().or_else(|| self.set.controller_owner_ref(&()))
    }
}

/// The pods with their ordinals.
pub fn pods(resources: &Resources) -> impl Iterator<Item = (Ordinal, &Pod)> {
    let ordinal = |pod: &Pod| resources.layout.ordinal("", &pod.name_any());
    resources.pods.iter().filter_map(move |pod| Some((ordinal(pod)?, pod)))
}

pub fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

/// The uid of the `QuorateCluster` that a StatefulSet belongs to.
pub fn owner(set: &StatefulSet) -> Option<&str> {
    let kind = crate::crd::QuorateCluster::kind(&());
    let mut owners = set.owner_references().iter();
    let owner = owners.find(|owner| owner.kind == kind && owner.api_version.starts_with("quorate.io/"))?;
    Some(&owner.uid)
}

/// The number in an annotation, or `None` if it is missing or holds something else.
pub fn number<T: FromStr>(set: &StatefulSet, annotation: &str) -> Option<T> {
    set.annotations().get(annotation)?.parse().ok()
}

/// The labels of the pods and claims.
pub fn selector(set: &StatefulSet) -> String {
    let labels = set.spec.as_ref().and_then(|spec| spec.selector.match_labels.as_ref());
    let labels = labels
        .into_iter()
        .flatten()
        .map(|(key, value)| format!("{key}={value}"));
    labels.collect::<Vec<_>>().join(",")
}
