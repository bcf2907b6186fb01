//! A continuous backup after ordinary events.

use std::time::{Duration, Instant};

use serde_json::json;

use super::backup::{back_up_continuously, remove_base_data, wait_backed_up, with_secret, with_store};
use super::nodes::Cordon;
use crate::kubectl::wait_for;
use crate::release::TIMEOUT;
use crate::servers::{Server, s3_credentials};
use crate::settings::Settings;

pub fn rotated_key(settings: &Settings) -> String {
    let mut s3 = Server::s3(settings);
    let release = with_secret(settings, "new-key", &json!({ "replicas": 1 }));
    back_up_continuously(&release);
    s3.change_s3_key("second-key");
    let shown = release.wait_reason("quoratebackup/kv", "BackupFailed").to_string();
    assert!(shown.contains("403"), "{shown}");
    release.secret("s3", &s3_credentials("second-key"));
    release.wait_reason("quoratebackup/kv", "Running");

    let location = s3.dir.join("backups/kv");
    remove_base_data(&location);
    wait_for("a new base", 2 * TIMEOUT, || {
        let mut lineages = std::fs::read_dir(&location).unwrap();
        std::fs::metadata(lineages.next().unwrap().unwrap().path().join("base-data")).map_err(|error| error.to_string())
    });
    release.wait_reason("quoratebackup/kv", "Running");
    release.put("state", "saved");
    release.plugin(&["backup", "kv", "--like=kv"]).unwrap();
    release.kubectl(&["delete", "quoratebackup/kv"]);
    with_store(&release, &["restore", "--yes"]).unwrap();
    release.assert_all_have(1, "state", "saved");
    "a new key, a lost base, and a backup on demand".to_owned()
}

pub fn lost_node(settings: &Settings) -> String {
    let _s3 = Server::s3(settings);
    let release = with_secret(settings, "backup-node", &json!({}));
    release.wait_healthy(3);
    back_up_continuously(&release);
    let node = release.kubectl(&[
        "get",
        "pods",
        "-l=quorate.io/workload=kv-backup",
        "-o=jsonpath={.items[0].spec.nodeName}",
    ]);
    let other = (0..3)
        .find(|ordinal| release.node_of(&format!("kv-{ordinal}")) != node)
        .unwrap();
    let revision = wait_backed_up(&release);
    settings.power("off", &node);
    let began = Instant::now();
    let resumed = std::panic::catch_unwind(|| {
        release.ctl(other, &["put", "state", "later"]);
        wait_for(
            "the backup to resume",
            Duration::from_secs(60).saturating_sub(began.elapsed()),
            || {
                let status = release.get(&["quoratebackup/kv"])?["status"].take();
                (status["lastRestorableRevision"].as_i64() > Some(revision))
                    .then_some(())
                    .ok_or(status.to_string())
            },
        );
        began.elapsed()
    });
    settings.power("on", &node);
    release.wait_healthy(3);
    format!("resumed after {} s", resumed.unwrap().as_secs())
}

pub fn outage(settings: &Settings) -> String {
    let _s3 = Server::s3(settings);
    let release = with_secret(settings, "outage", &json!({ "replicas": 1 }));
    back_up_continuously(&release);
    let cordon = Cordon::all();
    release.kubectl(&["delete", "pod", "kv-0"]);
    release.wait_reason("quoratebackup/kv", "Retrying");
    let shown = release.wait_reason("quoratebackup/kv", "BackupFailed").to_string();
    assert!(shown.contains("kv-client"), "{shown}");
    drop(cordon);
    release.put("state", "back");
    let began = Instant::now();
    wait_backed_up(&release);
    let resumed = began.elapsed();

    release.set_replicas(0);
    release.wait_reason("quoratebackup/kv", "Hibernates");
    release.set_replicas(1);
    release.put("state", "awake");
    wait_backed_up(&release);
    format!("resumed {} s after the cluster", resumed.as_secs())
}
