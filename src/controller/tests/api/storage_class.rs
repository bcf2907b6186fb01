//! Members that move to another storage class.

use super::*;

fn classes(fixture: &Fixture) -> Vec<String> {
    let claims = fixture.api.all("persistentvolumeclaims");
    let class = |claim: &Value| {
        claim["spec"]["storageClassName"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    claims.iter().map(class).collect()
}

fn set_class(fixture: &Fixture, class: &str) {
    fixture.api.edit("quorateclusters", "kv", "kubectl", |cluster| {
        cluster["spec"]["storage"] = json!({ "className": class });
    });
}

#[tokio::test(start_paused = true)]
async fn members_move_one_at_a_time_although_the_controller_crashes_without_a_statefulset() {
    let (fixture, running) = Fixture::serving(3).await;
    let template = || fixture.api.get("statefulsets", "kv").unwrap()["spec"]["template"].take();
    fixture.create_cluster(json!({ "version": "7" }));
    pass(120).await;
    // Only the StatefulSet knows the image now.
    fixture.create_cluster(json!({}));
    pass(20).await;
    let before = template();
    let mut is_deleted = false;
    fixture.api.faults(move |call| {
        let is_write = call.resource == "statefulsets" && call.is_write();
        let fault = (is_write && is_deleted).then_some(Fault::Refused(503));
        is_deleted |= is_write && call.verb == "delete";
        fault
    });
    set_class(&fixture, "fast");
    pass(20).await;
    assert_eq!((fixture.replicas(), fixture.api.all("pods").len()), (0, 3));
    drop(running);
    fixture.api.heal();
    let _controller = controller(&fixture.api, &fixture.pods, "b");
    let is_done = || {
        assert!(fixture.pods.names().len() >= 2);
        classes(&fixture) == ["fast"; 3]
    };
    until("three new volumes", is_done, || fixture.condition("Ready").to_string()).await;
    fixture.settles(3).await;
    pass(10).await;
    assert_eq!(template(), before);
    assert_eq!(fixture.condition("Ready")["status"], "True");
    assert!(!fixture.pods.has_lost_quorum());
}

#[tokio::test(start_paused = true)]
async fn a_class_that_gives_no_volume_costs_one_member_until_it_is_corrected() {
    let fixture = Fixture::new();
    fixture.create_cluster(json!({ "storage": { "className": "slow" } }));
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    fixture.settles(3).await;
    pass(10).await;
    set_class(&fixture, "mistyped");
    pass(300).await;
    assert_eq!(classes(&fixture), ["mistyped", "slow", "slow"]);
    set_class(&fixture, "slow");
    fixture.settles(3).await;
    assert_eq!(classes(&fixture), ["slow"; 3]);
    assert!(!fixture.pods.has_lost_quorum());
}

#[tokio::test(start_paused = true)]
async fn the_only_copy_stays_and_so_does_a_claim_that_the_user_has_prepared() {
    let (fixture, _controller) = Fixture::serving(1).await;
    set_class(&fixture, "fast");
    pass(120).await;
    assert_eq!(classes(&fixture), [""]);
    assert!(fixture.condition("Ready").to_string().contains("at least 3 members"));

    let fixture = Fixture::new();
    fixture.create_cluster(json!({ "storage": { "className": "fast" } }));
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    fixture.settles(3).await;
    fixture
        .api
        .edit("persistentvolumeclaims", "data-kv-0", "kubectl", |claim| {
            claim["spec"]["storageClassName"] = "mine".into();
        });
    pass(120).await;
    assert_eq!(classes(&fixture), ["mine", "fast", "fast"]);
}

#[tokio::test(start_paused = true)]
async fn the_statefulset_of_an_earlier_release_stays_although_a_webhook_has_changed_its_claims() {
    let (fixture, _controller) = Fixture::serving(3).await;
    fixture.api.edit("statefulsets", "kv", "webhook", |set| {
        let template = &mut set["spec"]["volumeClaimTemplates"][0];
        template["metadata"]["annotations"] = json!({ "encrypted": "true" });
        template["spec"]["storageClassName"] = "standard".into();
    });
    pass(120).await;
    assert!(fixture.api.calls().iter().all(|call| call.verb != "delete"));
}

#[tokio::test(start_paused = true)]
async fn the_statefulset_stays_if_kubernetes_would_refuse_its_successor() {
    let (fixture, _controller) = Fixture::serving(3).await;
    fixture
        .api
        .faults(|call| (call.resource == "statefulsets" && call.verb == "create").then_some(Fault::Refused(422)));
    set_class(&fixture, "Fast_SSD");
    pass(60).await;
    assert_eq!(fixture.replicas(), 3);
    assert!(fixture.condition("Stalled").to_string().contains("Kubernetes refuses"));
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_cannot_move_still_grows() {
    let (fixture, _controller) = Fixture::serving(1).await;
    fixture
        .api
        .edit("persistentvolumeclaims", "data-kv-0", "kube", |claim| {
            claim["spec"]["resources"] = json!({ "requests": { "storage": "8Gi" } });
            claim["status"] = json!({ "phase": "Bound" });
        });
    fixture.api.edit("quorateclusters", "kv", "kubectl", |cluster| {
        cluster["spec"]["storage"] = json!({ "className": "fast", "size": "20Gi" });
    });
    pass(120).await;
    let claim = fixture.api.get("persistentvolumeclaims", "data-kv-0").unwrap();
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "20480Mi");
}
