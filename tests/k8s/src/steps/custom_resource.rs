//! A cluster that is described by a `QuorateCluster`.

use serde_json::json;

use crate::controller::{self, Replaced};
use crate::kubectl::{kubectl, wait_for};
use crate::release::{NAME, Release, TIMEOUT, finish};
use crate::settings::Settings;

pub fn object(settings: &Settings) -> String {
    let spec = |size: &str| json!({"replicas": 1, "storage": {"size": size, "onDelete": "Delete"}});
    let release = Release::of_object(settings, "object", &spec("2Gi"));
    let created = release.wait_members(1, TIMEOUT);
    let load = release.load();
    let mut times = vec![format!("created in {:.1} s", created.as_secs_f32())];
    for members in [3, 1] {
        times.push(format!("→{members} {:.1} s", release.scale(members).as_secs_f32()));
        wait_for("the status to be right", TIMEOUT, || {
            let status = release.get(&["quoratecluster", NAME])?["status"].take();
            if status["readyReplicas"] == members && status["leader"].is_string() {
                Ok(())
            } else {
                Err(status.to_string())
            }
        });
    }
    release.kubectl(&["wait", "quoratecluster", NAME, "--for=condition=Ready", "--timeout=90s"]);
    let refused = release.try_apply(&spec("1Gi")).unwrap_err();
    assert!(refused.contains("volumes can't shrink"), "{refused}");
    let load = finish(load);

    release.kubectl(&["delete", "quoratecluster", NAME]);
    let (_, deleted) = wait_for("pods and volumes to be deleted", TIMEOUT, || {
        let left = release.get(&["pods,persistentvolumeclaims"])?;
        match left["items"].as_array().map(Vec::len) {
            Some(0) => Ok(()),
            _ => Err(left["items"].to_string()),
        }
    });
    format!(
        "{}, deleted in {:.1} s; {load}",
        times.join(", "),
        deleted.as_secs_f32()
    )
}

pub fn wake(settings: &Settings) -> String {
    let release = Release::of_object(settings, "wake", &json!({"replicas": 3}));
    release.wait_status("AsWanted");
    release.put("kept", "yes");
    release.set_replicas(0);
    release.wait_pods(0);
    release.set_replicas(1);
    let status = release.wait_status("kv-0 is starting");
    assert!(status.contains("scale to 3"), "{status}");
    release.set_replicas(3);
    release.assert_all_have(3, "kept", "yes");
    "3 members with their data".to_owned()
}

pub fn limited(settings: &Settings) -> String {
    let _replaced = Replaced::begin();
    let release = Release::of_object(settings, "limited", &json!({}));
    controller::deploy(settings, &["watchNamespaces={limited}"]);
    release.wait_status("AsWanted");
    release.apply(&json!({"server": {"extraFlags": ["--quota-backend-byte=1"]}}));
    release.wait_status("does not run: CrashLoopBackOff");
    release.apply(&json!({}));
    let back = release.wait_members(3, TIMEOUT);
    let events = release.kubectl(&["get", "events"]);
    assert!(!events.contains("which is not ready"), "{events}");

    // The finalizer must go before the controller's Role does.
    release.apply(&json!({"storage": {"onDelete": "Delete"}}));
    wait_for("the finalizer", TIMEOUT, || {
        let metadata = release.get(&["quoratecluster", NAME])?["metadata"].take();
        let is_set = metadata["finalizers"][0] == "quorate.io/volumes";
        is_set.then_some(()).ok_or_else(|| metadata.to_string())
    });
    kubectl(&["delete", "namespace", "limited", "--timeout=180s"]);
    // The release deletes it again.
    kubectl(&["create", "namespace", "limited"]);
    format!("back {:.1} s after the flag was corrected", back.as_secs_f32())
}
