//! The PodMonitor, the alerts and the dashboard of a cluster.

use kube::api::DynamicObject;
use quorate_runtime::tls::files::digest;
use serde_json::{Value, json};

use super::{Cluster, names, statefulset};

/// The chart has the same files.
const RULES: &str = include_str!("../../../../charts/quorate/files/alerts.yaml");
const DASHBOARD: &str = include_str!("../../../../charts/quorate/files/dashboard.json");
const RUNBOOK: &str = "docs/runbook.md";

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
    let rules = RULES
        .replace("@MEMBERS@", r#"namespace="@NAMESPACE@",pod=~"@NAME@-[0-9]+""#)
        .replace("@NAME@", &cluster.name)
        .replace("@NAMESPACE@", &cluster.namespace)
        .replace(
            RUNBOOK,
            cluster.spec.monitoring.runbook_url.as_deref().unwrap_or(RUNBOOK),
        );
    object(
        cluster,
        "PrometheusRule",
        serde_saphyr::from_str(&rules).unwrap_or_default(),
    )
}

/// The ConfigMap for Grafana. It is empty unless the specification asks for it, because only its name matters then.
pub fn dashboard(cluster: &Cluster<'_>) -> DynamicObject {
    let Cluster { name, namespace, .. } = cluster;
    let mut map = object(cluster, "ConfigMap", Value::Null);
    map.types.get_or_insert_default().api_version = "v1".to_owned();
    map.metadata.name = Some(format!("{name}-dashboard"));
    let labels = map.metadata.labels.get_or_insert_default();
    labels
        .entry("grafana_dashboard".to_owned())
        .or_insert_with(|| "1".to_owned());
    if cluster.spec.monitoring.dashboard {
        // Grafana needs another file name for each copy.
        let file = format!("quorate-{namespace}.{name}.json");
        map.data = json!({ "data": { file: own_dashboard(namespace, name).to_string() } });
    }
    map
}

/// A copy that opens on this cluster. The job is the one that the Prometheus operator gives to the PodMonitor.
fn own_dashboard(namespace: &str, name: &str) -> Value {
    let id = format!("{namespace}/{name}");
    let mut dashboard: Value = serde_json::from_str(DASHBOARD).unwrap_or_default();
    dashboard["uid"] = format!("quorate-{}", &digest(id.as_bytes())[..12]).into();
    dashboard["title"] = format!("Quorate {id}").into();
    for variable in dashboard["templating"]["list"].as_array_mut().into_iter().flatten() {
        let value = match variable["name"].as_str() {
            Some("job") => &id,
            Some("namespace") => namespace,
            Some("cluster") => name,
            _ => continue,
        };
        variable["current"] = json!({ "text": value, "value": value });
        // Grafana would replace a value that Prometheus does not know, and show another cluster under this title.
        if variable["name"] != "job" {
            variable["type"] = "constant".into();
            variable["query"] = value.into();
        }
    }
    dashboard
}

fn object(cluster: &Cluster<'_>, kind: &str, spec: Value) -> DynamicObject {
    let mut object = cluster.dynamic("monitoring.coreos.com/v1", kind, cluster.name.clone(), spec);
    let mut labels = names::with_labels(&cluster.spec.common_labels, cluster.spec.monitoring.labels.clone());
    labels.extend(names::labels(&cluster.name));
    object.metadata.labels = Some(labels);
    object
}
