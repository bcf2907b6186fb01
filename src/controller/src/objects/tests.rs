use std::process::Command;

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::api::DynamicObject;
use quorate_kit::tools::{self, require};
use serde_json::{Value, json};

use super::statefulset::{LiveFields, statefulset};
use super::*;

fn cluster(spec: Value) -> QuorateCluster {
    let object = json!({
        "apiVersion": "quorate.io/v1alpha1",
        "kind": "QuorateCluster",
        "metadata": { "name": "kv", "namespace": "prod", "uid": "u-1" },
        "spec": spec,
    });
    serde_json::from_value(object).unwrap()
}

fn live(replicas: u32) -> LiveFields {
    LiveFields {
        replicas,
        founders: 3,
        peak_replicas: replicas,
        image: concat!("quorate:", env!("CARGO_PKG_VERSION")).to_owned(),
        claims: None,
        generation: 1,
    }
}

fn made(spec: Value) -> StatefulSet {
    let owner = cluster(spec);
    statefulset(&Cluster::new(&owner, "cluster.local"), live(3))
}

fn arguments(set: &StatefulSet) -> Vec<String> {
    let pod = set.spec.as_ref().unwrap().template.spec.as_ref().unwrap();
    pod.containers[0].args.clone().unwrap()
}

#[test]
fn settings_become_flags() {
    let set = made(json!({ "server": {
        "quota": "8Gi",
        "compaction": { "mode": "Periodic", "retention": "1h" },
        "extraFlags": ["--heartbeat-interval=200", "--log-outputs=$(POD_NAME)"],
    } }));
    let arguments = arguments(&set);
    for flag in [
        "--quota-backend-bytes=8589934592",
        "--auto-compaction-mode=periodic",
        "--auto-compaction-retention=1h",
        "--heartbeat-interval=200",
        "--log-outputs=$$(POD_NAME)",
        "--initial-cluster-state=auto",
    ] {
        assert!(arguments.contains(&flag.to_owned()), "{flag} is not in {arguments:?}");
    }
    let own = arguments
        .iter()
        .take(20)
        .filter_map(|flag| flag.strip_prefix("--")?.split('=').next());
    for flag in own {
        assert!(OWN_FLAGS.contains(&flag), "users could set {flag} twice");
    }
}

#[test]
fn placement_reaches_the_pods() {
    let set = made(json!({ "placement": {
        "spread": "Node",
        "nodeSelector": { "disk": "fast" },
        "tolerations": [{ "key": "a", "operator": "Exists" }],
        "priorityClassName": "high",
    } }));
    let pod = set.spec.unwrap().template.spec.unwrap();
    assert_eq!(pod.topology_spread_constraints.unwrap().len(), 1);
    assert_eq!(pod.node_selector.unwrap()["disk"], "fast");
    assert_eq!(pod.tolerations.unwrap().len(), 1);
    assert_eq!(pod.priority_class_name.as_deref(), Some("high"));
}

#[test]
fn objects_are_deleted_with_their_cluster() {
    let owner = cluster(json!({}));
    let cluster = Cluster::new(&owner, "cluster.local");
    let set = statefulset(&cluster, live(3));
    for meta in [
        &set.metadata,
        &services::headless(&cluster).metadata,
        &services::for_clients(&cluster).metadata,
    ] {
        let owners = meta.owner_references.as_ref().unwrap();
        assert_eq!(
            (owners.len(), owners[0].uid.as_str(), owners[0].controller),
            (1, "u-1", Some(true))
        );
    }
    let (one, other) = (cert_manager::issuers(&cluster), 8);
    assert_eq!(
        one.len(),
        other,
        "an issuer of itself, two CAs with an issuer each, three certificates"
    );
}

/// All objects that the chart creates with its defaults. `None` without Helm; `tests/run` installs it.
fn chart() -> Option<Vec<Value>> {
    let helm = require(tools::HELM)?;
    let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/../../charts/quorate");
    let output = Command::new(helm)
        .args(["template", "kv", "--namespace=prod", chart])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    let documents = text.split("\n---").filter(|document| document.contains("kind:"));
    Some(
        documents
            .map(|document| serde_saphyr::from_str(document.trim_start_matches("---")).unwrap())
            .collect(),
    )
}

fn find(objects: &[Value], kind: &str, name: &str) -> Value {
    let is_it = |object: &&Value| object["kind"] == kind && object["metadata"]["name"] == name;
    let found = objects.iter().find(is_it);
    found
        .unwrap_or_else(|| panic!("the chart has no {kind} {name}"))
        .clone()
}

/// Leaves out what must differ: who manages the object, and what only the controller needs.
fn comparable(mut object: Value) -> Value {
    let meta = object["metadata"].as_object_mut().unwrap();
    meta.remove("ownerReferences");
    meta.remove("namespace");
    meta["labels"].as_object_mut().unwrap().remove(names::MANAGED_BY_LABEL);
    if let Some(annotations) = meta.get_mut("annotations").and_then(Value::as_object_mut) {
        annotations.remove(names::GENERATION);
        annotations.remove(names::PEAK_REPLICAS);
    }
    object
}

#[test]
fn objects_have_the_shape_of_the_chart() {
    let Some(chart) = chart() else { return };
    let owner = cluster(json!({}));
    let cluster = Cluster::new(&owner, "cluster.local");
    let meta = cluster.meta("kv".to_owned());
    let mut set = json!(statefulset(&cluster, live(3)));
    // In the chart, the controller sets this when it takes the StatefulSet over.
    set["spec"].as_object_mut().unwrap().remove("updateStrategy");
    for (kind, name, own) in [
        ("StatefulSet", "kv", set),
        ("Service", "kv", json!(services::headless(&cluster))),
        ("Service", "kv-client", json!(services::for_clients(&cluster))),
        ("ConfigMap", "kv-founders", json!(config_maps::founders(&cluster, 3))),
        (
            "PodDisruptionBudget",
            "kv",
            json!(disruption_budget::budget("kv", meta, 2)),
        ),
    ] {
        let theirs = comparable(find(&chart, kind, name));
        assert_eq!(comparable(own), theirs, "{kind} {name}");
    }
}

#[test]
fn objects_of_cert_manager_name_their_issuers() {
    let owner = cluster(json!({ "tls": { "mode": "CertManager", "lifetime": "90d" } }));
    let objects = cert_manager::issuers(&Cluster::new(&owner, "cluster.local"));
    let find = |name: &str| -> &DynamicObject {
        let is_it = |object: &&DynamicObject| {
            object.metadata.name.as_deref() == Some(name) && object.types.as_ref().unwrap().kind == "Certificate"
        };
        objects.iter().find(is_it).unwrap()
    };
    let peer = &find("kv-peer").data["spec"];
    assert_eq!(peer["issuerRef"]["name"], "kv-peer-ca");
    assert_eq!(peer["commonName"], quorate_pki::names::PEER);
    assert_eq!(peer["duration"], "2160h");
    let client = &find("kv-client").data["spec"];
    assert_eq!(
        (&client["commonName"], &client["dnsNames"]),
        (&json!("root"), &Value::Null)
    );
}
