//! Compares the objects of a `QuorateCluster` with those of the chart, over a table of settings.

use std::process::Command;

use quorate_kit::tools::{self, require};
use serde_json::{Value, json};

use super::tests::{cluster, live};
use super::*;

/// The values of the chart, and the specification that means the same.
fn settings() -> Vec<(Value, Value)> {
    let password = json!({ "secret": "root", "key": "word" });
    let env = json!([{ "name": "A", "value": "1" }]);
    let labels = json!({ "team": "a" });
    let volumes = json!([{ "name": "keys", "secret": { "secretName": "jwt" } }]);
    let mounts = json!([{ "name": "keys", "mountPath": "/keys" }]);
    let service = json!({ "type": "LoadBalancer", "annotations": { "a": "b" } });
    let hosts = json!(["kv.example", "10.0.0.7"]);
    let issuer = json!({ "name": "mine", "kind": "ClusterIssuer" });
    let secrets = json!({ "server": "a", "peer": "b", "client": "c" });
    let policy = json!({ "enabled": true, "clients": [{ "podSelector": { "matchLabels": labels } }] });
    let mut chart_policy = policy.clone();
    chart_policy["controllerNamespace"] = "system".into();
    let tolerations = json!([{ "key": "a", "operator": "Exists" }]);
    let flags = json!(["--auto-disarm-nospace=false", "--heartbeat-interval=200"]);
    let enabled = json!({ "enabled": true, "labels": labels });
    let clients = |mode: &str| json!({ "clients": { "mode": mode, "rootPassword": password } });
    let same = |both: Value| (both.clone(), both);
    vec![
        same(json!({})),
        same(json!({ "service": service })),
        same(json!({ "storage": { "size": "20Gi", "className": "fast" } })),
        same(json!({ "imagePullSecrets": [{ "name": "login" }] })),
        same(json!({ "clients": { "requireAuth": true } })),
        (clients("mutualTLS"), clients("MutualTLS")),
        (clients("password"), clients("Password")),
        (clients("plaintext"), clients("Plaintext")),
        (
            json!({ "clients": { "mode": "plaintext" } }),
            json!({ "clients": { "mode": "Plaintext" } }),
        ),
        (json!({ "bootstrap": "restore" }), json!({ "bootstrap": "Restore" })),
        (
            json!({ "extraArgs": flags }),
            json!({ "server": { "extraFlags": flags } }),
        ),
        (
            json!({ "leaderPriorities": [1000, 2, 0, 3], "extraEnv": env }),
            json!({ "server": { "leaderPriorities": [1000, 2, 0, 3] }, "pod": { "env": env } }),
        ),
        (
            json!({ "networkPolicy": chart_policy }),
            json!({ "networkPolicy": policy }),
        ),
        (
            json!({
                "podLabels": labels, "podAnnotations": labels,
                "extraEnv": env, "extraVolumes": volumes, "extraVolumeMounts": mounts,
            }),
            json!({ "pod": {
                "labels": labels, "annotations": labels, "env": env, "volumes": volumes, "volumeMounts": mounts,
            } }),
        ),
        (
            json!({ "podSecurityContext": { "seLinuxOptions": { "level": "s0:c1,c2" } } }),
            json!({ "pod": { "seLinuxOptions": { "level": "s0:c1,c2" } } }),
        ),
        (
            json!({ "podSecurityContext": { "platformIds": true } }),
            json!({ "pod": { "platformIds": true } }),
        ),
        (
            json!({ "nodeSelector": labels, "tolerations": tolerations, "priorityClassName": "high" }),
            json!({ "placement": { "nodeSelector": labels, "tolerations": tolerations, "priorityClassName": "high" } }),
        ),
        (
            json!({ "podMonitor": enabled, "alerts": enabled, "tls": { "lifetime": "8d" } }),
            json!({
                "monitoring": { "podMonitor": true, "alerts": true, "labels": labels }, "tls": { "lifetime": "8d" },
            }),
        ),
        (
            json!({ "dashboard": { "enabled": true }, "alerts": { "enabled": true, "runbookUrl": "https://a/b?c" } }),
            json!({ "monitoring": { "dashboard": true, "alerts": true, "runbookUrl": "https://a/b?c" } }),
        ),
        (
            json!({ "tls": { "source": "secrets", "secrets": secrets } }),
            json!({ "tls": { "mode": "Secrets", "secrets": secrets } }),
        ),
        (
            json!({ "tls": { "source": "certManager", "extraHosts": hosts } }),
            json!({ "tls": { "mode": "CertManager", "extraHosts": hosts } }),
        ),
        (
            json!({ "tls": { "source": "certManager", "issuerRef": issuer, "lifetime": "90d" } }),
            json!({ "tls": { "mode": "CertManager", "issuerRef": issuer, "lifetime": "90d" } }),
        ),
    ]
}

