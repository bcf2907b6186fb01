//! The pods of backups and restores in namespaces with limits, and with local volumes.

use serde_json::json;

use super::backup::{back_up_continuously, restore, store, wait_backed_up};
use crate::kubectl::wait_for;
use crate::release::{Release, TIMEOUT};
use crate::servers::{Server, s3_credentials};
use crate::settings::Settings;

pub fn quota(settings: &Settings) -> String {
    let _s3 = Server::s3(settings);
    let release = Release::empty_namespace(settings, "quota", "statefulset");
    release.secret("s3", &s3_credentials("correct-key"));
    release.kubectl(&[
        "label",
        "namespace",
        "quota",
        "pod-security.kubernetes.io/enforce=restricted",
    ]);
    release.kubectl(&[
        "create",
        "quota",
        "team",
        "--hard=limits.cpu=8,limits.memory=16Gi,requests.cpu=4",
    ]);
    let limits = json!([{ "type": "Container", "min": { "memory": "200Mi" }, "maxLimitRequestRatio": { "cpu": "5" } }]);
    release.apply_object(&json!({ "apiVersion": "v1", "kind": "LimitRange", "metadata": { "name": "team" }, "spec": { "limits": limits } }));
    release.helm("install", &["replicaCount=1", "resources.limits.cpu=500m"]);
    let ca = release.get(&["secret/kv-ca"]).unwrap();
    assert!(ca["metadata"]["annotations"].to_string().contains("Prune=false"));
    let scheduled = |account: &str| {
        let mut store = store("s3://backups/scheduled", "s3");
        store["serviceAccountName"] = account.into();
        release.declare(
            "QuorateBackup",
            "scheduled",
            json!({ "store": store, "mode": "Scheduled", "schedule": "* * * * *" }),
        );
    };
    scheduled("missing");
    back_up_continuously(&release);
    release.plugin(&["restore", "kv", "--like=kv", "--yes"]).unwrap();
    let shown = release
        .wait_reason("quoratebackup/scheduled", "BackupFailed")
        .to_string();
    assert!(shown.contains("has no pod") && shown.contains("missing"), "{shown}");
    scheduled("default");
    wait_for("a scheduled backup", TIMEOUT, || {
        let status = release.get(&["quoratebackup/scheduled"])?["status"].take();
        status["lastRestorableTime"]
            .is_string()
            .then_some(())
            .ok_or(status.to_string())
    });
    "the hook, two backups and a restore; a Job without a pod is reported".to_owned()
}

pub fn local_volume(settings: &Settings) -> String {
    let release = Release::install(settings, "local", &[]);
    release.wait_healthy(3);
    let volumes = crate::kubectl::get(&["persistentvolumes"]).unwrap()["items"].take();
    let node = release.node_of("kv-1");
    let free = volumes
        .as_array()
        .unwrap()
        .iter()
        .filter(|volume| volume["status"]["phase"] == "Available");
    let volume = free
        .map(crate::release::name_of)
        .find(|name| name.starts_with(&node))
        .unwrap();
    let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } }, "volumeName": volume });
    release.apply_object(&json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": "backups" }, "spec": claim }));
    release.put("state", "old");
    let store = json!({ "claim": "backups" });
    release.declare("QuorateBackup", "kv", json!({ "store": store, "mode": "Once" }));
    wait_backed_up(&release);
    release.put("state", "new");
    restore(&release, "first", &json!({ "backup": { "store": store } }));
    let status = release.wait_reason("quoraterestore/first", "Restored");
    assert_eq!(status["pod"], "kv-1");
    release.assert_all_have(3, "state", "old");
    release.kubectl(&["delete", "pvc/backups", "--timeout=60s"]);

    restore(
        &release,
        "back",
        &json!({ "previous": { "pod": "kv-2", "name": status["previousData"] } }),
    );
    release.wait_reason("quoraterestore/back", "Staging");
    release.set_replicas(1);
    release.wait_reason("quoraterestore/back", "Restored");
    release.assert_all_have(1, "state", "new");
    "staged beside the backup's volume, and in a pod that a scale-down removes".to_owned()
}
