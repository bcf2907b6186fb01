//! What Helm and `kubectl` report about a rollout, and what a rollback keeps.

use crate::kubectl::{attempt, wait_for};
use crate::release::{NAME, Release, TIMEOUT, finish};
use crate::settings::Settings;

pub fn rollback(settings: &Settings) -> String {
    // The second way is that of Helm 3.
    for (namespace, apply) in [
        ("rollback", "--server-side=true"),
        ("rollback-merge", "--server-side=false"),
    ] {
        let release = Release::empty_namespace(settings, namespace, "statefulset");
        let helm = |command: &str| release.try_helm(&format!("{command} {apply}"));
        helm("install --wait --set=replicaCount=1").unwrap();
        release.wait_status("AsWanted");
        release.scale(3);
        release.wait_status("AsWanted: 3");
        let members = release.ids();
        let load = release.load();
        let failed = helm("upgrade --rollback-on-failure --timeout=25s --set=replicaCount=1,extraArgs={--mistyped}")
            .unwrap_err();
        assert!(
            failed.contains("rolled back") || failed.contains("rolling back"),
            "{failed}"
        );
        release.wait_members(3, 2 * TIMEOUT);
        release.kubectl(&["rollout", "status", "statefulset/kv", "--timeout=120s"]);
        assert_eq!(release.ids(), members, "a rollback must remove no member");
        finish(load);

        helm("upgrade --wait --set=replicaCount=4").unwrap();
        release.wait_members(4, TIMEOUT);
        release.scale(3);
        helm("upgrade --set=replicaCount=4").unwrap();
        assert_eq!(release.get(&["statefulset", NAME]).unwrap()["spec"]["replicas"], 3);
        helm("upgrade --set=replicaCount=1").unwrap();
        release.wait_members(1, TIMEOUT);
    }
    "with a server-side apply and with a three-way merge".to_owned()
}

pub fn template(settings: &Settings) -> String {
    let release = Release::empty_namespace(settings, "template", "statefulset");
    let apply = |tag: &str| {
        let objects = release.helm("template", &["replicaCount=1", tag]);
        attempt("kubectl", &["apply", "-f", "-"], &objects).unwrap();
    };
    apply("image.tag=test");
    release.wait_status("AsWanted");
    release.scale(3);
    release.wait_status("AsWanted: 3");
    let members = release.ids();
    apply("image.tag=next");
    wait_for("three pods again", TIMEOUT, || {
        match release.get(&["statefulset", NAME])?["spec"]["replicas"].take() {
            replicas if replicas == 3 => Ok(()),
            replicas => Err(replicas.to_string()),
        }
    });
    release.wait_image("next");
    release.wait_members(3, TIMEOUT);
    assert_eq!(release.ids(), members, "the members must be the same");
    "a new image, and the same three members".to_owned()
}
