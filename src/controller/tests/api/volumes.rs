//! Volumes that outlive their cluster, and the proof that the controller needs before it deletes one.

use quorate_controller::objects::names;

use super::*;

const CLAIMS: &str = "persistentvolumeclaims";

fn put_claim(bed: &Bed, name: &str, labels: Value) {
    let meta = json!({ "name": name, "namespace": "prod", "labels": labels });
    bed.api.put("", CLAIMS, "kubectl", json!({ "metadata": meta }));
}

fn founders(bed: &Bed) -> usize {
    let map = bed.api.get("configmaps", "kv-founders").unwrap();
    map["data"]["ETCD_INITIAL_CLUSTER"].as_str().unwrap().split(',').count()
}

fn is_bound(bed: &Bed) -> bool {
    bed.api.get("configmaps", "kv-cluster").is_some()
}

#[tokio::test(start_paused = true)]
async fn an_object_that_is_created_again_smaller_keeps_the_old_volumes() {
    for has_binding in [true, false] {
        let (bed, _controller) = Bed::serving(3).await;
        bed.api.remove("quorateclusters", "kv");
        bed.api.remove(CLAIMS, "data-kv-0");
        if !has_binding {
            bed.api.remove("configmaps", "kv-cluster");
        }
        let old = bed.api.all(CLAIMS);
        bed.order(json!({ "replicas": 1, "storage": { "onDelete": "Delete" } }));
        pass(300).await;
        assert_eq!(founders(&bed), 3);
        let (kind, text) = match has_binding {
            true => ("Available", "scale to 3"),
            false => ("Progressing", "The unused volumes of kv-1, kv-2 are kept"),
        };
        assert!(
            bed.condition(kind).to_string().contains(text),
            "{}",
            bed.condition(kind)
        );
        bed.api.remove("quorateclusters", "kv");
        assert_eq!(bed.api.all(CLAIMS), old);
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_without_labels_is_found_among_many() {
    let bed = Bed::new();
    (0..250).for_each(|number| put_claim(&bed, &format!("data-app-{number}"), json!({})));
    put_claim(&bed, "data-kv-4", json!({}));
    bed.order(json!({ "replicas": 0 }));
    let _controller = controller(&bed.api, &bed.pods, "a");
    pass(5).await;
    assert_eq!(founders(&bed), 5);
}

#[tokio::test(start_paused = true)]
async fn the_binding_lives_as_long_as_the_last_claim() {
    let bed = Bed::new();
    bed.install(1);
    let _controller = controller(&bed.api, &bed.pods, "a");
    pass(10).await;
    // As an earlier release has made it.
    bed.api.edit("configmaps", "kv-cluster", names::MANAGER, |map| {
        map["metadata"]["ownerReferences"].as_array_mut().unwrap().truncate(1);
    });
    bed.scale(3);
    bed.settles(3).await;
    bed.api.remove("statefulsets", "kv");
    for claim in ["data-kv-0", "data-kv-1", "data-kv-2"] {
        assert!(is_bound(&bed), "{claim} exists");
        bed.api.remove(CLAIMS, claim);
    }
    assert!(!is_bound(&bed));
}

#[tokio::test(start_paused = true)]
async fn a_fresh_start_waits_until_the_old_binding_is_gone() {
    let (bed, _controller) = Bed::serving(1).await;
    bed.api.remove("quorateclusters", "kv");
    bed.api.edit(CLAIMS, "data-kv-0", "kubectl", |claim| {
        claim["metadata"]["deletionTimestamp"] = json!("2026-12-23T00:00:00Z");
    });
    bed.order(json!({ "replicas": 1 }));
    pass(10).await;
    assert_eq!(bed.replicas(), 0);
    bed.api.remove(CLAIMS, "data-kv-0");
    pass(60).await;
    assert_eq!((bed.replicas(), is_bound(&bed)), (1, false));
}

#[tokio::test(start_paused = true)]
async fn a_volume_is_deleted_only_by_the_history_that_removed_its_member() {
    for (lineage, left) in [("a1", 1), ("b2", 3)] {
        let (bed, _controller) = Bed::serving(3).await;
        bed.pods.set_lineage("kv-0", "a1");
        bed.api
            .faults(|call| (call.verb == "delete").then_some(Fault::Refused(503)));
        bed.order(json!({ "replicas": 1 }));
        bed.settles(1).await;
        bed.pods.set_lineage("kv-0", lineage);
        bed.api.heal();
        pass(120).await;
        assert_eq!(bed.api.all(CLAIMS).len(), left, "{lineage}");
    }
}

#[tokio::test(start_paused = true)]
async fn two_clusters_under_one_name_are_reported_and_left_alone() {
    let by_members: fn(&Pods) = |pods| pods.separate("kv-0");
    let by_lineage: fn(&Pods) = |pods| {
        for (pod, lineage) in [("kv-0", "b2"), ("kv-1", "a1"), ("kv-2", "a1")] {
            pods.set_lineage(pod, lineage);
        }
    };
    for split in [by_members, by_lineage] {
        let (bed, _controller) = Bed::serving(3).await;
        split(&bed.pods);
        bed.order(json!({ "replicas": 1 }));
        pass(120).await;
        let available = bed.condition("Available");
        assert_eq!(
            (&available["status"], &available["reason"]),
            (&json!("False"), &json!("SplitBrain"))
        );
        assert!(available.to_string().contains("(kv-0) and (kv-1, kv-2)"), "{available}");
        assert_eq!(
            (bed.replicas(), bed.pods.changes().len(), bed.api.all(CLAIMS).len()),
            (3, 0, 3)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_local_volume_is_lost_only_when_its_node_stays_away() {
    for key in ["kubernetes.io/hostname", "topology.topolvm.io/node"] {
        let (bed, _controller) = Bed::serving(3).await;
        let terms = json!([{ "matchExpressions": [{ "key": key, "operator": "In", "values": ["node-2"] }] }]);
        let spec = json!({ "nodeAffinity": { "required": { "nodeSelectorTerms": terms } } });
        bed.api.put(
            "",
            "persistentvolumes",
            "kube",
            json!({ "metadata": { "name": "pv-2" }, "spec": spec }),
        );
        let claim = bed.api.get(CLAIMS, "data-kv-2");
        bed.pods.mute("kv-2");
        for _ in 0..2 {
            pass(40).await;
            // Without the label of the storage driver, as after a new registration.
            let meta = json!({ "name": "node-2", "labels": { "kubernetes.io/hostname": "node-2" } });
            bed.api.put("", "nodes", "kube", json!({ "metadata": meta }));
            pass(90).await;
            bed.api.remove("nodes", "node-2");
        }
        assert_eq!(
            (bed.pods.changes().len(), &bed.api.get(CLAIMS, "data-kv-2")),
            (0, &claim),
            "{key}"
        );
        pass(90).await;
        assert_eq!(bed.pods.changes(), ["remove 3"], "{key}");
        assert_ne!(bed.api.get(CLAIMS, "data-kv-2"), claim);
    }
}
