//! The ways out of a lost majority that the chart's page describes.

use serde_json::{Value, json};

use super::docs;
use crate::kubectl::{attempt, wait_for};
use crate::release::{Release, TIMEOUT};
use crate::settings::Settings;

pub fn majority(settings: &Settings) -> String {
    let release = Release::install(settings, "majority", &[]);
    release.wait_status("AsWanted");
    release.put("kept", "yes");
    release.assert_all_have(3, "kept", "yes");
    release.set_replicas(0);
    release.wait_pods(0);
    release.kubectl(&["delete", "pvc", "data-kv-0", "data-kv-2"]);
    release.set_replicas(3);
    release.wait_status("Data may be left on kv-1");
    let commands = docs::block(settings, "quorate", "## Lost majority", "sh");
    docs::shell(settings, &release.namespace, &commands.replace("SURVIVOR", "kv-1"));
    wait_for("all pods to run without the flag", 2 * TIMEOUT, || {
        match release
            .pods()?
            .iter()
            .any(|pod| pod["spec"].to_string().contains("--force-new-cluster"))
        {
            true => Err("one still has it".to_owned()),
            false => Ok(()),
        }
    });
    release.assert_all_have(3, "kept", "yes");
    "3 members with the survivor's data".to_owned()
}

pub fn restore(settings: &Settings) -> String {
    let release = Release::install(settings, "restore", &[]);
    release.wait_status("AsWanted");
    release.put("kept", "yes");
    let file = release.dir.join("snapshot").display().to_string();
    release.ctl(0, &["snapshot", "save", &file]);
    release.kubectl(&["create", "secret", "generic", "snapshot", "--from-file", &file]);
    let lose_all = || {
        release.set_replicas(0);
        release.wait_pods(0);
        release.kubectl(&["delete", "pvc", "--all"]);
    };
    lose_all();
    release.set_replicas(3);
    release.wait_status("the data of all members");

    lose_all();
    release.kubectl(&["delete", "configmap", "kv-cluster"]);
    for object in restorer(&release.namespace) {
        attempt(
            "kubectl",
            &["--namespace", &release.namespace, "create", "-f", "-"],
            &object.to_string(),
        )
        .unwrap();
    }
    release.kubectl(&[
        "wait",
        "pod/restore",
        "--for=jsonpath={.status.phase}=Succeeded",
        "--timeout=90s",
    ]);
    release.set_replicas(3);
    release.assert_all_have(3, "kept", "yes");
    "3 members with the snapshot's data".to_owned()
}

/// The first claim, and a pod that restores the snapshot into it.
fn restorer(namespace: &str) -> [Value; 2] {
    let url = format!("https://kv-0.kv.{namespace}.svc.cluster.local:2380");
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data-kv-0"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Gi"}}},
    });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "restore"},
        "spec": {
            "restartPolicy": "Never",
            "securityContext": {"runAsUser": 65532, "fsGroup": 65532},
            "containers": [{
                "name": "restore",
                "image": "localhost/quorate:test",
                "command": [
                    "/usr/local/bin/quoratectl", "snapshot", "restore", "/backup/snapshot", "--name=kv-0",
                    "--data-dir=/var/lib/quorate", format!("--initial-cluster=kv-0={url}"),
                    format!("--initial-advertise-peer-urls={url}"),
                ],
                "volumeMounts": [
                    {"name": "data", "mountPath": "/var/lib/quorate"},
                    {"name": "backup", "mountPath": "/backup"},
                ],
            }],
            "volumes": [
                {"name": "data", "persistentVolumeClaim": {"claimName": "data-kv-0"}},
                {"name": "backup", "secret": {"secretName": "snapshot"}},
            ],
        },
    });
    [claim, pod]
}
