//! What the sync libraries of Argo CD and Flux do to clusters, volumes and definitions.

use serde_json::{Value, json};

use crate::controller::{self, Replaced};
use crate::kubectl::{attempt, get, kubectl, wait_for};
use crate::release::{NAME, Release, TIMEOUT};
use crate::servers::tool_path;
use crate::settings::Settings;

fn cluster(release: &Release, spec: &Value) -> String {
    let metadata = json!({ "name": NAME, "namespace": release.namespace });
    let object =
        json!({ "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster", "metadata": metadata, "spec": spec });
    object.to_string()
}

/// One sync of an Application that has the cluster's name. Returns its results, and the health of our objects.
fn sync(release: &Release, objects: &str) -> String {
    let driver = tool_path(&release.settings, "gitops/argo");
    let health = release.settings.charts.join("../deploy/argocd/health.yaml");
    let arguments = [&release.namespace, NAME, health.to_str().unwrap()];
    attempt(driver.to_str().unwrap(), &arguments, objects).unwrap()
}

/// Takes everything out of Git, and syncs again when the pods are gone, as self-healing does.
fn prune_all(release: &Release) {
    sync(release, "");
    wait_for("the StatefulSet to go", TIMEOUT, || {
        release.get(&["statefulset", NAME]).err().ok_or_else(String::new)
    });
    release.wait_pods(0);
    let results = sync(release, "");
    assert!(
        results.contains("PersistentVolumeClaim/data-kv-0 PruneSkipped"),
        "{results}"
    );
}

fn wait_for_health(release: &Release, objects: &str, health: &str) {
    wait_for(health, TIMEOUT, || {
        let results = sync(release, objects);
        results
            .contains(&format!("QuorateCluster/kv is {health}"))
            .then_some(())
            .ok_or(results)
    });
}

pub fn argo(settings: &Settings) -> String {
    // The chart without the controller.
    controller::stop();
    let mut release = Release::empty_namespace(settings, "argo", "statefulset");
    sync(&release, &release.helm("template", &["replicaCount=1"]));
    release.wait_ready(1);
    release.exec("put state precious").unwrap();
    let jobs = ["wait", "pods", "--selector=app.kubernetes.io/name=quorate-volumes"];
    release.kubectl(
        &[
            &jobs[..],
            &["--for=jsonpath={.status.phase}=Succeeded", "--timeout=90s"],
        ]
        .concat(),
    );
    prune_all(&release);
    controller::start();

    // A QuorateCluster takes its place, leaves Git, and returns.
    release.kind = "quoratecluster";
    let object = cluster(&release, &json!({ "replicas": 1 }));
    wait_for_health(&release, &object, "Healthy");
    assert!(release.exec("get state").unwrap().contains("precious"));
    prune_all(&release);
    wait_for_health(&release, &object, "Healthy");
    assert!(release.exec("get state").unwrap().contains("precious"));

    let stalled = Release::empty_namespace(settings, "argo-stalled", "quoratecluster");
    let tls = json!({ "mode": "Secrets", "secrets": { "server": "a", "peer": "b", "client": "c" } });
    wait_for_health(&stalled, &cluster(&stalled, &json!({ "tls": tls })), "Degraded");
    "the data survived pruning as a release and as a QuorateCluster".to_owned()
}

pub fn flux(settings: &Settings) -> String {
    let _replaced = Replaced::begin();
    let driver = tool_path(settings, "gitops/flux");
    let run = |action: &str, objects: &str| attempt(driver.to_str().unwrap(), &[action], objects).unwrap();
    let kustomized = |name: &str| {
        kubectl(&[
            "kustomize",
            settings.charts.join("../deploy").join(name).to_str().unwrap(),
        ])
    };
    let version = env!("CARGO_PKG_VERSION");
    let manifests = ["crds", "operator"]
        .map(kustomized)
        .join("---\n")
        .replace(
            &format!("quorate-controller:{version}"),
            "localhost/quorate-controller:test",
        )
        .replace(&format!("=quorate:{version}"), "=localhost/quorate:test");
    run("apply", &manifests);
    let release = Release::empty_namespace(settings, "flux", "quoratecluster");
    run("apply", &cluster(&release, &json!({ "replicas": 1 })));
    release.exec("put state precious").unwrap();

    let refusal = attempt("kubectl", &["delete", "crd", "quorateclusters.quorate.io"], "").unwrap_err();
    assert!(refusal.contains("would delete every Quorate object"), "{refusal}");
    run("prune", &manifests);
    wait_for("the controller's namespace to go", TIMEOUT, || {
        get(&["namespace", controller::NAMESPACE]).err().ok_or_else(String::new)
    });
    release.get(&["quoratecluster", NAME]).unwrap();
    assert!(release.exec("get state").unwrap().contains("precious"));
    "the cluster served on after the controller's manifests were pruned".to_owned()
}

/// The steps of docs/kubernetes/choosing.md.
pub fn move_to_object(settings: &Settings) -> String {
    let mut release = Release::install(settings, "move", &["replicaCount=3"]);
    release.wait_status("AsWanted");
    release.put("state", "precious");
    let members = release.ids();
    let ca = |release: &Release| release.get(&["secret", "kv-client"]).unwrap()["data"]["ca.crt"].take();
    let before = ca(&release);
    release.uninstall();
    release.kind = "quoratecluster";
    release.apply(&json!({ "replicas": 3 }));
    let took = release.wait_members(3, TIMEOUT);
    assert_eq!((release.ids(), ca(&release)), (members, before));
    assert_eq!(release.read("state").as_deref(), Some("precious"));
    format!("the same members and CA served after {took:.0?}")
}
