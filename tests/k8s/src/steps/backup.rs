//! Backups, and restores from all sources.

use std::path::Path;
use std::time::{Duration, Instant};

use quorate_kit::background;
use serde_json::{Value, json};

use crate::controller::Actions;
use crate::kubectl::{attempt, kubectl, wait_for};
use crate::release::{Release, TIMEOUT, finish};
use crate::servers::{self, ETCD_URL, Server, s3_credentials};
use crate::settings::Settings;

pub fn store(url: &str, secret: &str) -> Value {
    json!({ "url": url, "credentialsSecret": secret })
}

pub fn good_store() -> Value {
    store("s3://backups/kv", "s3")
}

pub fn restore(release: &Release, name: &str, from: &Value) {
    release.declare("QuorateRestore", name, json!({ "from": from, "replaceData": true }));
}

/// Waits until the backup has all writes up to now.
pub fn wait_backed_up(release: &Release) -> i64 {
    let response: Value = serde_json::from_str(&release.ctl(0, &["get", "x", "-w", "json"])).unwrap();
    let revision = response["header"]["revision"].as_i64();
    wait_for("the backup to catch up", 2 * TIMEOUT, || {
        let status = release.get(&["quoratebackup", "kv"])?["status"].take();
        (status["lastRestorableRevision"].as_i64() >= revision)
            .then_some(())
            .ok_or(status.to_string())
    });
    revision.unwrap()
}

/// Runs `kubectl quorate COMMAND kv` with the flags for [`good_store`].
pub fn with_store(release: &Release, command: &[&str]) -> Result<String, String> {
    release.plugin(&[command, &["kv", "--url=s3://backups/kv", "--credentials-secret=s3"]].concat())
}

pub fn from_good_store() -> Value {
    json!({ "backup": { "store": good_store() } })
}

/// A `QuorateCluster` with the Secret for [`good_store`].
pub fn with_secret(settings: &Settings, namespace: &str, spec: &Value) -> Release {
    let release = Release::of_object(settings, namespace, spec);
    release.secret("s3", &s3_credentials("correct-key"));
    release
}

pub fn back_up_continuously(release: &Release) {
    release.declare("QuorateBackup", "kv", json!({ "store": good_store() }));
    release.wait_reason("quoratebackup/kv", "Running");
}

