//! The liveness and readiness probes of a member's container.

use k8s_openapi::api::core::v1::{HTTPGetAction, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

/// A member that waits for the others, or for its quorum, is alive: a restart would not help.
pub fn liveness() -> Probe {
    Probe {
        period_seconds: Some(10),
        failure_threshold: Some(6),
        ..probe("/livez")
    }
}

/// Includes a linearizable read, so that a member that is cut off from its quorum gets no clients.
pub fn readiness() -> Probe {
    Probe {
        period_seconds: Some(2),
        ..probe("/readyz")
    }
}

fn probe(path: &str) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String("metrics".to_owned()),
            scheme: Some("HTTPS".to_owned()),
            ..HTTPGetAction::default()
        }),
        timeout_seconds: Some(5),
        ..Probe::default()
    }
}
