//! Compares the objects of a `QuorateCluster` with those of the chart, over a table of settings.

use std::process::{Command, Output};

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
        same(json!({ "podTemplate": platform_template(), "imagePullSecrets": [{ "name": "login" }] })),
        same(json!({ "storage": { "labels": labels, "annotations": labels } })),
        (
            json!({ "commonLabels": { "team": "b", "c": "d" }, "podMonitor": enabled, "tls": { "source": "certManager" } }),
            json!({
                "commonLabels": { "team": "b", "c": "d" }, "tls": { "mode": "CertManager" },
                "monitoring": { "podMonitor": true, "labels": labels },
            }),
        ),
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

fn platform_template() -> Value {
    let member = json!({
        "name": "quorate",
        "env": [{ "name": "TZ", "value": "UTC" }],
        "volumeMounts": [{ "name": "logs", "mountPath": "/logs" }],
        "resources": { "limits": { "cpu": "2" } },
        "securityContext": { "readOnlyRootFilesystem": false },
    });
    json!({
        "metadata": { "labels": { "tier": "data" }, "annotations": { "a": "b" } },
        "spec": {
            "serviceAccountName": "kv",
            "automountServiceAccountToken": true,
            "securityContext": { "runAsUser": 1000670000 },
            "imagePullSecrets": [{ "name": "sidecars" }],
            "containers": [{ "name": "shipper", "image": "shipper" }, member],
            "initContainers": [{ "name": "proxy", "image": "proxy", "restartPolicy": "Always" }],
            "volumes": [{ "name": "logs", "emptyDir": {} }],
            "topologySpreadConstraints": [
                { "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule" },
                { "topologyKey": "rack", "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway" },
            ],
        },
    })
}

/// `None` without Helm.
fn of_chart(values: &Value) -> Option<Vec<Value>> {
    let output = render(values)?;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Some(serde_saphyr::from_multiple(&String::from_utf8(output.stdout).unwrap()).unwrap())
}

fn render(values: &Value) -> Option<Output> {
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
    Some(helm.output().unwrap())
}

fn of_controller(spec: Value) -> Vec<Value> {
    let owner = cluster(spec);
    let cluster = Cluster::new(&owner, "cluster.local");
    let spec = &owner.spec;
    let mut objects = vec![
        json!(statefulset::statefulset(&cluster, live(3)).unwrap()),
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
        let shared = [
            names::FOUNDERS,
            names::CLIENT_SECRET,
            names::BOOTSTRAP,
            names::COMMON_LABELS,
        ];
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

#[test]
fn an_override_adds_to_the_members_pod_and_jobs_pass_the_same_policies() {
    let values = json!({ "podTemplate": platform_template(), "commonLabels": { "team": "a" } });
    let set = of_controller(values.clone()).remove(0);
    let pod = &set["spec"]["template"]["spec"];
    let member = &pod["containers"][0];
    assert_eq!(member["resources"]["limits"], json!({ "cpu": "2", "memory": "1Gi" }));
    assert_eq!(member["volumeMounts"].as_array().unwrap().len(), 5);
    assert_eq!(pod["containers"][1]["name"], "shipper");
    assert!(pod["topologySpreadConstraints"][0]["labelSelector"].is_object());
    assert_eq!(pod["topologySpreadConstraints"][0]["maxSkew"], 1);
    assert_eq!(pod["serviceAccount"], "kv");

    let mut backup = jobs::JobPod::new(&serde_json::from_value(set).unwrap(), "a", "u", &Default::default());
    backup.open_store(&serde_json::from_value(json!({ "claim": "backups" })).unwrap());
    let backup = backup.template();
    assert_eq!(backup["spec"]["serviceAccountName"], "kv");

    let Some(chart) = of_chart(&values) else { return };
    let mut pods = vec![&backup];
    for object in chart.iter().filter(|object| object.is_object()) {
        assert_eq!(object["metadata"]["labels"]["team"], "a", "{}", object["kind"]);
        let job = object.pointer("/spec/jobTemplate").unwrap_or(object);
        pods.extend(
            job.pointer("/spec/template")
                .filter(|_| object["kind"] != "StatefulSet"),
        );
    }
    assert_eq!(pods.len(), 4);
    for pod in pods {
        let labels = &pod["metadata"]["labels"];
        assert!(labels["team"] == "a" && labels["tier"] == "data", "{labels}");
        assert_eq!(pod["spec"]["securityContext"]["runAsUser"], 1_000_670_000);
        assert_eq!(
            pod["spec"]["containers"].as_array().unwrap().len(),
            1,
            "a sidecar would never end"
        );
    }
}

#[test]
fn both_forms_refuse_an_override_of_what_a_member_needs() {
    let member = |field: &str, value: Value| json!({ "spec": { "containers": [{ "name": "quorate", field: value }] } });
    for (template, what) in [
        (
            json!({ "metadata": { "labels": { names::INSTANCE_LABEL: "a" } } }),
            "the label",
        ),
        (json!({ "metadata": { "name": "a" } }), "metadata.name"),
        (
            json!({ "spec": { "terminationGracePeriodSeconds": 1 } }),
            "spec.termination",
        ),
        (
            json!({ "spec": { "volumes": [{ "name": "data", "emptyDir": {} }] } }),
            "the volume data",
        ),
        (member("args", json!(["--version"])), "the member's args"),
        (member("envFrom", json!([])), "the member's envFrom"),
        (
            member(
                "volumeMounts",
                json!([{ "name": "a", "mountPath": "/var/lib/quorate/member" }]),
            ),
            "the mount",
        ),
        (
            member("env", json!([{ "name": "ETCD_FORCE_NEW_CLUSTER", "value": "true" }])),
            "ETCD_FORCE",
        ),
    ] {
        let expected = format!("podTemplate can't set {what}");
        let refusal = pod_template::apply(Default::default(), Some(&template))
            .unwrap_err()
            .to_string();
        assert!(refusal.contains(&expected), "{refusal}");
        let Some(output) = render(&json!({ "podTemplate": template })) else {
            continue;
        };
        let refusal = String::from_utf8_lossy(&output.stderr);
        assert!(refusal.contains(&expected), "{refusal}");
    }
    let mistyped = pod_template::apply(Default::default(), Some(&member("resource", json!({})))).unwrap_err();
    assert!(
        mistyped
            .to_string()
            .starts_with("podTemplate.spec.containers[0].resource is"),
        "{mistyped}"
    );
}