pub fn disaster(settings: &Settings) -> String {
    let mut s3 = Server::s3(settings);
    let old = Release::install(settings, "disaster", &[]);
    old.secret("s3", &s3_credentials("correct-key"));
    old.declare(
        "QuorateBackup",
        "kv",
        json!({ "store": good_store(), "trialRestoreSchedule": "* * * * *" }),
    );
    old.wait_reason("quoratebackup/kv", "Running");
    assert!(old.kubectl(&["get", "quoratebackups"]).contains("RESTORABLE"));
    let load = old.load();
    load.wait_acknowledged(500);
    old.wait_reason("quoratebackup/kv", "Restored");
    let load = finish(load);

    // Each write is the time since `began`, so the restored value tells what was lost.
    let client = old.client().unwrap();
    let began = Instant::now();
    let writer = std::thread::spawn(move || {
        let mut last = None;
        loop {
            let client = client.clone();
            let now = began.elapsed().as_millis();
            match background::wait_for(async move { client.put("clock", now.to_string()).await }) {
                Ok(_) => last = Some(now),
                Err(_) => return last.unwrap(),
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    });
    std::thread::sleep(Duration::from_secs(12));
    // The store is away from here on, so that the backup's last upload does not hide what a disaster would lose.
    s3.kill();
    crate::process::kill(|args| args.contains(&"--initial-cluster-token=disaster/kv"));
    kubectl(&["delete", "namespace", "disaster", "--wait=false"]);
    let acknowledged = writer.join().unwrap();
    drop(old);

    let new = Release::install(settings, "disaster", &["bootstrap=restore"]);
    s3.restart();
    new.secret("s3", &s3_credentials("correct-key"));
    new.wait_status("AwaitsRestore");
    new.declare(
        "QuorateRestore",
        "kv",
        json!({ "from": { "backup": { "store": good_store() } } }),
    );
    let began = Instant::now();
    new.wait_reason("quoraterestore/kv", "Restored");
    let took = began.elapsed().as_secs();
    new.wait_members(3, TIMEOUT);
    let lost = acknowledged.saturating_sub(new.read("clock").unwrap().parse().unwrap());
    assert!(lost <= 10_000, "{lost} ms of writes are lost");
    format!("restored in {took} s, {lost} ms of writes lost; {load}")
}

pub fn in_place(settings: &Settings) -> String {
    let s3 = Server::s3(settings);
    let release = Release::of_object(settings, "in-place", &json!({}));
    release.secret("s3", &s3_credentials("correct-key"));
    release.secret("wrong", &s3_credentials("wrong-key"));
    release.declare("QuorateBackup", "kv", json!({ "store": good_store() }));
    release.declare(
        "QuorateBackup",
        "wrong",
        json!({ "store": store("s3://backups/other", "wrong") }),
    );
    release.wait_reason("quoratebackup/kv", "Running");
    release.put("state", "good");
    let revision = wait_backed_up(&release);
    release.put("state", "bad");
    let shown = release.wait_reason("quoratebackup/wrong", "BackupFailed").to_string();
    assert!(shown.contains("403"), "{shown}");
    release.kubectl(&["delete", "quoratebackup", "wrong"]);

    release
        .plugin(&["backup", "kv", "--url=s3://backups/damaged", "--credentials-secret=s3"])
        .unwrap();
    remove_base_data(&s3.dir.join("backups/damaged"));
    let members = release.ids();
    for (name, store, cause) in [
        ("credentials", store("s3://backups/kv", "wrong"), "403"),
        ("bucket", store("s3://missing/kv", "s3"), "NoSuchBucket"),
        ("damaged", store("s3://backups/damaged", "s3"), "is missing"),
    ] {
        restore(&release, name, &json!({ "backup": { "store": store } }));
        let shown = release
            .wait_reason(&format!("quoraterestore/{name}"), "RestoreFailed")
            .to_string();
        assert!(shown.contains(cause), "{shown}");
    }
    assert_eq!(
        (release.ids(), release.read("state").unwrap().as_str()),
        (members, "bad")
    );

    let actions = Actions::from_now(settings);
    restore(
        &release,
        "good",
        &json!({ "backup": { "store": good_store(), "revision": revision } }),
    );
    let steps = release.crash_until(actions, "quoraterestore/good", "Restored");
    release.assert_all_have(3, "state", "good");
    let restored_revision = wait_backed_up(&release);

    let previous = release.get(&["quoraterestore", "good"]).unwrap()["status"]["previousData"].take();
    restore(
        &release,
        "back",
        &json!({ "previous": { "pod": "kv-1", "name": previous } }),
    );
    release.wait_reason("quoraterestore/back", "Restored");
    release.assert_all_have(3, "state", "bad");
    assert!(wait_backed_up(&release) > restored_revision);
    let refusal = release.plugin(&["drop-previous", "kv", "--yes", &without_access_to_restores(&release)]);
    assert!(refusal.unwrap_err().contains("whether a restore is under way"));
    assert!(release.plugin(&["drop-previous", "kv"]).unwrap_err().contains("--yes"));
    assert!(
        release
            .plugin(&["drop-previous", "kv", "--yes"])
            .unwrap()
            .contains("kv-2: ")
    );
    assert!(release.plugin(&["drop-previous", "kv"]).unwrap().contains("no pod has"));
    format!("with a crash after each of {steps}")
}

/// The flag for a user who may run commands in the pods, but may not list restores.
fn without_access_to_restores(release: &Release) -> String {
    let resources = "--resource=statefulsets,pods,pods/exec";
    release.kubectl(&["create", "role", "exec", "--verb=get,list,create", resources]);
    release.kubectl(&["create", "rolebinding", "exec", "--role=exec", "--user=limited"]);
    let config = release.kubectl(&["config", "view", "--flatten", "--minify", "--output=json"]);
    let mut config: serde_json::Value = serde_json::from_str(&config).unwrap();
    config["users"][0]["user"]["as"] = "limited".into();
    let path = release.dir.join("limited.kubeconfig");
    std::fs::write(&path, config.to_string()).unwrap();
    format!("--kubeconfig={}", path.display())
}

/// MinIO keeps each object in a directory of its name.
pub fn remove_base_data(location: &Path) {
    for lineage in std::fs::read_dir(location).unwrap() {
        std::fs::remove_dir_all(lineage.unwrap().path().join("base-data")).unwrap();
    }
}

pub fn sources(settings: &Settings) -> String {
    let _etcd = Server::etcd(settings);
    let etcdctl = |command: &str| {
        let args: Vec<_> = ["--endpoints", ETCD_URL]
            .into_iter()
            .chain(command.split(' '))
            .collect();
        attempt(
            servers::tool_path(settings, "etcd/etcdctl").to_str().unwrap(),
            &args,
            "",
        )
    };
    // The claim and the member's volume must be on one Node, because both are local.
    let placement = json!({ "nodeSelector": { "kubernetes.io/hostname": "node1" } });
    let spec = json!({ "replicas": 1, "bootstrap": "Restore", "placement": placement });
    let release = Release::of_object(settings, "sources", &spec);
    release.wait_status("AwaitsRestore");
    let snapshot = release.dir.join("snapshot");
    for command in [
        "put state snapshot",
        &format!("snapshot save {}", snapshot.display()),
        "put state live",
    ] {
        etcdctl(command).unwrap();
    }
    etcdctl("user add root:secret")
        .and_then(|_| etcdctl("auth enable"))
        .unwrap();
    release.secret("etcd", &json!({ "password": "secret" }));
    let etcd = json!({ "endpoints": ETCD_URL, "rootPassword": { "secret": "etcd" }, "stopWrites": true });
    release.declare("QuorateRestore", "live", json!({ "from": { "etcd": etcd } }));
    release.wait_reason("quoraterestore/live", "Restored");
    assert!(
        release
            .ctl(0, &["get", "state", "-w", "json"])
            .contains(r#""mod_revision":3"#)
    );
    assert!(
        etcdctl("--user=root:secret put a 1")
            .unwrap_err()
            .contains("corrupt cluster")
    );

    let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    let metadata = json!({ "name": "data-backups" });
    release.apply_object(
        &json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim }),
    );
    let scheduled = json!({ "mode": "Scheduled", "schedule": "* * * * *", "store": { "claim": "data-backups" } });
    release.declare("QuorateBackup", "kv", scheduled);
    wait_backed_up(&release);
    release.kubectl(&["delete", "quoratebackup", "kv"]);
    let file = release.volume("backups").join("etcd.db");
    std::fs::write(file, std::fs::read(snapshot).unwrap()).unwrap();
    restore(
        &release,
        "snapshot",
        &json!({ "snapshot": { "claim": "data-backups", "path": "etcd.db" } }),
    );
    release.wait_reason("quoraterestore/snapshot", "Restored");
    release.assert_all_have(1, "state", "snapshot");
    release
        .plugin(&["restore", "kv", "--claim=data-backups", "--yes"])
        .unwrap();
    release.assert_all_have(1, "state", "live");
    "a running etcd, its snapshot, and a scheduled backup on a volume".to_owned()
}
