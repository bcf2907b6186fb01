//! The disruption budget, which keeps a majority of the members when nodes are drained.

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::names;

pub fn budget(cluster: &str, metadata: ObjectMeta, min_available: u32) -> PodDisruptionBudget {
    PodDisruptionBudget {
        metadata,
        spec: Some(PodDisruptionBudgetSpec {
            // A number, because a percentage would follow a shrinking cluster.
            min_available: i32::try_from(min_available).ok().map(IntOrString::Int),
            // A member that is not ready serves no clients, so it must not hold up the drain of its node.
            unhealthy_pod_eviction_policy: Some("AlwaysAllow".to_owned()),
            selector: Some(names::label_selector(cluster)),
            ..PodDisruptionBudgetSpec::default()
        }),
        status: None,
    }
}
