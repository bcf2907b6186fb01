//! The Kubernetes objects of a `QuorateCluster`. They have the shape that the chart `quorate` gives its own, so
//! everything else in this package treats both alike. A test compares them.
//!
//! * [`names`] — the names of objects, labels and annotations;
//! * [`statefulset`] — the StatefulSet; [`flags`] — the command line in it; [`affinity`] — where its pods go;
//! * [`pod_template`] — the user's override of its pods;
//! * [`leader_priorities`] — the variable that tells which members should lead;
//! * [`config_maps`] — the ConfigMaps from which members without data learn their peers;
//! * [`services`], [`disruption_budget`] — the services and the disruption budget;
//! * [`monitoring`], [`network_policy`] — optional objects;
//! * [`binding`] — what restores and recoveries record in the ConfigMap `NAME-cluster`;
//! * [`jobs`], [`job_resources`], [`restore_job`] — the pods of backups and restores of either form;
//! * [`cert_manager`] — Issuers and Certificates; [`probes`] — liveness and readiness.
//!
//! All are plain functions. `apply` sends what they return.

mod affinity;
pub mod binding;
pub mod cert_manager;
pub mod config_maps;
pub mod disruption_budget;
pub mod flags;
pub mod job_resources;
pub mod jobs;
pub mod leader_priorities;
pub mod monitoring;
pub mod names;
pub mod network_policy;
pub mod pod_template;
mod probes;
pub mod restore_job;
pub mod services;
pub mod statefulset;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::{DynamicObject, TypeMeta};
use kube::{Resource as _, ResourceExt as _};
use quorate_pki::lifetime::Lifetime;

pub use self::flags::OWN_FLAGS;
use crate::certificates::ClusterName;
use crate::crd::QuorateCluster;

/// The settings that the objects of one cluster share.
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

    pub fn labels(&self) -> BTreeMap<String, String> {
        names::with_labels(&self.spec.common_labels, names::labels(&self.name))
    }

    fn meta(&self, name: String) -> ObjectMeta {
        ObjectMeta {
            name: Some(name),
            namespace: Some(self.namespace.clone()),
            labels: Some(self.labels()),
            owner_references: self.owner.clone().map(|owner| vec![owner]),
            ..ObjectMeta::default()
        }
    }

    /// An object of a kind that this package has no type for.
    fn dynamic(&self, api_version: &str, kind: &str, name: String, spec: serde_json::Value) -> DynamicObject {
        DynamicObject {
            types: Some(TypeMeta {
                api_version: api_version.to_owned(),
                kind: kind.to_owned(),
            }),
            metadata: self.meta(name),
            data: serde_json::json!({ "spec": spec }),
        }
    }

    pub fn cluster_name(&self) -> ClusterName<'_> {
        ClusterName {
            cluster: &self.name,
            namespace: &self.namespace,
            domain: self.domain,
        }
    }

    /// Those of `tls.extraHosts` that are valid. The check of the Secrets reports the others.
    pub fn extra_hosts(&self) -> Vec<quorate_pki::names::Host> {
        let hosts = self.spec.tls.extra_hosts.iter();
        hosts.filter_map(|host| host.parse().ok()).collect()
    }

    pub fn lifetime(&self) -> Lifetime {
        self.spec.tls.lifetime.parse().unwrap_or(Lifetime::YEAR)
    }

    /// The name says whether the port has TLS, because the SRV records follow from it.
    fn client_port_name(&self) -> &'static str {
        match self.spec.clients.mode {
            crate::crd::ClientMode::Plaintext => "etcd-client",
            _ => "etcd-client-ssl",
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
mod chart_tests;
#[cfg(test)]
mod tests;
