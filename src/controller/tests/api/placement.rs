//! Volumes that outlive their claims, and members that move.

use super::*;

const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";

/// A cluster that serves from volumes whose class deletes them.
pub async fn with_volumes(replicas: u64, storage: Value) -> (Fixture, Running) {
    let (fixture, controller) = Fixture::serving(replicas).await;
    fixture.create_cluster(json!({ "replicas": replicas, "storage": storage }));
    for ordinal in 0..replicas {
        let claim = format!("data-kv-{ordinal}");
        let reference = json!({ "namespace": "prod", "name": claim, "uid": claim_uid(&fixture, &claim) });
        let spec = json!({ "persistentVolumeReclaimPolicy": "Delete", "claimRef": reference });
        let volume = json!({ "metadata": { "name": format!("pv-{ordinal}") }, "spec": spec });
        fixture.api.put("", VOLUMES, "kube", volume);
    }
    pass(40).await;
    (fixture, controller)
}

fn claim_uid(fixture: &Fixture, name: &str) -> Value {
    fixture.api.get(CLAIMS, name).unwrap()["metadata"]["uid"].take()
}

fn policy(fixture: &Fixture, ordinal: u32) -> Value {
    fixture.api.get(VOLUMES, &format!("pv-{ordinal}")).unwrap()["spec"]["persistentVolumeReclaimPolicy"].take()
}

fn delete_claim(fixture: &Fixture, ordinal: u32) {
    fixture.api.remove(CLAIMS, &format!("data-kv-{ordinal}"));
    fixture.api.edit(VOLUMES, &format!("pv-{ordinal}"), "kube", |volume| {
        volume["status"] = json!({ "phase": "Released" })
    });
}

#[tokio::test(start_paused = true)]
async fn the_volume_of_a_sole_member_outlives_its_claim_and_is_named() {
    let (fixture, _controller) = with_volumes(1, json!({})).await;
    delete_claim(&fixture, 0);
    pass(120).await;
    assert_eq!(policy(&fixture, 0), "Retain");
    let available = fixture.condition("Available").to_string();
    assert!(available.contains("pv-0 of data-kv-0"), "{available}");
}

