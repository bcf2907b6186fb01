use kube::core::cel::Validator;
use serde_json::{Value, json};

use super::*;

fn schema() -> Value {
    let crd = QuorateCluster::crd();
    let version = crd.spec.versions.first().unwrap();
    let schema = version.schema.as_ref().unwrap().open_api_v3_schema.as_ref();
    serde_json::to_value(schema.unwrap()).unwrap()
}

fn cluster(name: &str, spec: Value) -> Value {
    json!({
        "apiVersion": "quorate.io/v1alpha1",
        "kind": "QuorateCluster",
        "metadata": { "name": name },
        "spec": spec,
    })
}

/// The validation error of Kubernetes for a new object, or for a change.
fn refusal(new: &Value, old: Option<&Value>) -> Option<String> {
    let checked = Validator::new().validate_with_defaults(&schema(), new, old);
    checked.err().map(|errors| errors.to_string())
}

#[test]
fn an_empty_specification_is_enough() {
    assert_eq!(refusal(&cluster("kv", json!({})), None), None);
    let cluster: QuorateCluster = serde_json::from_value(cluster("kv", json!({}))).unwrap();
    assert_eq!(cluster.spec.replicas, 3);
    assert_eq!(cluster.spec.storage, Storage::default());
    assert_eq!(cluster.spec.tls.mode, TlsMode::Operator);
    assert!(cluster.spec.repair.enabled);
}

#[test]
fn names_must_fit_into_host_names() {
    let refused = |name: &str| refusal(&cluster(name, json!({})), None).unwrap_or_default();
    assert_eq!(refused(&"a".repeat(45)), "");
    assert!(refused(&"a".repeat(46)).contains("too long"));
    for name in ["0a", "a.b", "a-"] {
        assert!(refused(name).contains("also the name of a service"), "{name}");
    }
}

#[test]
fn specifications_that_contradict_themselves_are_refused() {
    for (spec, why) in [
        (json!({ "image": "a", "version": "1" }), "set image or version"),
        (
            json!({ "commonLabels": { "app.kubernetes.io/name": "a" } }),
            "finds its objects",
        ),
        (json!({ "tls": { "mode": "Secrets" } }), "needs the names"),
        (
            json!({ "tls": { "secrets": { "server": "a", "peer": "b", "client": "c" } } }),
            "needs the names",
        ),
        (
            json!({ "server": { "extraFlags": ["--heartbeat-interval=200", "--data-dir=/tmp"] } }),
            "the controller sets this flag itself",
        ),
        (
            json!({ "server": { "extraFlags": ["--force-new-cluster"] } }),
            "QuorateRecovery",
        ),
        (
            json!({ "pod": { "env": [{ "name": "ETCD_FORCE_NEW_CLUSTER" }] } }),
            "QuorateRecovery",
        ),
        (
            json!({ "server": { "extraFlags": ["--leader-priority=2"] } }),
            "server.leaderPriorities",
        ),
        (
            json!({ "pod": { "env": [{ "name": "ETCD_LEADER_PRIORITY" }] } }),
            "server.leaderPriorities",
        ),
        (json!({ "clients": { "mode": "Password" } }), "rootPassword"),
        (
            json!({ "server": { "compaction": { "mode": "Revision", "retention": "1h" } } }),
            "has no unit",
        ),
        (
            json!({ "server": { "extraFlags": ["--require-tls"] } }),
            "the controller sets this flag itself",
        ),
    ] {
        let said = refusal(&cluster("kv", spec.clone()), None).unwrap_or_default();
        assert!(said.contains(why), "{spec}: {said:?}");
    }
    for spec in [
        json!({ "tls": { "mode": "Secrets", "secrets": { "server": "a", "peer": "b", "client": "c" } } }),
        json!({ "server": { "extraFlags": ["--heartbeat-interval=200", "--name-of-another-flag=1"] } }),
    ] {
        assert_eq!(refusal(&cluster("kv", spec), None), None);
    }
}

