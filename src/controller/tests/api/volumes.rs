//! Volumes that outlive their cluster, and the proof that the controller needs before it deletes one.

use quorate_controller::objects::names;

use super::*;

const CLAIMS: &str = "persistentvolumeclaims";

fn put_claim(fixture: &Fixture, name: &str, labels: Value) {
    let meta = json!({ "name": name, "namespace": "prod", "labels": labels });
    fixture.api.put("", CLAIMS, "kubectl", json!({ "metadata": meta }));
}

fn founders(fixture: &Fixture) -> usize {
    let map = fixture.api.get("configmaps", "kv-founders").unwrap();
    map["data"]["ETCD_INITIAL_CLUSTER"].as_str().unwrap().split(',').count()
}

fn is_bound(fixture: &Fixture) -> bool {
    fixture.api.get("configmaps", "kv-cluster").is_some()
}

#[tokio::test(start_paused = true)]
async fn an_object_that_is_created_again_smaller_keeps_the_old_volumes() {
    for has_binding in [true, false] {
        let (fixture, _controller) = Fixture::serving(3).await;
        fixture.api.remove("quorateclusters", "kv");
        fixture.api.remove(CLAIMS, "data-kv-0");
        if !has_binding {
            fixture.api.remove("configmaps", "kv-cluster");
        }
        let old = fixture.api.all(CLAIMS);
        fixture.create_cluster(json!({ "replicas": 1, "storage": { "onDelete": "Delete" } }));
        pass(300).await;
        assert_eq!(founders(&fixture), 3);
        let (kind, text) = if has_binding {
            ("Available", "scale to 3")
        } else {
            ("Progressing", "The unused volumes of kv-1, kv-2 are kept")
        };
        assert!(
            fixture.condition(kind).to_string().contains(text),
            "{}",
            fixture.condition(kind)
        );
        fixture.api.request_deletion("quorateclusters", "kv");
        pass(10).await;
        assert_eq!(fixture.api.all(CLAIMS), old);
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_without_labels_is_found_among_many() {
    let fixture = Fixture::new();
    (0..250).for_each(|number| put_claim(&fixture, &format!("data-app-{number}"), json!({})));
    put_claim(&fixture, "data-kv-4", json!({}));
    fixture.create_cluster(json!({ "replicas": 0 }));
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    pass(5).await;
    assert_eq!(founders(&fixture), 5);
}

#[tokio::test(start_paused = true)]
async fn the_binding_lives_as_long_as_the_last_claim() {
    let fixture = Fixture::new();
    fixture.install(1);
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    pass(10).await;
    // As an earlier release has created it.
    fixture.api.edit("configmaps", "kv-cluster", names::MANAGER, |map| {
        map["metadata"]["ownerReferences"].as_array_mut().unwrap().truncate(1);
    });
    fixture.scale(3);
    fixture.settles(3).await;
    fixture.api.remove("statefulsets", "kv");
    for claim in ["data-kv-0", "data-kv-1", "data-kv-2"] {
        assert!(is_bound(&fixture), "{claim} exists");
        fixture.api.remove(CLAIMS, claim);
    }
    assert!(!is_bound(&fixture));
}

#[tokio::test(start_paused = true)]
async fn a_fresh_start_waits_until_the_old_binding_is_deleted() {
    let (fixture, _controller) = Fixture::serving(1).await;
    fixture.api.remove("quorateclusters", "kv");
    fixture.api.edit(CLAIMS, "data-kv-0", "kubectl", |claim| {
        claim["metadata"]["deletionTimestamp"] = json!("2026-12-23T00:00:00Z");
    });
    fixture.create_cluster(json!({ "replicas": 1 }));
    pass(10).await;
    assert_eq!(fixture.replicas(), 0);
    fixture.api.remove(CLAIMS, "data-kv-0");
    pass(60).await;
    assert_eq!((fixture.replicas(), is_bound(&fixture)), (1, false));
}

#[tokio::test(start_paused = true)]
async fn a_volume_is_deleted_only_by_the_history_that_removed_its_member() {
    for (lineage, left) in [("a1", 1), ("b2", 3)] {
        let (fixture, _controller) = Fixture::serving(3).await;
        fixture.pods.set_lineage("kv-0", "a1");
        fixture
            .api
            .faults(|call| (call.verb == "delete").then_some(Fault::Refused(503)));
        fixture.create_cluster(json!({ "replicas": 1 }));
        fixture.settles(1).await;
        fixture.pods.set_lineage("kv-0", lineage);
        fixture.api.heal();
        pass(120).await;
        assert_eq!(fixture.api.all(CLAIMS).len(), left, "{lineage}");
    }
}

#[tokio::test(start_paused = true)]
async fn two_clusters_under_one_name_are_reported_and_left_alone() {
    let by_members: fn(&FakePods) = |pods| pods.separate("kv-0");
    let by_lineage: fn(&FakePods) = |pods| {
        for (pod, lineage) in [("kv-0", "b2"), ("kv-1", "a1"), ("kv-2", "a1")] {
            pods.set_lineage(pod, lineage);
        }
    };
    for split in [by_members, by_lineage] {
        let (fixture, _controller) = Fixture::serving(3).await;
        split(&fixture.pods);
        fixture.create_cluster(json!({ "replicas": 1 }));
        pass(120).await;
        let available = fixture.condition("Available");
        assert_eq!(
            (&available["status"], &available["reason"]),
            (&json!("False"), &json!("SplitBrain"))
        );
        assert!(available.to_string().contains("(kv-0) and (kv-1, kv-2)"), "{available}");
        assert_eq!(
            (
                fixture.replicas(),
                fixture.pods.changes().len(),
                fixture.api.all(CLAIMS).len()
            ),
            (3, 0, 3)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_local_volume_is_lost_only_when_its_node_stays_away() {
    for key in ["kubernetes.io/hostname", "topology.topolvm.io/node"] {
        let (fixture, _controller) = Fixture::serving(3).await;
        let terms = json!([{ "matchExpressions": [{ "key": key, "operator": "In", "values": ["node-2"] }] }]);
        let spec = json!({ "nodeAffinity": { "required": { "nodeSelectorTerms": terms } } });
        fixture.api.put(
            "",
            "persistentvolumes",
            "kube",
            json!({ "metadata": { "name": "pv-2" }, "spec": spec }),
        );
        let claim = fixture.api.get(CLAIMS, "data-kv-2");
        fixture.pods.mute("kv-2");
        for _ in 0..2 {
            pass(40).await;
            // Without the label of the storage driver, as after a new registration.
            let meta = json!({ "name": "node-2", "labels": { "kubernetes.io/hostname": "node-2" } });
            fixture.api.put("", "nodes", "kube", json!({ "metadata": meta }));
            pass(90).await;
            fixture.api.remove("nodes", "node-2");
        }
        assert_eq!(
            (fixture.pods.changes().len(), &fixture.api.get(CLAIMS, "data-kv-2")),
            (0, &claim),
            "{key}"
        );
        pass(90).await;
        assert_eq!(fixture.pods.changes(), ["remove 3"], "{key}");
        assert_ne!(fixture.api.get(CLAIMS, "data-kv-2"), claim);
    }
}

#[tokio::test(start_paused = true)]
async fn a_return_to_keep_holds_also_in_a_cluster_that_is_paused_or_stalled() {
    for mut spec in [json!({}), json!({ "paused": true }), json!({ "replicas": 1000 })] {
        let (fixture, _controller) = Fixture::serving(3).await;
        fixture.create_cluster(json!({ "storage": { "onDelete": "Delete" } }));
        pass(60).await;
        // As release 0.5.0 has left it.
        let uid = fixture.api.get("quorateclusters", "kv").unwrap()["metadata"]["uid"].take();
        let owner = json!({ "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster", "name": "kv", "uid": uid });
        for (resource, name) in [(CLAIMS, "data-kv-0"), ("secrets", "kv-ca")] {
            fixture.api.edit(resource, name, names::MANAGER, |object| {
                object["metadata"]["ownerReferences"] = json!([owner]);
            });
        }
        spec["storage"] = json!({ "onDelete": "Keep" });
        fixture.create_cluster(spec.clone());
        pass(10).await;
        fixture.api.remove("quorateclusters", "kv");
        assert_eq!(fixture.api.all(CLAIMS).len(), 3, "{spec}");
        assert!(fixture.api.get("secrets", "kv-ca").is_some(), "{spec}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_policy_at_the_deletion_counts_although_the_controller_was_down() {
    let cases = [("Keep", false, 3), ("Delete", false, 0), ("Delete", true, 3)];
    let starts = [controller, limited_controller];
    for ((policy, orphans, left), start) in cases.into_iter().flat_map(|case| starts.map(|start| (case, start))) {
        let fixture = Fixture::new();
        let running = start(&fixture.api, &fixture.pods, "a");
        fixture.create_cluster(json!({ "storage": { "onDelete": "Delete" } }));
        pass(60).await;
        drop(running);
        fixture.api.edit("quorateclusters", "kv", "kubectl", |cluster| {
            cluster["spec"]["storage"]["onDelete"] = policy.into();
        });
        if orphans {
            fixture.api.edit("statefulsets", "kv", "kube", |set| {
                set["metadata"]["ownerReferences"] = json!([])
            });
        }
        fixture.api.request_deletion("quorateclusters", "kv");
        let _controller = start(&fixture.api, &fixture.pods, "b");
        pass(120).await;
        assert!(fixture.api.get("quorateclusters", "kv").is_none(), "{policy}");
        assert_eq!(fixture.api.all(CLAIMS).len(), left, "{policy}");
        assert_eq!(fixture.api.get("secrets", "kv-ca").is_some(), left > 0, "{policy}");
    }
}

#[tokio::test(start_paused = true)]
async fn delete_leaves_no_claim_behind() {
    for (change, is_foreground) in [
        (json!({ "paused": true }), false),
        (json!({ "replicas": 1000 }), false),
        (json!({ "replicas": 0 }), true),
    ] {
        let (fixture, running) = Fixture::serving(3).await;
        let mut spec = change.clone();
        spec["storage"] = json!({ "onDelete": "Delete" });
        fixture.create_cluster(spec);
        pass(60).await;
        drop(running);
        fixture.api.edit(CLAIMS, "data-kv-1", "kubectl", |claim| {
            claim["metadata"]["labels"] = json!({});
        });
        fixture.api.request_deletion("quorateclusters", "kv");
        if is_foreground {
            fixture.api.remove("statefulsets", "kv");
        }
        let _controller = controller(&fixture.api, &fixture.pods, "b");
        pass(120).await;
        assert!(fixture.api.get("quorateclusters", "kv").is_none(), "{change}");
        assert_eq!(fixture.api.all(CLAIMS).len(), 0, "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_orphaned_cluster_keeps_its_claims_although_its_stateful_set_is_gone() {
    let (fixture, running) = Fixture::serving(3).await;
    fixture.create_cluster(json!({ "storage": { "onDelete": "Delete" } }));
    pass(60).await;
    drop(running);
    fixture.api.request_deletion("quorateclusters", "kv");
    fixture.api.edit("configmaps", "kv-founders", "kube", |map| {
        map["metadata"]["ownerReferences"] = json!([]);
    });
    fixture.api.remove("statefulsets", "kv");
    let _controller = controller(&fixture.api, &fixture.pods, "b");
    pass(120).await;
    assert!(fixture.api.get("quorateclusters", "kv").is_none());
    assert_eq!(fixture.api.all(CLAIMS).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn delete_spares_the_claims_of_replicas_that_were_never_applied() {
    let (fixture, _controller) = Fixture::serving(1).await;
    put_claim(&fixture, "data-kv-4", json!({}));
    fixture.create_cluster(json!({ "paused": true, "replicas": 5, "storage": { "onDelete": "Delete" } }));
    pass(10).await;
    fixture.api.request_deletion("quorateclusters", "kv");
    pass(120).await;
    assert!(fixture.api.get(CLAIMS, "data-kv-0").is_none());
    assert!(fixture.api.get(CLAIMS, "data-kv-4").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_never_had_the_volumes_deletes_none() {
    let fixture = Fixture::new();
    put_claim(&fixture, "data-kv-0", json!({}));
    fixture.create_cluster(json!({ "paused": true, "storage": { "onDelete": "Delete" } }));
    fixture.api.edit("quorateclusters", "kv", "kubectl", |cluster| {
        cluster["metadata"]["annotations"] = json!({ names::USED_CLAIMS: "exported/3" });
    });
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    pass(10).await;
    fixture.api.request_deletion("quorateclusters", "kv");
    pass(10).await;
    assert!(fixture.api.get("quorateclusters", "kv").is_none());
    assert_eq!(fixture.api.all(CLAIMS).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_finalizer_goes_before_a_deleted_namespace_takes_the_role_along() {
    let fixture = Fixture::new();
    let _controller = limited_controller(&fixture.api, &fixture.pods, "a");
    fixture.create_cluster(json!({ "storage": { "onDelete": "Delete" } }));
    pass(60).await;
    let finalizers = || fixture.api.get("quorateclusters", "kv").unwrap()["metadata"]["finalizers"].take();
    assert_eq!(finalizers(), json!(["quorate.io/volumes"]));
    let meta = json!({ "name": "prod", "deletionTimestamp": "2026-12-23T00:00:00Z" });
    fixture.api.put("", "namespaces", "kube", json!({ "metadata": meta }));
    pass(3).await;
    for _ in 0..10 {
        assert_eq!(finalizers(), json!([]));
        pass(1).await;
    }
}