/// `None` without Helm.
fn of_chart(values: &Value) -> Option<Vec<Value>> {
    let mut helm = Command::new(require(tools::HELM)?);
    helm.args([
        "template",
        "kv",
        "--namespace=prod",
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../charts/quorate"),
    ]);
    for (key, value) in values.as_object().unwrap() {
        helm.arg(format!("--set-json={key}={value}"));
    }
    let output = helm.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Some(serde_saphyr::from_multiple(&String::from_utf8(output.stdout).unwrap()).unwrap())
}

fn of_controller(spec: Value) -> Vec<Value> {
    let owner = cluster(spec);
    let cluster = Cluster::new(&owner, "cluster.local");
    let spec = &owner.spec;
    let mut objects = vec![
        json!(statefulset::statefulset(&cluster, live(3))),
        json!(services::headless(&cluster)),
        json!(services::for_clients(&cluster)),
        json!(config_maps::founders(&cluster, 3)),
        json!(disruption_budget::budget("kv", cluster.meta("kv".to_owned()), 2)),
    ];
    objects.extend(
        spec.network_policy
            .enabled
            .then(|| json!(network_policy::policy(&cluster, "system"))),
    );
    objects.extend(
        spec.monitoring
            .pod_monitor
            .then(|| json!(monitoring::pod_monitor(&cluster))),
    );
    objects.extend(spec.monitoring.alerts.then(|| json!(monitoring::alerts(&cluster))));
    objects.extend(
        spec.monitoring
            .dashboard
            .then(|| json!(monitoring::dashboard(&cluster))),
    );
    if spec.tls.mode == crate::crd::TlsMode::CertManager {
        // The chart has one CA for clients and peers.
        let text = json!(cert_manager::issuers(&cluster))
            .to_string()
            .replace("kv-peer-ca", "kv-ca");
        objects.extend(serde_json::from_str::<Vec<Value>>(&text).unwrap());
    }
    objects
}

/// Leaves out who manages the object, and what only that manager needs.
fn comparable(mut object: Value) -> Value {
    let meta = object["metadata"].as_object_mut().unwrap();
    meta.remove("ownerReferences");
    meta["labels"].as_object_mut().unwrap().remove(names::MANAGED_BY_LABEL);
    if object["kind"] == "StatefulSet" {
        let shared = [names::FOUNDERS, names::CLIENT_SECRET, names::BOOTSTRAP];
        object["metadata"]["annotations"]
            .as_object_mut()
            .unwrap()
            .retain(|key, _| shared.contains(&key.as_str()));
        object["spec"].as_object_mut().unwrap().remove("updateStrategy");
    }
    if let Some(text) = object.pointer_mut("/data/quorate-prod.kv.json") {
        // Helm writes the number 1.0 as 1.
        *text = serde_json::from_str(&text.as_str().unwrap().replace(".0,", ",").replace(".0}", "}")).unwrap();
    }
    if let Some(names) = object.pointer_mut("/spec/dnsNames").and_then(Value::as_array_mut) {
        names.sort_by_key(Value::to_string);
    }
    object
}

#[test]
fn both_forms_create_the_same_objects() {
    for (values, spec) in settings() {
        let Some(chart) = of_chart(&values) else { return };
        for own in of_controller(spec) {
            let name = |object: &Value| format!("{} {}", object["kind"], object["metadata"]["name"]);
            let theirs = chart.iter().find(|object| name(object) == name(&own));
            let theirs = theirs.unwrap_or_else(|| panic!("with {values}, the chart has no {}", name(&own)));
            assert_eq!(comparable(own), comparable(theirs.clone()), "{values}");
        }
    }
}
