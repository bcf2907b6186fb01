//! The ConfigMaps from which members without data learn their peers. Their entries are environment variables, so a
//! change restarts no pod.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_types::ClusterId;

use super::{Cluster, names};
use crate::crd::Bootstrap;
use crate::facts::Ordinal;
use crate::facts::tasks::NO_CLUSTER;
use crate::layout::Layout;

pub const INITIAL_CLUSTER: &str = "ETCD_INITIAL_CLUSTER";
pub const EXPECTED_CLUSTER: &str = "ETCD_EXPECT_CLUSTER_ID";

/// A member without data queries the pods below this ordinal. Those that don't exist do no harm, and the list never
/// changes.
const SEED_PEERS: u32 = 9;

/// The first members.
pub fn founders(cluster: &Cluster<'_>, founders: u32) -> ConfigMap {
    let name = &cluster.name;
    let domain = cluster.host_domain();
    let url = |ordinal| format!("{name}-{ordinal}=https://{name}-{ordinal}.{domain}:2380");
    let list = (0..founders).map(url).collect::<Vec<_>>().join(",");
    let mut data = BTreeMap::from([(INITIAL_CLUSTER.to_owned(), list)]);
    if cluster.spec.bootstrap == Bootstrap::Restore {
        data.insert(EXPECTED_CLUSTER.to_owned(), NO_CLUSTER.to_string());
    }
    ConfigMap {
        metadata: cluster.meta(names::founders_map(name)),
        data: Some(data),
        ..ConfigMap::default()
    }
}

/// Binds pods without data to this cluster, so that they found no second one.
pub fn binding(layout: &Layout, cluster: ClusterId, metadata: ObjectMeta) -> ConfigMap {
    let url = |ordinal| format!("{}={}", layout.pod_name(ordinal), layout.peer_url(ordinal));
    let seeds: Vec<_> = (0..SEED_PEERS).map(|ordinal| url(Ordinal(ordinal))).collect();
    let entries = [
        (EXPECTED_CLUSTER.to_owned(), cluster.to_string()),
        (INITIAL_CLUSTER.to_owned(), seeds.join(",")),
    ];
    ConfigMap {
        metadata,
        data: Some(BTreeMap::from(entries)),
        ..ConfigMap::default()
    }
}

/// The cluster that a binding names.
pub fn bound_to(binding: &ConfigMap) -> Option<ClusterId> {
    let id = binding.data.as_ref()?.get(EXPECTED_CLUSTER)?;
    u64::from_str_radix(id, 16).ok().map(ClusterId)
}
