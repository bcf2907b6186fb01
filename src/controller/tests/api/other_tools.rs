//! What pruning, the restore of a namespace, a replicator and an uninstallation do to the controller's objects.

use serde_json::{Value, json};

use crate::fake_api::seconds_ago;
use crate::{Fixture, controller, pass};

const NO_PRUNING: &str = "Prune=false,Delete=false";

fn sync_options(object: &Value) -> &Value {
    &object["metadata"]["annotations"]["argocd.argoproj.io/sync-options"]
}

#[tokio::test(start_paused = true)]
async fn claims_are_protected_also_if_their_cluster_is_gone() {
    let fixture = Fixture::new();
    for (name, app) in [("data-old-0", "quorate"), ("data-shop-0", "shop")] {
        let meta = json!({ "name": name, "namespace": "prod", "labels": { "app.kubernetes.io/name": app } });
        let claim = json!({ "metadata": meta });
        fixture.api.put("", "persistentvolumeclaims", "kube", claim);
    }
    fixture.install(1);
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    fixture.settles(1).await;
    fixture.scale(3);
    fixture.settles(3).await;
    pass(60).await;
    for claim in fixture.api.all("persistentvolumeclaims") {
        let is_foreign = claim["metadata"]["name"] == "data-shop-0";
        assert_eq!(sync_options(&claim) == NO_PRUNING, !is_foreign, "{claim}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_later_claims_of_a_cluster_need_no_controller_for_their_protection() {
    let (fixture, _controller) = Fixture::serving(1).await;
    let set = fixture.api.get("statefulsets", "kv").unwrap();
    assert_eq!(sync_options(&set["spec"]["volumeClaimTemplates"][0]), NO_PRUNING);
}

#[tokio::test(start_paused = true)]
async fn the_controller_takes_over_rolling_updates_that_could_spread() {
    for (is_open, rolling, expected) in [
        (true, json!({ "partition": 0, "maxUnavailable": 1 }), "OnDelete"),
        (false, json!({ "partition": 0, "maxUnavailable": 1 }), "RollingUpdate"),
        (true, json!({ "partition": 2, "maxUnavailable": 1 }), "RollingUpdate"),
        (true, json!({ "partition": 0 }), "RollingUpdate"),
    ] {
        let fixture = Fixture::new();
        fixture.install(3);
        fixture.api.edit("statefulsets", "kv", "argocd-controller", |set| {
            set["spec"]["updateStrategy"] = json!({ "type": "RollingUpdate", "rollingUpdate": rolling });
            if is_open {
                set["metadata"]["annotations"]["quorate.io/auto-update-strategy"] = "true".into();
            }
        });
        let _controller = controller(&fixture.api, &fixture.pods, "a");
        pass(30).await;
        let strategy = fixture.api.get("statefulsets", "kv").unwrap()["spec"]["updateStrategy"].take();
        assert_eq!(strategy["type"], expected, "{rolling}");
        assert_eq!(strategy["rollingUpdate"].is_null(), expected == "OnDelete");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_takes_over_the_ca_of_an_uninstalled_release() {
    let fixture = Fixture::new();
    fixture.install(3);
    fixture.api.remove("statefulsets", "kv");
    fixture.api.remove("poddisruptionbudgets", "kv");
    for secret in ["kv-peer-ca", "kv-peer"] {
        fixture.api.remove("secrets", secret);
    }
    for secret in ["kv-ca", "kv-server", "kv-client"] {
        fixture.api.edit("secrets", secret, "helm", |secret| {
            let labels = json!({ "app.kubernetes.io/name": "quorate", "app.kubernetes.io/instance": "kv" });
            secret["metadata"]["labels"] = labels;
        });
    }
    let entry = |secret: &str, key: &str| fixture.api.get("secrets", secret).unwrap()["data"][key].take();
    let before = [entry("kv-ca", "tls.crt"), entry("kv-client", "tls.crt")];
    fixture.create_cluster(json!({ "replicas": 3 }));
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    fixture.settles(3).await;
    assert_eq!([entry("kv-peer", "ca.crt"), entry("kv-client", "tls.crt")], before);
    assert!(fixture.api.get("secrets", "kv-peer-ca").is_none());
}

#[tokio::test(start_paused = true)]
async fn objects_that_were_restored_without_owners_are_adopted() {
    let (fixture, _controller) = Fixture::serving(3).await;
    let user = json!({ "permissions": [{ "prefix": "/shop/" }] });
    fixture.create("QuorateUser", "quorateusers", "shop", user);
    let backup = json!({ "store": { "claim": "b" } });
    fixture.create("QuorateBackup", "quoratebackups", "b", backup);
    pass(60).await;
    for (resource, name) in [
        ("secrets", "shop-quorate"),
        ("deployments", "b-backup"),
        ("poddisruptionbudgets", "kv"),
        ("configmaps", "kv-cluster"),
    ] {
        let before = fixture.api.get(resource, name).unwrap();
        fixture.api.edit(resource, name, "velero", |object| {
            object["metadata"]["ownerReferences"] = Value::Null;
        });
        pass(60).await;
        let after = fixture.api.get(resource, name).unwrap();
        let owners = |object: &Value| object["metadata"]["ownerReferences"].clone();
        assert_eq!((owners(&after), &after["data"]), (owners(&before), &before["data"]));
    }

    fixture.api.edit("secrets", "shop-quorate", "other", |secret| {
        secret["metadata"]["ownerReferences"] = Value::Null;
        secret["data"] = json!({});
    });
    pass(60).await;
    assert!(fixture.progress("quorateusers", "shop").starts_with("NameTaken"));
}

#[tokio::test(start_paused = true)]
async fn a_secret_has_the_metadata_of_its_template_also_after_a_revocation() {
    let (fixture, _controller) = Fixture::serving(1).await;
    let template = json!({ "labels": { "a": "b" }, "annotations": { "replicate-to": "shop" } });
    let user = json!({ "permissions": [{ "prefix": "/shop/" }], "secretTemplate": template });
    fixture.create("QuorateUser", "quorateusers", "shop", user);
    let mut keys = Vec::new();
    for _ in 0..2 {
        pass(60).await;
        let secret = fixture.api.get("secrets", "shop-quorate").unwrap();
        assert_eq!(secret["metadata"]["labels"]["a"], "b");
        assert_eq!(secret["metadata"]["annotations"]["replicate-to"], "shop");
        keys.push(secret["data"]["tls.key"].clone());
        fixture.api.remove("secrets", "shop-quorate");
    }
    assert_ne!(keys[0], keys[1]);
}

#[tokio::test(start_paused = true)]
async fn a_revocation_without_the_ca_deletes_the_user() {
    let (fixture, _controller) = Fixture::serving(1).await;
    fixture.create(
        "QuorateUser",
        "quorateusers",
        "shop",
        json!({ "permissions": [{ "prefix": "/shop/" }] }),
    );
    pass(60).await;
    fixture.api.remove("secrets", "kv-ca");
    fixture.api.remove("secrets", "shop-quorate");
    pass(60).await;
    assert!(fixture.pods.changes().contains(&"delete user shop".to_owned()));
    assert!(fixture.api.get("secrets", "shop-quorate").is_none());
    let progress = fixture.progress("quorateusers", "shop");
    assert!(progress.contains("CertificateFault"), "{progress}");
}

#[tokio::test(start_paused = true)]
async fn a_backup_blocks_no_drain_and_rests_with_its_cluster() {
    let (fixture, _controller) = Fixture::serving(1).await;
    let backup = json!({ "store": { "claim": "b" } });
    fixture.create("QuorateBackup", "quoratebackups", "b", backup);
    pass(10).await;
    fixture.api.edit("quoratebackups", "b", "test", |backup| {
        backup["status"]["lastRestorableTime"] = seconds_ago(0).into();
    });
    for replicas in [0, 1] {
        fixture.create_cluster(json!({ "replicas": replicas }));
        pass(60).await;
        let deployment = fixture.api.get("deployments", "b-backup").unwrap();
        assert_eq!(deployment["spec"]["replicas"], replicas);
        assert!(!deployment.to_string().contains("emptyDir"));
        let progress = fixture.progress("quoratebackups", "b");
        assert_eq!(progress.starts_with("Hibernates"), replicas == 0, "{progress}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_has_stored_nothing_is_not_ready_at_zero_replicas() {
    let (fixture, _controller) = Fixture::serving(1).await;
    fixture.create_cluster(json!({ "replicas": 0 }));
    pass(60).await;
    fixture.create(
        "QuorateBackup",
        "quoratebackups",
        "b",
        json!({ "store": { "claim": "b" } }),
    );
    pass(600).await;
    let progress = fixture.progress("quoratebackups", "b");
    assert!(progress.starts_with("WaitsForCluster"), "{progress}");
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_has_failed_stays_so_at_zero_replicas() {
    let (fixture, _controller) = Fixture::serving(1).await;
    fixture.create(
        "QuorateBackup",
        "quoratebackups",
        "b",
        json!({ "store": { "claim": "b" } }),
    );
    fixture.api.edit("quoratebackups", "b", "test", |backup| {
        backup["status"]["lastRestorableTime"] = seconds_ago(7200).into();
    });
    pass(60).await;
    fixture.create_cluster(json!({ "replicas": 0 }));
    pass(600).await;
    let progress = fixture.progress("quoratebackups", "b");
    assert!(progress.contains("had failed when kv was scaled to zero"), "{progress}");
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_retries_fails_at_zero_replicas() {
    let (fixture, _controller) = Fixture::serving(1).await;
    fixture.create_cluster(json!({ "replicas": 0 }));
    fixture.create(
        "QuorateBackup",
        "quoratebackups",
        "b",
        json!({ "store": { "claim": "b" } }),
    );
    pass(60).await;
    fixture.api.edit("quoratebackups", "b", "test", |backup| {
        backup["status"]["lastRestorableTime"] = seconds_ago(0).into();
        backup["status"]["conditions"][0]["reason"] = "Retrying".into();
    });
    pass(60).await;
    let progress = fixture.progress("quoratebackups", "b");
    assert!(progress.starts_with("BackupFailed"), "{progress}");
}

#[tokio::test(start_paused = true)]
async fn a_warning_of_the_members_is_a_condition_of_a_ready_cluster() {
    let (fixture, _controller) = Fixture::serving(3).await;
    fixture.pods.warn_of(&["nothing compacts"]);
    pass(60).await;
    let message = fixture.condition("OutageAhead")["message"].take();
    assert_eq!(message, "kv-0, kv-1, kv-2: nothing compacts");
    assert_eq!(fixture.condition("Ready")["status"], "True");
    fixture.pods.warn_of(&[]);
    pass(60).await;
    assert!(fixture.condition("OutageAhead").is_null());
}
