//! The ways out of a lost majority that the runbook describes.

use std::time::Instant;

use serde_json::{Value, json};

use crate::controller::Actions;
use crate::kubectl::attempt;
use crate::release::Release;
use crate::settings::Settings;

pub fn majority(settings: &Settings) -> String {
    let release = Release::install(settings, "majority", &[]);
    let lose_two = |value| {
        // A pod with a new volume may have joined the survivor on its Node. The controller then moves one of them.
        release.wait_healthy(3);
        release.put("kept", value);
        release.assert_all_have(3, "kept", value);
        release.set_replicas(0);
        release.wait_pods(0);
        release.kubectl(&["delete", "pvc", "data-kv-0", "data-kv-2"]);
        release.set_replicas(3);
        release.wait_status("Data may be left on kv-1 (term");
    };
    lose_two("first");
    let empty = release
        .plugin(&["recover", "kv", "--survivor=kv-7", "--yes"])
        .unwrap_err();
    assert!(empty.contains("with data: kv-1"), "{empty}");
    let refused = release.plugin(&["recover", "kv"]).unwrap_err();
    assert!(refused.contains("nothing was changed"), "{refused}");
    let began = Instant::now();
    let printed = release.plugin(&["recover", "kv", "--yes"]).unwrap();
    let took = began.elapsed();
    assert!(printed.contains("would continue from kv-1"), "{printed}");
    release.assert_all_have(3, "kept", "first");

    lose_two("second");
    release.declare("QuorateRecovery", "again", json!({}));
    let confirm = release.wait_reason("quoraterecovery/again", "AwaitsConfirmation")["confirmWith"].take();
    let actions = Actions::from_now(settings);
    release.declare("QuorateRecovery", "again", json!({ "confirm": confirm }));
    let steps = release.crash_until(actions, "quoraterecovery/again", "Recovered");
    release.assert_all_have(3, "kept", "second");
    format!(
        "3 members after {} s; again with a crash after each of {steps}",
        took.as_secs()
    )
}

/// The second survivor has data that the recovered cluster does not accept.
pub fn survivors(settings: &Settings) -> String {
    // Otherwise the controller might move a survivor off a shared Node before its volume is checked.
    let spec = json!({ "replicas": 4, "placement": { "spread": "None" } });
    let release = Release::of_object(settings, "survivors", &spec);
    release.wait_status("AsWanted");
    release.put("kept", "yes");
    release.assert_all_have(4, "kept", "yes");
    release.set_replicas(0);
    release.wait_pods(0);
    release.kubectl(&["delete", "pvc", "data-kv-0", "data-kv-1"]);
    release.set_replicas(4);
    release.wait_status("kv-3 (term");
    release.wait_status("kv-2 (term");
    release.plugin(&["recover", "kv", "--survivor=kv-3", "--yes"]).unwrap();
    release.assert_all_have(4, "kept", "yes");
    assert!(release.volume("kv-2").join("previous").exists() && !release.volume("kv-3").join("previous").exists());
    "4 members, and the other survivor's data are kept".to_owned()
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