#[tokio::test(start_paused = true)]
async fn only_the_history_that_a_volume_has_held_releases_it() {
    for (lineage, expected) in [("a1", "Delete"), ("b2", "Retain")] {
        let (fixture, _controller) = with_volumes(3, json!({})).await;
        let set_lineage =
            |lineage| (0..3).for_each(|ordinal| fixture.pods.set_lineage(&format!("kv-{ordinal}"), lineage));
        set_lineage("a1");
        pass(10).await;
        delete_claim(&fixture, 2);
        set_lineage(lineage);
        pass(120).await;
        assert_eq!(
            [0, 1, 2].map(|ordinal| policy(&fixture, ordinal)),
            ["Retain", "Retain", expected]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_volume_in_which_a_recovery_has_set_data_aside_is_not_released() {
    for (superseded, expected) in [("a0", "Delete"), ("a1", "Retain")] {
        let (fixture, _controller) = with_volumes(3, json!({})).await;
        let set_lineage =
            |lineage| (0..3).for_each(|ordinal| fixture.pods.set_lineage(&format!("kv-{ordinal}"), lineage));
        set_lineage("a1");
        pass(40).await;
        // The second change is a restore, which clears the list.
        for (superseded, lineage) in [(superseded, "b2"), ("", "c3")] {
            fixture
                .api
                .edit("configmaps", "kv-cluster", "quorate-controller", |binding| {
                    binding["data"]["ETCD_SUPERSEDED_LINEAGES"] = superseded.into();
                });
            set_lineage(lineage);
            pass(40).await;
        }
        delete_claim(&fixture, 2);
        pass(120).await;
        assert_eq!(policy(&fixture, 2), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_bound_volume_is_retained_again_and_a_refusal_stops_no_other_work() {
    let (fixture, _controller) = with_volumes(1, json!({})).await;
    fixture
        .api
        .faults(|call| (call.resource == VOLUMES && call.is_write()).then_some(Fault::Refused(422)));
    fixture.api.edit(VOLUMES, "pv-0", "kubectl", |volume| {
        volume["spec"]["persistentVolumeReclaimPolicy"] = "Delete".into()
    });
    fixture.create_cluster(json!({ "replicas": 3 }));
    fixture.settles(3).await;
    fixture.api.heal();
    pass(40).await;
    assert_eq!(policy(&fixture, 0), "Retain");
}

#[tokio::test(start_paused = true)]
async fn volumes_that_are_to_go_with_their_cluster_are_retained_until_then() {
    let (fixture, _controller) = with_volumes(3, json!({ "onDelete": "Delete" })).await;
    let mut earlier = fixture.api.get(VOLUMES, "pv-0").unwrap();
    earlier["metadata"]["name"] = "pv-9".into();
    earlier["metadata"]["annotations"]["quorate.io/history"] = "earlier/c1/a1".into();
    earlier["spec"]["claimRef"]["uid"] = "earlier".into();
    fixture.api.put("", VOLUMES, "kube", earlier);
    let mut rescued = fixture.api.get(VOLUMES, "pv-0").unwrap();
    rescued["metadata"]["name"] = "pv-8".into();
    rescued["spec"]["claimRef"] = json!({ "namespace": "prod", "name": "data-kv2-0", "uid": "other" });
    fixture.api.put("", VOLUMES, "kube", rescued);
    delete_claim(&fixture, 1);
    delete_claim(&fixture, 2);
    pass(120).await;
    let policies = || [0, 1, 2, 8, 9].map(|ordinal| policy(&fixture, ordinal));
    assert_eq!(policies(), ["Retain"; 5]);
    fixture.api.request_deletion("quorateclusters", "kv");
    pass(10).await;
    assert_eq!(policies(), ["Delete", "Delete", "Delete", "Retain", "Retain"]);
}

#[tokio::test(start_paused = true)]
async fn a_refused_release_holds_up_no_deletion() {
    let (fixture, _controller) = with_volumes(1, json!({ "onDelete": "Delete" })).await;
    fixture
        .api
        .faults(|call| (call.resource == VOLUMES && call.is_write()).then_some(Fault::Refused(422)));
    fixture.api.request_deletion("quorateclusters", "kv");
    pass(30).await;
    assert!(fixture.api.get("quorateclusters", "kv").is_none());
    assert_eq!(policy(&fixture, 0), "Retain");
}

#[tokio::test(start_paused = true)]
async fn a_member_leaves_a_shared_node_once_another_can_take_it() {
    let (fixture, _controller) = Fixture::serving(3).await;
    fixture
        .api
        .edit("pods", "kv-2", "kube", |pod| pod["spec"]["nodeName"] = "node-1".into());
    let put_node = |spec: Value| {
        let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
        fixture.api.put(
            "",
            "nodes",
            "kube",
            json!({ "metadata": { "name": "node-2" }, "spec": spec, "status": status }),
        );
    };
    for spec in [
        json!({ "unschedulable": true }),
        json!({ "taints": [{ "key": "gpu", "effect": "NoSchedule" }] }),
    ] {
        put_node(spec);
        pass(60).await;
        assert_eq!(fixture.condition("Ready")["status"], "True");
    }

    put_node(json!({}));
    pass(60).await;
    assert_eq!(fixture.condition("Ready")["reason"], "QuorumOnOneNode");
    assert_eq!(fixture.pods.changes(), [""; 0], "nothing would provide a new volume");

    // A restore that stays in Git never ends.
    let from = json!({ "backup": { "store": { "url": "s3://b/kv" } } });
    fixture.create("QuorateRestore", "quoraterestores", "seed", json!({ "from": from }));
    pass(10).await;
    assert!(
        fixture
            .progress("quoraterestores", "seed")
            .starts_with("ClusterHasData")
    );
    let old = claim_uid(&fixture, "data-kv-2");
    fixture.api.edit(CLAIMS, "data-kv-2", "kube", |claim| {
        claim["metadata"]["annotations"]["volume.kubernetes.io/storage-provisioner"] = "driver".into();
    });
    pass(120).await;
    fixture.settles(3).await;
    assert_ne!(claim_uid(&fixture, "data-kv-2"), old);
    assert_eq!(fixture.pods.changes()[0], "remove 3");
}
