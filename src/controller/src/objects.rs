//! The Kubernetes objects of a `QuorateCluster`. They have the shape that the chart `quorate` gives its own, so everything
//! else in this package treats both alike. A test compares them.
//!
//! * [`names`] — what objects, labels and annotations are called;
//! * [`members`] — the StatefulSet; [`flags`] — the command line in it; [`spread`] — where its pods go;
//! * [`variables`] — the ConfigMaps from which members without data learn whom to ask;
//! * [`services`], [`budget`] — the services and the disruption budget;
//! * [`issuers`] — what cert-manager needs.
//!
//! All are plain functions. `apply` sends what they return.

pub mod budget;
pub mod flags;
pub mod issuers;
pub mod members;
pub mod names;
pub mod services;
mod spread;
pub mod variables;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::{Resource as _, ResourceExt as _};

pub use self::flags::OWN_FLAGS;
use crate::crd::QuorateCluster;

/// What the objects of one cluster have in common.
#[derive(Clone, Debug)]
pub struct Cluster<'a> {
    pub spec: &'a crate::crd::Spec,
    pub name: String,
    pub namespace: String,
    /// The DNS domain of the Kubernetes cluster.
    pub domain: &'a str,
    /// Deletes the objects with the cluster.
    pub owner: Option<OwnerReference>,
}

impl<'a> Cluster<'a> {
    pub fn new(cluster: &'a QuorateCluster, domain: &'a str) -> Self {
        Self {
            spec: &cluster.spec,
            name: cluster.name_any(),
            namespace: cluster.namespace().unwrap_or_default(),
            domain,
            owner: cluster.controller_owner_ref(&()),
        }
    }

    fn meta(&self, name: String) -> ObjectMeta {
        ObjectMeta {
            name: Some(name),
            namespace: Some(self.namespace.clone()),
            labels: Some(names::labels(&self.name)),
            owner_references: self.owner.clone().map(|owner| vec![owner]),
            ..ObjectMeta::default()
        }
    }

    /// The name of a pod in DNS.
    pub fn host(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}.{}", self.name, self.host_domain())
    }

    /// The domain of the members' host names.
    fn host_domain(&self) -> String {
        format!("{}.{}.svc.{}", self.name, self.namespace, self.domain)
    }
}

#[cfg(test)]
mod tests;
