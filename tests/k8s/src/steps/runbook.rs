//! Provokes the runbook's reasons, and follows its advice until the cluster is healthy. The steps `majority`, `restore`,
//! `lost`, `damage`, `space`, `in-place`, `lost-ca`, `cert-manager` and `foreign` do so for the other reasons.

use std::collections::BTreeSet;

use serde_json::json;

use crate::kubectl::{attempt, kubectl, wait_for};
use crate::release::{Release, TIMEOUT};
use crate::servers::{Server, s3_credentials};
use crate::settings::Settings;

pub fn cluster(settings: &Settings) -> String {
    let release = Release::empty_namespace(settings, "advice", "quoratecluster");
    release.kubectl(&["create", "service", "clusterip", "kv-client", "--tcp=80"]);
    release.apply(&json!({ "replicas": 1 }));
    release.wait_status("NameTaken");
    release.kubectl(&["create", "quota", "tight", "--hard=services=0"]);
    release.kubectl(&["delete", "service", "kv-client"]);
    release.wait_status("Denied");
    release.kubectl(&["delete", "quota", "tight"]);
    release.wait_healthy(1);
    release.put("kept", "yes");

    for (spec, reason) in [
        (
            json!({ "replicas": 1, "pod": { "labels": { "no spaces": "here" } } }),
            "Refused",
        ),
        (
            json!({ "replicas": 1, "monitoring": { "podMonitor": true } }),
            "KindMissing",
        ),
        (json!({ "replicas": 3, "paused": true }), "Paused"),
    ] {
        release.apply(&spec);
        release.wait_status(reason);
        assert_eq!(release.ids().len(), 1);
        release.apply(&json!({ "replicas": 1 }));
        release.wait_healthy(1);
    }
    release.apply(&json!({ "replicas": 2 }));
    release.wait_status("EvenNumber");
    release.apply(&json!({ "replicas": 3 }));
    release.wait_healthy(3);

    let blocked = release.block("kv-2", 2381);
    release.wait_status("NoAnswer");
    drop(blocked);
    release.wait_healthy(3);
    release.assert_all_have(3, "kept", "yes");
    "NameTaken, Denied, Refused, KindMissing, Paused, EvenNumber, NoAnswer".to_owned()
}

pub fn crowded(settings: &Settings) -> String {
    kubectl(&["cordon", "node2", "node3"]);
    let release = Release::install(settings, "crowded", &[]);
    // With a single Node, the cluster is as wanted.
    let placed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| release.wait_healthy(3)));
    kubectl(&["uncordon", "node2", "node3"]);
    placed.unwrap();
    release.wait_warning("QuorumOnOneNode");
    release.put("kept", "yes");
    wait_for("a Node for each member", 3 * TIMEOUT, || {
        let shown = release.kubectl(&[
            "get",
            "pods",
            "-l=app.kubernetes.io/name=quorate",
            "-o=jsonpath={..nodeName}",
        ]);
        let nodes = BTreeSet::from_iter(shown.split_whitespace()).len();
        if nodes == 3 { Ok(()) } else { Err(shown) }
    });
    release.wait_healthy(3);
    release.assert_all_have(3, "kept", "yes");
    "two members have moved to other nodes".to_owned()
}

pub fn tasks(settings: &Settings) -> String {
    let mut s3 = Server::s3(settings);
    let release = Release::empty_namespace(settings, "task-advice", "quoratecluster");
    release.secret("s3", &s3_credentials("correct-key"));
    let backup = |location: &str, recipients: &[&str]| {
        let url = format!("s3://backups/{location}");
        let mut store = json!({ "url": url, "credentialsSecret": "s3" });
        if !recipients.is_empty() {
            store["recipients"] = recipients.into();
            store["identitySecret"] = "no-key".into();
        }
        release.declare(
            "QuorateBackup",
            location,
            json!({ "store": store, "trialRestoreSchedule": "* * * * *" }),
        );
    };
    // Its trial gets no valid secret key.
    release.secret("no-key", &json!({ "identity": "lost" }));
    backup(
        "first",
        &["age14zsnuc6x3uy8864v7u3pjkpy8fkzhvzfhhuc3kk2uxxdmn9reg6qq5wtzk"],
    );
    release.wait_reason("quoratebackup/first", "NoCluster");
    release.apply(&json!({ "replicas": 1 }));
    release.wait_reason("quoratebackup/first", "Running");
    release.put("kept", "yes");

    let user = || {
        release.declare(
            "QuorateUser",
            "shop",
            json!({ "permissions": [{ "prefix": "/shop/" }] }),
        )
    };
    user();
    release.wait_reason("quorateuser/shop", "AuthDisabled");
    release.exec("user add shop --no-password").unwrap();
    release.apply(&json!({ "replicas": 1, "clients": { "requireAuth": true } }));
    release.wait_reason("quorateuser/shop", "UserTaken");
    wait_for("the user to be deleted", TIMEOUT, || release.exec("user delete shop"));
    release.wait_reason("quorateuser/shop", "Created");

    s3.kill();
    release.put("during", "the outage");
    release.wait_reason("quoratebackup/first", "BackupFailed");
    s3.restart();
    release.wait_reason("quoratebackup/first", "Running");

    release.wait_reason("quoratebackup/first", "TrialFailed");
    release.kubectl(&["delete", "quoratebackup", "first"]);
    backup("second", &[]);
    release.wait_reason("quoratebackup/second", "Restored");

    release.set_replicas(0);
    release.wait_pods(0);
    release.kubectl(&["delete", "pvc", "data-kv-0"]);
    release.set_replicas(1);
    release.declare("QuorateRecovery", "kv", json!({}));
    release.wait_reason("quoraterecovery/kv", "NoSurvivor");
    let from = json!({ "backup": { "store": { "url": "s3://backups/second", "credentialsSecret": "s3" } } });
    release.declare("QuorateRestore", "kv", json!({ "from": from }));
    release.wait_reason("quoraterestore/kv", "ClusterHasData");
    release.declare("QuorateRestore", "kv", json!({ "from": from, "replaceData": true }));
    // Deleting the restore now must not leave the cluster halfway.
    let is_bound = || {
        if release.get(&["configmap", "kv-cluster"])?["data"]["ETCD_RESTORED_CLUSTER_ID"].is_string() {
            attempt(
                "kubectl",
                &["--namespace", &release.namespace, "delete", "quoraterestore", "kv"],
                "",
            )
        } else {
            Err("the restore is not switching yet".to_owned())
        }
    };
    wait_for("the switch", TIMEOUT, is_bound);
    release.wait_healthy(1);
    release.assert_all_have(1, "during", "the outage");
    "NoCluster, AuthDisabled, UserTaken, BackupFailed, TrialFailed, NoSurvivor, ClusterHasData".to_owned()
}
