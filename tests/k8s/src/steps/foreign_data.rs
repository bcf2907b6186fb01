//! Volumes with the data of another history, and the runbook's advice for them.

use std::path::Path;

use serde_json::json;

use crate::kubectl::attempt;
use crate::release::Release;
use crate::settings::Settings;

/// Replaces the contents of `to`, as the restore of a volume snapshot does.
fn copy(from: &Path, to: &Path) {
    let script = r#"mkdir -p "$2" && find "$2" -mindepth 1 -delete && cp -a "$1/." "$2""#;
    attempt(
        "sh",
        &["-c", script, "sh", from.to_str().unwrap(), to.to_str().unwrap()],
        "",
    )
    .unwrap();
}

fn while_stopped(release: &Release, members: usize, change: impl FnOnce()) {
    release.set_replicas(0);
    release.wait_pods(0);
    change();
    release.set_replicas(members);
}

pub fn foreign(settings: &Settings) -> String {
    let release = Release::install(settings, "foreign", &[]);
    release.wait_healthy(3);
    release.put("history", "first");
    let saved = release.dir.join("saved");
    // The second cluster has the ids of the first, because it has the same flags.
    while_stopped(&release, 3, || {
        copy(&release.volume("kv-2"), &saved);
        release.kubectl(&["delete", "pvc", "--all"]);
        release.kubectl(&["delete", "configmap", "kv-cluster"]);
    });
    release.wait_healthy(3);
    release.put("history", "second");

    while_stopped(&release, 3, || copy(&saved, &release.volume("kv-2")));
    release.wait_status("OtherHistory");
    release.delete_with_claim("kv-2");
    release.wait_healthy(3);
    release.assert_all_have(3, "history", "second");

    // One member continues alone, although the others have a quorum. It would refuse if it could reach them.
    let force = r#"{"data":{"ETCD_FORCE_NEW_CLUSTER_MEMBER":"kv-2"}}"#;
    crate::controller::stop();
    release.kubectl(&["patch", "configmap", "kv-cluster", "--patch", force]);
    let firewall = release.block("kv-2", 2380);
    release.kubectl(&["delete", "pod", "kv-2"]);
    release.wait_ready(3);
    release.ctl(2, &["put", "history", "third"]);
    crate::controller::start();
    release.wait_status("SplitBrain");
    for group in [0, 2] {
        let file = release.dir.join(format!("snapshot-{group}"));
        release.ctl(group, &["snapshot", "save", file.to_str().unwrap()]);
    }
    release.uninstall();
    release.wait_pods(0);
    drop(firewall);
    release.kubectl(&["delete", "configmap/kv-cluster", "pvc/data-kv-2"]);
    release.helm("install", &[]);
    release.wait_healthy(3);
    release.assert_all_have(3, "history", "second");
    "OtherHistory, SplitBrain".to_owned()
}

/// As Velero restores a namespace under another name.
pub fn copied(settings: &Settings) -> String {
    let [live, drill] = ["copied-live", "copied-drill"].map(|name| Release::of_object(settings, name, &json!({})));
    live.wait_healthy(3);
    live.put("who", "production");
    // Its first cluster only provides the volumes.
    drill.wait_healthy(3);
    drill.kubectl(&["delete", "quoratecluster/kv", "--cascade=foreground"]);
    drill.wait_pods(0);
    drill.kubectl(&["delete", "secrets,configmaps", "--all"]);
    for pod in ["kv-0", "kv-1", "kv-2"] {
        copy(&live.volume(pod), &drill.volume(pod));
    }
    let secrets = live.get(&["secrets"]).unwrap()["items"].as_array().unwrap().clone();
    for mut object in secrets
        .into_iter()
        .chain([live.get(&["configmap/kv-cluster"]).unwrap()])
    {
        let metadata = object["metadata"].as_object_mut().unwrap();
        metadata.retain(|field, _| ["name", "labels", "annotations"].contains(&field.as_str()));
        drill.apply_object(&object);
    }
    let starts = live.starts();
    drill.apply(&json!({}));
    drill.wait_status("may be a copy");
    drill.plugin(&["recover", "kv", "--yes"]).unwrap();
    drill.wait_healthy(3);
    drill.assert_all_have(3, "who", "production");
    drill.put("who", "drill");
    live.assert_all_have(3, "who", "production");
    assert_eq!(live.starts(), starts);
    "the copy waits, and is recovered as a cluster of its own".to_owned()
}
