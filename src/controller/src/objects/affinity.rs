//! Keeps members apart, as far as Kubernetes has room.
//!
//! Zones have no spread constraint, because the scheduler ignores all such constraints on a Node that lacks the label
//! of one of them. Each term of an anti-affinity counts by itself.

use k8s_openapi::api::core::v1::{Affinity, PodAffinityTerm, TopologySpreadConstraint, WeightedPodAffinityTerm};

use super::{Cluster, names};
use crate::crd::Spread;

const HOST: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";

/// The user's affinity, with the terms for the spread added.
pub fn affinity(cluster: &Cluster<'_>) -> Option<Affinity> {
    let placement = &cluster.spec.placement;
    let keys = match placement.spread {
        Spread::Zone => &[HOST, ZONE][..],
        Spread::Node => &[HOST],
        Spread::None => return placement.affinity.clone(),
    };
    let terms = keys.iter().map(|key| WeightedPodAffinityTerm {
        weight: 100,
        pod_affinity_term: PodAffinityTerm {
            topology_key: (*key).to_owned(),
            label_selector: Some(names::label_selector(&cluster.name)),
            ..PodAffinityTerm::default()
        },
    });
    let mut affinity = placement.affinity.clone().unwrap_or_default();
    let apart = affinity.pod_anti_affinity.get_or_insert_default();
    apart
        .preferred_during_scheduling_ignored_during_execution
        .get_or_insert_default()
        .extend(terms);
    Some(affinity)
}

pub fn constraints(cluster: &Cluster<'_>) -> Option<Vec<TopologySpreadConstraint>> {
    let hosts = TopologySpreadConstraint {
        topology_key: HOST.to_owned(),
        max_skew: 1,
        when_unsatisfiable: "ScheduleAnyway".to_owned(),
        label_selector: Some(names::label_selector(&cluster.name)),
        ..TopologySpreadConstraint::default()
    };
    (cluster.spec.placement.spread != Spread::None).then(|| vec![hosts])
}
