//! Tests what the chart `quorate-operator` renders from its values, and whether the controller understands it.

use std::process::Command;
use std::time::Duration;

use quorate_kit::wait;
use serde_json::json;

use crate::apiserver::{Server, namespaced};
use crate::helm::{self, OPERATOR, Object, kinds, only};
use crate::schema;

pub const CLUSTERS: &str = "quorate.io/v1alpha1/quorateclusters";

/// The program of another package. `cargo test --workspace` builds it beside the node.
fn controller() -> Command {
    let node = quorate_kit::binary::program(env!("CARGO_BIN_EXE_quorate"));
    Command::new(node.with_file_name("quorate-controller"))
}

/// The values that turn everything on.
const EVERYTHING: &[&str] = &[
    "ipv6=true",
    "podMonitor.enabled=true",
    "alerts.enabled=true",
    "networkPolicy.enabled=true",
    r#"podLabels={"team":"a"}"#,
    r#"podAnnotations={"note":"1"}"#,
    r#"nodeSelector={"disk":"ssd"}"#,
    r#"tolerations=[{"key":"dedicated","operator":"Exists"}]"#,
    r#"affinity={"nodeAffinity":{}}"#,
    r#"priorityClassName="high""#,
    r#"imagePullSecrets=[{"name":"login"}]"#,
];

const TWO_NAMESPACES: &str = r#"watchNamespaces=["prod","shop"]"#;

#[test]
fn kubernetes_knows_every_field_of_the_chart() {
    for more in [&[][..], EVERYTHING, &[TWO_NAMESPACES, "crds.enabled=false"]] {
        if !schema::check_all(OPERATOR, more) {
            return;
        }
    }
}

/// The chart has copies of what the controller prints. To renew them:
///
/// ```sh
/// for file in crds rbac; do
///   cargo run --bin quorate-controller $file > charts/quorate-operator/files/$file.yaml
/// done
/// ```
#[test]
fn definition_and_permissions_are_those_of_the_controller() {
    for file in ["crds", "rbac"] {
        let printed = controller().arg(file).output().unwrap();
        assert!(printed.status.success(), "{printed:?}");
        let is_same = String::from_utf8(printed.stdout).unwrap() == OPERATOR.read(&format!("files/{file}.yaml"));
        assert!(
            is_same,
            "files/{file}.yaml is out of date: see the comment of this test"
        );
    }
}

#[test]
fn the_controller_understands_the_command_line_of_the_chart() {
    for values in [&[][..], EVERYTHING, &[TWO_NAMESPACES]] {
        let Some(all) = OPERATOR.rendered(values) else { return };
        let args = only(&all, "Deployment").arguments();
        let done = controller().args(&args).arg("--version").output().unwrap();
        assert!(
            done.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&done.stderr)
        );
    }
}

/// The definition of the clusters outlives the release, or Kubernetes would delete them all.
pub fn clusters_survive_an_uninstallation(server: &Server) {
    server.helm("install", "operator", &OPERATOR.path(), &[]).unwrap();
    let cluster = Object(json!({
        "apiVersion": "quorate.io/v1alpha1",
        "kind": "QuorateCluster",
        "metadata": { "name": "survivor" },
        "spec": {},
    }));
    // Kubernetes takes a moment to serve a new kind.
    wait::until("the kind QuorateCluster", Duration::from_secs(30), || {
        server.create(CLUSTERS, &cluster).ok()
    });
    server.uninstall("operator");
    let own = r#"watchNamespaces=["prod"]"#;
    server.helm("install", "operator", &OPERATOR.path(), &[own]).unwrap();
    let clusters = format!("/apis/{}", namespaced(CLUSTERS));
    assert_eq!(server.get(&clusters).at("/items/0/metadata/name"), "survivor");
}

#[test]
fn the_definition_can_be_left_out() {
    let Some(all) = OPERATOR.rendered(&["crds.enabled=false"]) else {
        return;
    };
    assert!(!kinds(&all).contains(&"CustomResourceDefinition"));
}

#[test]
fn with_a_list_of_namespaces_the_controller_has_no_permissions_elsewhere() {
    let Some(all) = OPERATOR.rendered(&[TWO_NAMESPACES]) else {
        return;
    };
    assert!(
        kinds(&all).iter().all(|kind| !kind.starts_with("ClusterRole")),
        "{:?}",
        kinds(&all)
    );
    let is_role = |object: &&Object| object.kind() == "Role";
    let roles = all
        .iter()
        .filter(is_role)
        .map(|role| (role.text("/metadata/namespace"), role.name()));
    let mut roles: Vec<_> = roles.collect();
    roles.sort_unstable();
    assert_eq!(roles, [("prod", "kv"), ("prod", "kv-election"), ("shop", "kv")]);
    let args = only(&all, "Deployment").arguments();
    assert!(
        ["--namespace=prod", "--namespace=shop"]
            .iter()
            .all(|flag| args.iter().any(|arg| arg == flag))
    );
}

#[test]
fn wrong_values_are_refused_with_their_names() {
    for (value, text) in [
        ("replicaCount=-1", "replicaCount"),
        ("replicas=5", "replicas"),
        (r#"watchNamespaces="prod""#, "watchNamespaces"),
        (r#"watchNamespaces=["a","a"]"#, "watchNamespaces"),
        (r#"watchNamespaces=["A"]"#, "watchNamespaces"),
        (r#"memberImage.tag=1"#, "tag"),
        (r#"logLevel="all""#, "logLevel"),
        (r#"fullnameOverride="a.b""#, "fullnameOverride"),
    ] {
        let Some(message) = OPERATOR.refusal(&[value]) else {
            return;
        };
        assert!(message.contains(text), "{value}: {message}");
    }
}

#[test]
fn every_value_is_checked() {
    assert_eq!(helm::unchecked(OPERATOR), Vec::<String>::new());
}

#[test]
fn helm_has_no_complaints() {
    helm::lint(OPERATOR);
}
