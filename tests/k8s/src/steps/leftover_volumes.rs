//! Installations on the volumes that an earlier one has left.

use serde_json::json;

use crate::controller;
use crate::kubectl::{attempt, wait_for};
use crate::release::{NAME, Release, TIMEOUT, is_ready};
use crate::settings::Settings;

pub fn recreate(settings: &Settings) -> String {
    let release = Release::of_object(settings, "recreate", &json!({"replicas": 3}));
    release.wait_status("AsWanted");
    release.put("kept", "yes");
    let create_again = |lost: &str| {
        release.kubectl(&["delete", "quoratecluster", NAME]);
        release.wait_pods(0);
        release.kubectl(&["delete", "pvc", lost]);
        release.apply(&json!({"replicas": 1}));
    };
    create_again("data-kv-0");
    let status = release.wait_status("kv-0 waits until it can join");
    assert!(status.contains("scale to 3"), "{status}");
    assert!(!release.pods().unwrap().iter().any(is_ready), "an empty cluster serves");
    release.set_replicas(3);
    release.assert_all_have(3, "kept", "yes");

    create_again("--all");
    release.wait_members(1, TIMEOUT);
    assert_eq!(release.read("kept"), None);
    "the data stayed until all claims were deleted".to_owned()
}

/// Each of the two guards must hold without the other one, and without the controller.
pub fn refound(settings: &Settings) -> String {
    let values = ["replicaCount=3", "founders=1"];
    let release = Release::install(settings, "refound", &values);
    release.wait_members(3, TIMEOUT);
    release.put("kept", "yes");
    for has_binding in [false, true] {
        // The new kv-0 may share a Node. A loss during the move that follows would cost the quorum.
        release.wait_healthy(3);
        controller::stop();
        release.uninstall();
        release.wait_pods(0);
        release.kubectl(&["delete", "pvc", "data-kv-0"]);
        if has_binding {
            attempt("kubectl", &["apply", "-f", "-"], &release.helm("template", &values)).unwrap();
        } else {
            release.kubectl(&["delete", "configmap", "kv-cluster", "--ignore-not-found"]);
            release.helm("install", &values);
        }
        wait_for("kv-0 to find the old cluster", TIMEOUT, || {
            let log = attempt("kubectl", &["--namespace", &release.namespace, "logs", "kv-0"], "")?;
            assert!(!log.contains("ready to serve"), "kv-0 has founded a second cluster");
            if log.contains("its disk was lost") {
                Ok(())
            } else {
                Err(log)
            }
        });
        controller::start();
        release.assert_all_have(3, "kept", "yes");
    }
    "one cluster, with helm install and with helm template".to_owned()
}
