//! The PodMonitor and the alerts of a cluster.

use kube::api::DynamicObject;
use serde_json::{Value, json};

use super::{Cluster, names, statefulset};

/// The chart has the same file.
const RULES: &str = include_str!("../../../../charts/quorate/files/alerts.yaml");
const WEEK_SECS: i64 = 7 * 86_400;

pub fn pod_monitor(cluster: &Cluster<'_>) -> DynamicObject {
    let tls = json!({
        "ca": { "secret": { "name": statefulset::secret(cluster, "client"), "key": "ca.crt" } },
        "serverName": format!("{}.{}.svc", cluster.name, cluster.namespace),
    });
    let spec = json!({
        "selector": names::label_selector(&cluster.name),
        "podMetricsEndpoints": [{ "port": "metrics", "scheme": "https", "tlsConfig": tls }],
    });
    object(cluster, "PodMonitor", spec)
}

pub fn alerts(cluster: &Cluster<'_>) -> DynamicObject {
    // A certificate is renewed when a third of its lifetime is left.
    let warning_secs = WEEK_SECS.min(cluster.lifetime().0.as_secs() / 4);
    let rules = RULES
        .replace("@MEMBERS@", r#"namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+""#)
        .replace("@NAME@", &cluster.name)
        .replace("@NAMESPACE@", &cluster.namespace)
        .replace("@EXPIRY_SECONDS@", &warning_secs.to_string());
    object(
        cluster,
        "PrometheusRule",
        serde_saphyr::from_str(&rules).unwrap_or_default(),
    )
}

fn object(cluster: &Cluster<'_>, kind: &str, spec: Value) -> DynamicObject {
    let mut object = cluster.dynamic("monitoring.coreos.com/v1", kind, cluster.name.clone(), spec);
    let mut labels = cluster.spec.monitoring.labels.clone();
    labels.extend(names::labels(&cluster.name));
    object.metadata.labels = Some(labels);
    object
}
