use k8s_openapi::api::apps::v1::StatefulSet;
use kube::api::DynamicObject;
use serde_json::{Value, json};

use super::statefulset::{LiveFields, statefulset};
use super::*;

pub(super) fn cluster(spec: Value) -> QuorateCluster {
    let object = json!({
        "apiVersion": "quorate.io/v1alpha1",
        "kind": "QuorateCluster",
        "metadata": { "name": "kv", "namespace": "prod", "uid": "u-1" },
        "spec": spec,
    });
    serde_json::from_value(object).unwrap()
}

pub(super) fn live(replicas: u32) -> LiveFields {
    LiveFields {
        replicas,
        founders: 3,
        peak_replicas: replicas,
        image: concat!("quorate:", env!("CARGO_PKG_VERSION")).to_owned(),
        fallback_image: String::new(),
        claims: None,
        container: None,
        generation: 1,
    }
}

fn made(spec: Value) -> StatefulSet {
    let owner = cluster(spec);
    statefulset(&Cluster::new(&owner, "cluster.local"), live(3)).unwrap()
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
fn each_pod_has_the_priority_of_its_ordinal() {
    let set = made(json!({ "server": { "leaderPriorities": [2, 0, 1000] } }));
    let template = set.spec.unwrap().template;
    for (name, priority) in [("kv-0", 2), ("kv-1", 0), ("kv-2", 1000), ("kv-10", 1)] {
        let pod = json!({ "metadata": { "name": name }, "spec": template.spec });
        let pod = serde_json::from_value(pod).unwrap();
        assert_eq!(leader_priorities::of_pod(&pod).0, priority, "{name}");
    }
    let without = json!(made(json!({ "server": { "leaderPriorities": [] } })));
    assert!(!without.to_string().contains("PRIORITY"));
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
    let set = statefulset(&cluster, live(3)).unwrap();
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
    let one = cert_manager::issuers(&cluster);
    let other = 8;
    assert_eq!(
        one.len(),
        other,
        "an issuer of itself, two CAs with an issuer each, three certificates"
    );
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

#[test]
fn partial_resources_keep_the_defaults_that_fit() {
    let resources =
        |own| json!(made(json!({ "resources": own })))["spec"]["template"]["spec"]["containers"][0]["resources"].take();
    assert_eq!(
        resources(json!({ "limits": { "memory": "2Gi" } })),
        json!({ "requests": { "cpu": "100m", "memory": "256Mi" }, "limits": { "memory": "2Gi" } })
    );
    let guaranteed = json!({ "limits": { "cpu": "2", "memory": "8Gi" } });
    assert_eq!(resources(guaranteed.clone()), guaranteed);
    assert_eq!(
        resources(json!({ "limits": { "memory": "64Mi" } }))["requests"],
        json!({ "cpu": "100m" })
    );
    assert_eq!(
        resources(json!({ "requests": { "memory": "4Gi" } }))["limits"],
        json!({})
    );
}

#[test]
fn the_default_quota_leaves_a_small_volume_room_for_a_second_store() {
    let quota = |spec| {
        arguments(&made(spec))
            .into_iter()
            .find(|flag| flag.starts_with("--quota"))
    };
    assert_eq!(quota(json!({})), None);
    assert_eq!(
        quota(json!({ "storage": { "size": "1Gi" } })).unwrap(),
        "--quota-backend-bytes=536870912"
    );
    let own = json!({ "storage": { "size": "1Gi" }, "server": { "quota": "768Mi" } });
    assert_eq!(quota(own).unwrap(), "--quota-backend-bytes=805306368");
}

#[test]
fn a_cluster_that_runs_without_the_default_quota_and_limit_gets_neither() {
    let owner = cluster(json!({ "storage": { "size": "1Gi" }, "resources": { "requests": { "cpu": "1" } } }));
    let container = Some(Default::default());
    let set = statefulset(
        &Cluster::new(&owner, "cluster.local"),
        LiveFields { container, ..live(3) },
    )
    .unwrap();
    assert!(!json!(set).to_string().contains("--quota"));
    assert_eq!(
        json!(set)["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"],
        json!({})
    );
}
