//! What platforms demand of pods and claims.

use serde_json::{Value, json};

use super::backup::wait_backed_up;
use super::retention::{DeletingClass, volume_of, wait_retained};
use crate::kubectl::{attempt, get, kubectl, wait_for};
use crate::release::{Release, TIMEOUT, finish, name_of};
use crate::settings::Settings;

fn spec(sidecar_image: &str) -> Value {
    let labels = json!({ "team": "a" });
    let pod = json!({ "serviceAccountName": "kv", "containers": [{ "name": "sidecar", "image": sidecar_image }] });
    json!({ "commonLabels": labels, "storage": { "labels": labels }, "podTemplate": { "spec": pod } })
}

pub fn pod_template(settings: &Settings) -> String {
    let release = Release::empty_namespace(settings, "override", "quoratecluster");
    release.kubectl(&["create", "serviceaccount", "kv"]);
    release.apply(&spec("localhost/pause:test"));
    release.wait_healthy(3);
    let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    let metadata = json!({ "name": "backups", "labels": { "team": "a" } });
    release.apply_object(
        &json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim }),
    );
    release.declare("QuorateBackup", "kv", json!({ "store": { "claim": "backups" } }));
    wait_backed_up(&release);
    let kinds = "pods,pvc,services,secrets,statefulsets,deployments,poddisruptionbudgets";
    assert_eq!(
        release
            .kubectl(&["get", kinds, "--selector=team!=a", "--output=name"])
            .trim(),
        ""
    );
    let accounts = release.kubectl(&["get", "pods", "--output=jsonpath={.items[*].spec.serviceAccountName}"]);
    assert_eq!(accounts.trim(), "kv kv kv kv");

    let pods = || release.kubectl(&["get", "pods", "--output=jsonpath={.items[*].metadata.uid}"]);
    let before = pods();
    let load = release.load_for_rollout();
    release.apply(&spec("localhost/pause:missing"));
    release.wait_status("its container sidecar is not ready");
    // Enough for the next member's turn.
    std::thread::sleep(std::time::Duration::from_secs(15));
    let replaced = pods().split_whitespace().filter(|uid| !before.contains(*uid)).count();
    assert_eq!(replaced, 1, "neither another member nor the backup");
    release.apply(&spec("localhost/pause:test"));
    release.wait_status("AsWanted");
    format!("a broken sidecar reached one pod; {}", finish(load))
}

/// Gives a free volume of each Node the class `fast` while it lives.
struct FastClass(Vec<String>);

impl FastClass {
    fn begin() -> Self {
        let class = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": "fast" },
            "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer",
        });
        attempt("kubectl", &["apply", "-f", "-"], &class.to_string()).unwrap();
        let volumes = get(&["persistentvolumes"]).unwrap()["items"].take();
        let free = volumes
            .as_array()
            .unwrap()
            .iter()
            .filter(|volume| volume["status"]["phase"] == "Available");
        let on = |node| free.clone().map(name_of).find(|name| name.starts_with(node)).unwrap();
        let class = Self(["node1", "node2", "node3"].map(on).into());
        class.set("fast");
        class
    }

    fn set(&self, class: &str) {
        let patch = json!({ "spec": { "storageClassName": class } }).to_string();
        for volume in &self.0 {
            kubectl(&["patch", "persistentvolume", volume, "--patch", &patch]);
        }
    }
}

impl Drop for FastClass {
    fn drop(&mut self) {
        self.set("local");
    }
}

pub fn storage_class(settings: &Settings) -> String {
    let _classes = (FastClass::begin(), DeletingClass::begin());
    let spec = |class: &str| json!({ "storage": { "className": class }, "repair": { "maxReplacementsPerHour": 9 } });
    let release = Release::of_object(settings, "class", &spec("local"));
    release.wait_healthy(3);
    release.put("state", "precious");
    let wait_classes = |expected: &str| {
        wait_for(&format!("the classes {expected}"), 4 * TIMEOUT, || {
            let found = release.kubectl(&["get", "pvc", "--output=jsonpath={.items[*].spec.storageClassName}"]);
            if found.trim() == expected { Ok(()) } else { Err(found) }
        })
        .1
    };
    let first_volume = volume_of(&release, "kv-0");
    wait_retained(&first_volume, true);
    let load = release.load();
    release.apply(&spec("mistyped"));
    wait_classes("mistyped local local");
    release.apply(&spec("fast"));
    let took = wait_classes("fast fast fast");
    release.wait_healthy(3);
    release.assert_all_have(3, "state", "precious");
    wait_retained(&first_volume, false);
    format!(
        "a wrong class cost one member; all moved within {took:.0?}; {}",
        finish(load)
    )
}
