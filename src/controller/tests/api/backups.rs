//! The health of backups whose Jobs do not start or do not end.

use std::collections::BTreeSet;

use serde_json::json;

use crate::fake_api::seconds_ago;
use crate::{Fixture, pass};

/// Returns the permissions that the controller has used.
pub async fn report_job_without_pod() -> BTreeSet<(String, String, &'static str)> {
    let (fixture, _controller) = Fixture::serving(1).await;
    let declare = |account: &str| {
        let store = json!({ "url": "az://b/kv", "serviceAccountName": account });
        fixture.create(
            "QuorateBackup",
            "quoratebackups",
            "a",
            json!({ "store": store, "mode": "Scheduled", "schedule": "@daily" }),
        );
    };
    declare("missing");
    pass(20).await;
    assert!(fixture.progress("quoratebackups", "a").starts_with("Starting"));
    fixture.end_job("a-backup", 0, &json!({ "time": seconds_ago(0) }).to_string());
    pass(20).await;
    assert!(fixture.progress("quoratebackups", "a").starts_with("Scheduled"));
    let mut job = fixture.api.get("cronjobs", "a-backup").unwrap()["spec"]["jobTemplate"].take();
    job["metadata"]["labels"] = job["spec"]["template"]["metadata"]["labels"].clone();
    assert_eq!(job["metadata"]["labels"]["azure.workload.identity/use"], "true");
    job["metadata"]["name"] = "a-backup-1".into();
    job["metadata"]["namespace"] = "prod".into();
    job["metadata"]["creationTimestamp"] = seconds_ago(60).into();
    fixture.api.put("batch", "jobs", "kube", job);
    let event = json!({ "metadata": { "name": "e", "namespace": "prod" }, "involvedObject": {}, "count": 3, "message": "no such account" });
    fixture.api.put("", "events", "kube", event);
    pass(20).await;
    assert_eq!(
        fixture.progress("quoratebackups", "a"),
        "BackupFailed: the Job a-backup-1 has no pod: no such account"
    );
    fixture.api.edit("quoratebackups", "a", "kubectl", |backup| {
        backup["spec"]["store"]["serviceAccountName"] = "corrected".into()
    });
    pass(20).await;
    assert!(fixture.api.all("jobs").is_empty(), "it would block the next run");
    fixture.api.permissions()
}

#[tokio::test(start_paused = true)]
async fn a_job_without_a_pod_is_reported_until_it_is_corrected() {
    report_job_without_pod().await;
}

#[tokio::test(start_paused = true)]
async fn a_schedule_that_kubernetes_skips_is_overdue() {
    let (fixture, _controller) = Fixture::serving(1).await;
    let spec = json!({ "store": { "claim": "b" }, "mode": "Scheduled", "schedule": "@hourly" });
    fixture.create("QuorateBackup", "quoratebackups", "a", spec);
    for (age, reason) in [(3700, "Scheduled"), (7200, "Overdue")] {
        fixture.api.edit("quoratebackups", "a", "test", |backup| {
            backup["status"]["lastRestorableTime"] = seconds_ago(age).into()
        });
        pass(20).await;
        assert!(fixture.progress("quoratebackups", "a").starts_with(reason));
    }
    fixture.api.edit("quoratebackups", "a", "kubectl", |backup| {
        backup["spec"]["store"]["claim"] = "other".into()
    });
    pass(20).await;
    let status = fixture.api.get("quoratebackups", "a").unwrap()["status"].take();
    assert!(status["lastRestorableTime"].is_null(), "the new location is empty");
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_sidecar_keeps_running_is_reported_and_ended() {
    let (fixture, _controller) = Fixture::serving(1).await;
    for (name, exit_code, reason) in [("good", 0, "Completed"), ("bad", 1, "BackupFailed")] {
        fixture.create(
            "QuorateBackup",
            "quoratebackups",
            name,
            json!({ "store": { "claim": name }, "mode": "Once" }),
        );
        pass(20).await;
        let job = format!("{name}-backup");
        fixture.end_job(&job, exit_code, r#"{"time":"2026-01-01T00:00:00Z"}"#);
        fixture.api.edit("jobs", &job, "kube", |job| job["status"] = json!({}));
        fixture.api.edit("pods", &format!("{job}-x"), "kube", |pod| {
            let containers = pod["status"]["containerStatuses"].as_array_mut().unwrap();
            containers.push(json!({ "name": "proxy", "state": { "running": {} } }));
        });
        pass(60).await;
        assert!(fixture.progress("quoratebackups", name).starts_with(reason));
        assert!(
            fixture
                .api
                .get("quoratebackups", name)
                .unwrap()
                .to_string()
                .contains("the sidecar proxy")
        );
        assert!(fixture.api.all("jobs").is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_follows_only_a_template_with_which_a_member_serves() {
    let (fixture, _controller) = Fixture::serving(3).await;
    fixture.create(
        "QuorateBackup",
        "quoratebackups",
        "a",
        json!({ "store": { "claim": "backups" } }),
    );
    pass(20).await;
    let image = || {
        fixture.api.get("deployments", "a-backup").unwrap()["spec"]["template"]["spec"]["containers"][0]["image"].take()
    };
    let before = image();
    // No pod can be replaced.
    fixture
        .api
        .faults(|call| (call.verb == "delete").then_some(crate::Fault::Refused(503)));
    fixture.create_cluster(json!({ "image": "new" }));
    pass(30).await;
    fixture.api.edit("quoratebackups", "a", "kubectl", |backup| {
        backup["spec"]["retention"] = "7d".into()
    });
    pass(30).await;
    assert!(
        fixture
            .api
            .get("deployments", "a-backup")
            .unwrap()
            .to_string()
            .contains("--retention=7d")
    );
    assert_eq!(image(), before);
    fixture.api.heal();
    pass(120).await;
    assert_eq!(image(), "new");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_degraded_while_its_backup_has_stalled() {
    let (fixture, _controller) = Fixture::serving(1).await;
    fixture
        .api
        .faults(|call| (call.resource == "deployments").then_some(crate::Fault::Refused(403)));
    fixture.create(
        "QuorateBackup",
        "quoratebackups",
        "a",
        json!({ "store": { "claim": "backups" } }),
    );
    pass(60).await;
    assert_eq!(fixture.condition("Ready")["reason"], "NotBackedUp");
    fixture.api.heal();
    pass(60).await;
    assert_eq!(fixture.condition("Ready")["status"], "True");
}
