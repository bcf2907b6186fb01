//! The NetworkPolicy of a cluster's members.

use kube::api::DynamicObject;
use serde_json::json;

use super::{Cluster, names};

pub fn policy(cluster: &Cluster<'_>, controller_namespace: &str) -> DynamicObject {
    let members = names::label_selector(&cluster.name);
    let controller = json!({
        "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": controller_namespace } },
        "podSelector": { "matchLabels": { names::NAME_LABEL: "quorate-operator" } },
    });
    let apps = [names::JOB_APP, "quorate-import"];
    let jobs = json!({ "podSelector": {
        "matchLabels": { names::INSTANCE_LABEL: cluster.name },
        "matchExpressions": [{ "key": names::NAME_LABEL, "operator": "In", "values": apps }],
    } });
    let mut clients = vec![controller, jobs];
    match &cluster.spec.network_policy.clients {
        Some(peers) => clients.extend(peers.iter().map(|peer| json!(peer))),
        None => clients.push(json!({ "podSelector": {} })),
    }
    let spec = json!({
        "podSelector": members,
        "policyTypes": ["Ingress"],
        "ingress": [
            { "from": [{ "podSelector": members }], "ports": [{ "port": 2379 }, { "port": 2380 }] },
            { "from": clients, "ports": [{ "port": 2379 }] },
            // For Prometheus, the kubelet and the controller. It serves no keys.
            { "ports": [{ "port": 2381 }] },
        ],
    });
    cluster.dynamic("networking.k8s.io/v1", "NetworkPolicy", cluster.name.clone(), spec)
}
