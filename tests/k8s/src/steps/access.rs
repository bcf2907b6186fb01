//! Changes of who may log in.

use serde_json::json;

use super::backup::{with_secret, with_store};
use crate::controller::{self, Replaced};
use crate::kubectl::{attempt, kubectl, wait_for};
use crate::release::{Release, TIMEOUT};
use crate::servers::Server;
use crate::settings::Settings;

pub fn password(settings: &Settings) -> String {
    let _s3 = Server::s3(settings);
    let open = with_secret(
        settings,
        "no-password",
        &json!({ "replicas": 1, "clients": { "mode": "Plaintext" } }),
    );
    let clients = json!({ "mode": "Plaintext", "rootPassword": { "secret": "pw" } });
    let release = with_secret(settings, "new-password", &json!({ "replicas": 1, "clients": clients }));
    release.secret("pw", &json!({ "password": "first" }));
    release.wait_status("AsWanted");
    release.wait_ready(1);
    let change = "-n new-password exec -i kv-0 -- etcdctl user passwd root --interactive=false";
    attempt("kubectl", &change.split(' ').collect::<Vec<_>>(), "second\n").unwrap();
    release.wait_status("AccessDenied");
    let refusal = release.plugin(&["recover", "kv", "--yes"]).unwrap_err();
    assert!(refusal.contains("have a leader"), "{refusal}");
    release.secret("pw", &json!({ "password": "second" }));
    release.wait_status("AsWanted");

    with_store(&release, &["backup"]).unwrap();
    open.exec("put state mine").unwrap();
    let refusal = with_store(&open, &["restore", "--yes"]).unwrap_err();
    assert!(refusal.contains("set clients.rootPassword"), "{refusal}");
    assert!(open.exec("get state").unwrap().contains("mine"));

    wait_for("the pod to get the password", 2 * TIMEOUT, || {
        release.plugin(&["status", "kv"])
    });
    let events = release.kubectl(&["get", "events"]);
    assert!(!events.contains("QuorumLost"), "{events}");
    "a changed password is no lost quorum; data that would lock the controller out are refused".to_owned()
}

pub fn deleted_users(settings: &Settings) -> String {
    let _s3 = Server::s3(settings);
    let _replaced = Replaced::begin();
    let release = with_secret(
        settings,
        "revoked",
        &json!({ "replicas": 1, "clients": { "requireAuth": true } }),
    );
    controller::deploy(settings, &["watchNamespaces={revoked}"]);
    for name in ["left", "stays"] {
        let limits = json!({ "leases": 7, "quotas": [{ "prefix": "/shop/", "size": "1.5M" }] });
        release.declare(
            "QuorateUser",
            name,
            json!({ "permissions": [{ "prefix": "/shop/" }], "limits": limits }),
        );
        release.wait_reason(&format!("quorateuser/{name}"), "Created");
    }
    let limits = release.ctl(0, &["limit", "list"]);
    for expected in ["0 B of 1.5 MB", "0 of 7", "QuorateUser left, QuorateUser stays"] {
        assert!(limits.contains(expected), "{limits}");
    }
    with_store(&release, &["backup"]).unwrap();
    release.declare(
        "QuorateUser",
        "stays",
        json!({ "permissions": [{ "prefix": "/other/" }] }),
    );
    release.kubectl(&["delete", "quorateuser/left"]);
    wait_for("the user to be deleted", TIMEOUT, || has_only_declared_users(&release));
    with_store(&release, &["restore", "--yes"]).unwrap();
    has_only_declared_users(&release).unwrap();
    assert!(!release.ctl(0, &["role", "get", "quorate.io/stays"]).contains("/shop/"));
    assert_eq!(release.ctl(0, &["limit", "list"]), "There are no limits.\n");
    kubectl(&["delete", "namespace", "revoked", "--timeout=150s"]);
    // The release deletes it again.
    kubectl(&["create", "namespace", "revoked"]);
    "a restore brings no deleted user back, and the namespace can be deleted".to_owned()
}

fn has_only_declared_users(release: &Release) -> Result<(), String> {
    let users = release.ctl(0, &["user", "list"]);
    (users == "root\nstays\n").then_some(()).ok_or(users)
}