#[test]
fn what_exists_cannot_change() {
    let change = |old: Value, new: Value| {
        let old = cluster("kv", old);
        let new = cluster("kv", new);
        refusal(&new, Some(&old)).unwrap_or_default()
    };
    let size = |size: &str| json!({ "storage": { "size": size } });
    for (old, new, refused) in [
        ("8Gi", "8Gi", false),
        ("8Gi", "9Gi", false),
        ("1023Mi", "1Gi", false),
        ("2048Gi", "2Ti", false),
        ("8Gi", "7Gi", true),
        ("1Gi", "1023Mi", true),
        ("1Ti", "1023Gi", true),
    ] {
        assert_eq!(
            change(size(old), size(new)).contains("can't shrink"),
            refused,
            "{old} to {new}"
        );
    }
    let class = |class: &str| json!({ "storage": { "className": class } });
    assert_eq!(change(class("fast"), class("fast")), "");
    assert_eq!(change(class("fast"), class("slow")), "");
    assert_eq!(change(json!({}), class("fast")), "");
    assert!(change(class("fast"), json!({})).contains("name the class"));
    let manager = json!({ "tls": { "mode": "CertManager" } });
    assert!(change(json!({}), manager).contains("would not trust each other"));
    assert_eq!(
        change(json!({ "replicas": 5 }), json!({ "replicas": 0, "paused": true })),
        ""
    );
}

#[test]
fn a_change_that_the_volumes_have_not_followed_can_be_taken_back() {
    for (bound, new, is_accepted) in [
        (
            json!({ "mebibytes": 8192, "className": "a" }),
            json!({ "size": "8Gi", "className": "b" }),
            true,
        ),
        (
            json!({ "mebibytes": 8192, "className": "a" }),
            json!({ "size": "9Gi", "className": "a" }),
            true,
        ),
        (
            json!({ "mebibytes": 8192, "className": "a" }),
            json!({ "size": "7Gi", "className": "b" }),
            false,
        ),
        (
            json!({ "mebibytes": 8192, "className": "b" }),
            json!({ "size": "9Gi" }),
            false,
        ),
        (
            json!({ "mebibytes": 0, "className": "b" }),
            json!({ "size": "1Gi" }),
            true,
        ),
    ] {
        let mut old = cluster("kv", json!({ "storage": { "size": "9Gi", "className": "b" } }));
        old["status"] = json!({ "boundVolumes": bound });
        let refused = refusal(&cluster("kv", json!({ "storage": new })), Some(&old));
        assert_eq!(refused.is_none(), is_accepted, "{bound} to {new}: {refused:?}");
    }
}

/// Kubernetes refuses a definition whose rules could take too long.
#[test]
fn rules_stay_within_the_cost_that_kubernetes_allows() {
    use kube::core::cel::{compile_schema, estimate_rule_cost};
    fn check(schema: &Value, path: &str, seen: &mut usize) {
        let compiled = compile_schema(schema);
        assert!(!compiled.has_errors(), "{path}: {:?}", compiled.compilation_errors());
        for rule in schema["x-kubernetes-validations"].as_array().into_iter().flatten() {
            *seen += 1;
            let rule = rule["rule"].as_str().unwrap();
            let warnings = estimate_rule_cost(rule, &compiled);
            assert!(warnings.is_empty(), "{path}: {rule}: {warnings:?}");
        }
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            check(property, &format!("{path}.{name}"), seen);
        }
    }
    let mut seen = 0;
    check(&schema(), "", &mut seen);
    assert!(seen >= 8, "{seen}");
}

#[test]
fn the_definition_has_what_kubectl_shows_and_scales() {
    let crd = QuorateCluster::crd();
    let version = crd.spec.versions.first().unwrap();
    let columns = version.additional_printer_columns.as_ref().unwrap();
    let columns: Vec<_> = columns.iter().map(|column| column.name.as_str()).collect();
    assert_eq!(columns, ["Desired", "Ready", "Leader", "Version", "Reason", "Age"]);
    let scale = version.subresources.as_ref().unwrap().scale.as_ref().unwrap();
    assert_eq!(scale.spec_replicas_path, ".spec.replicas");
    assert_eq!(crd.spec.names.short_names.as_deref(), Some(&["qc".to_owned()][..]));
    let text = yaml().unwrap();
    assert!(text.contains("name: quorateclusters.quorate.io"), "{text}");
}
