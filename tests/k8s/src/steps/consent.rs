//! Restores that must not replace data.

use serde_json::json;

use super::backup::{back_up_continuously, from_good_store, restore, wait_backed_up, with_secret, with_store};
use crate::release::{Release, TIMEOUT};
use crate::servers::{Server, s3_credentials};
use crate::settings::Settings;

pub fn used(settings: &Settings) -> String {
    let _s3 = Server::s3(settings);
    let release = with_secret(settings, "consent", &json!({}));
    release.wait_healthy(3);
    release.put("state", "old");
    with_store(&release, &["backup"]).unwrap();
    let error = release
        .plugin(&[
            "restore",
            "kv",
            "--url=s3://backups/kv",
            "--credentials-secret=late",
            "--yes",
        ])
        .unwrap_err();
    assert!(
        error.contains("not found") && error.contains("have not changed"),
        "{error}"
    );
    release.secret("late", &s3_credentials("correct-key"));
    assert_eq!(
        release.get(&["quoraterestores"]).unwrap()["items"][0]["status"]["phase"],
        "Failed"
    );

    restore(&release, "once", &from_good_store());
    let status = release.wait_reason("quoraterestore/once", "Restored");
    release.put("state", "new");
    // The Job's finished pod would pin this claim.
    let first = status["pod"].as_str().unwrap();
    let member = release.ids()[first];
    release.delete_with_claim(first);
    release.wait_replaced(first, member, TIMEOUT);

    let mut export = release.get(&["quoraterestore/once"]).unwrap();
    export["metadata"] = json!({ "name": "copy", "annotations": export["metadata"]["annotations"] });
    release.kubectl(&["delete", "quoraterestore/once"]);
    release.apply_object(&export);
    restore(&release, "once", &from_good_store());
    release.declare("QuorateRestore", "seed", json!({ "from": from_good_store() }));
    for (name, reason) in [
        ("copy", "ConsentUsed"),
        ("once", "ConsentUsed"),
        ("seed", "ClusterHasData"),
    ] {
        release.wait_reason(&format!("quoraterestore/{name}"), reason);
    }
    release.plugin(&["drop-previous", "kv", "--yes"]).unwrap();
    release.assert_all_have(3, "state", "new");
    "a failed, an exported and a repeated restore change nothing".to_owned()
}

pub fn retained(settings: &Settings) -> String {
    let _s3 = Server::s3(settings);
    let release = with_secret(settings, "retained", &json!({}));
    release.wait_healthy(3);
    release.put("state", "old");
    with_store(&release, &["backup"]).unwrap();
    release.put("state", "new");
    release.kubectl(&["delete", "quoratecluster/kv", "--cascade=foreground"]);
    release.kubectl(&["delete", "configmap/kv-cluster", "pvc/data-kv-0"]);

    release.declare("QuorateRestore", "seed", json!({ "from": from_good_store() }));
    restore(&release, "from-git", &from_good_store());
    release.apply(&json!({ "bootstrap": "Restore" }));
    release.wait_reason("quoraterestore/seed", "ClusterHasData");
    release.wait_reason("quoraterestore/from-git", "ConsentExpired");
    release.assert_all_have(3, "state", "new");
    "two retained volumes serve, and the empty one joins".to_owned()
}

pub fn histories(settings: &Settings) -> String {
    let _s3 = Server::s3(settings);
    let production = with_secret(settings, "production", &json!({ "replicas": 1 }));
    back_up_continuously(&production);
    production.put("who", "production");
    wait_backed_up(&production);

    let drill = with_secret(settings, "rehearsal", &json!({ "replicas": 1 }));
    drill.declare("QuorateBackup", "kv", json!({ "store": super::backup::good_store() }));
    let refusal = drill.wait_reason("quoratebackup/kv", "BackupFailed").to_string();
    assert!(refusal.contains("another history"), "{refusal}");
    drill.plugin(&["restore", "kv", "--like=kv", "--yes"]).unwrap();
    drill.assert_all_have(1, "who", "production");
    drill.put("who", "drill");
    crate::kubectl::wait_for("the refusal of the drill's backup", crate::release::TIMEOUT, || {
        let status = drill.get(&["quoratebackup/kv"])?["status"].to_string();
        if status.contains("may still run") {
            Ok(())
        } else {
            Err(status)
        }
    });
    drill.wait_status("NotBackedUp");
    drop(drill);

    production.put("later", "yes");
    wait_backed_up(&production);
    production.plugin(&["restore", "kv", "--like=kv", "--yes"]).unwrap();
    production.assert_all_have(1, "who", "production");
    "neither an empty cluster nor a rehearsal becomes the latest state".to_owned()
}

pub fn withdrawn(settings: &Settings) -> String {
    let release = Release::of_object(settings, "withdrawn", &json!({ "bootstrap": "Restore" }));
    release.wait_status("AwaitsRestore");
    let refusal = release.plugin(&["recover", "kv", "--yes"]).unwrap_err();
    assert!(refusal.contains("no pod reports any data"), "{refusal}");
    let refusal = release.plugin(&["backup", "vk", "--claim=backups"]).unwrap_err();
    assert!(refusal.contains("not found"), "{refusal}");
    release.apply(&json!({}));
    release.wait_healthy(3);
    "the waiting pods found an empty cluster".to_owned()
}
