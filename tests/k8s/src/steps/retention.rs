//! Volumes whose class deletes them with their claims.

use serde_json::json;

use crate::kubectl::{get, kubectl, wait_for};
use crate::release::{Release, TIMEOUT, name_of};
use crate::settings::Settings;

const DELETE: &str = r#"{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}"#;

/// Gives all volumes the policy `Delete` while it lives.
pub struct DeletingClass(Vec<String>);

impl DeletingClass {
    pub fn begin() -> Self {
        let volumes = get(&["persistentvolumes"]).unwrap()["items"].take();
        let names = volumes.as_array().unwrap().iter().map(name_of);
        let class = Self(names.map(|name| format!("persistentvolume/{name}")).collect());
        class.patch(DELETE);
        class
    }

    fn patch(&self, patch: &str) {
        let names = self.0.iter().map(String::as_str);
        kubectl(&Vec::from_iter(["patch", "-p", patch].into_iter().chain(names)));
    }
}

impl Drop for DeletingClass {
    fn drop(&mut self) {
        // The next step would take the annotation for the controller's.
        let metadata = json!({ "labels": null, "annotations": { "quorate.io/history": null } });
        self.patch(&json!({ "metadata": metadata, "spec": { "persistentVolumeReclaimPolicy": "Retain" } }).to_string());
    }
}

pub fn volume_of(release: &Release, pod: &str) -> String {
    release.kubectl(&["get", "pvc", &format!("data-{pod}"), "-o=jsonpath={.spec.volumeName}"])
}

pub fn wait_retained(volume: &str, expected: bool) {
    wait_for(&format!("the retention of {volume} to be {expected}"), TIMEOUT, || {
        let found = get(&["persistentvolume", volume])?;
        let is_retained = found["metadata"]["annotations"]["quorate.io/history"].is_string();
        if is_retained == expected {
            Ok(())
        } else {
            Err(found.to_string())
        }
    });
}

/// Follows 'A deleted claim' in the runbook, and then moves a member.
pub fn deleted_claim(settings: &Settings) -> String {
    let _class = DeletingClass::begin();
    let release = Release::install(settings, "deleted-claim", &["replicaCount=1"]);
    release.wait_healthy(1);
    release.put("state", "precious");
    let volume = volume_of(&release, "kv-0");
    wait_retained(&volume, true);
    release.delete_with_claim("kv-0");
    release.wait_status(&format!("{volume} of data-kv-0"));

    release.set_replicas(0);
    release.kubectl(&["delete", "pvc", "data-kv-0"]);
    kubectl(&["patch", "pv", &volume, "-p", r#"{"spec":{"claimRef":{"uid":null}}}"#]);
    release.set_replicas(3);
    release.wait_healthy(3);
    release.assert_all_have(3, "state", "precious");

    let old = release.ids()["kv-0"];
    release.kubectl(&["annotate", "pvc", "data-kv-0", "quorate.io/move=true"]);
    let took = release.wait_replaced("kv-0", old, 2 * TIMEOUT);
    wait_retained(&volume, false);
    release.assert_all_have(3, "state", "precious");
    format!("a sole member came back from its retained volume, and later moved within {took:.0?}")
}
