//! What the policies of platforms demand.

use super::*;

#[tokio::test(start_paused = true)]
async fn labels_reach_all_objects_of_a_cluster_that_exists() {
    let (fixture, _controller) = Fixture::serving(3).await;
    fixture.create(
        "QuorateBackup",
        "quoratebackups",
        "a",
        json!({ "store": { "claim": "backups" } }),
    );
    fixture.create(
        "QuorateUser",
        "quorateusers",
        "shop",
        json!({ "permissions": [{ "prefix": "/shop/" }] }),
    );
    pass(60).await;
    let labels = json!({ "team": "a" });
    fixture.create_cluster(json!({ "commonLabels": labels, "storage": { "labels": labels, "annotations": labels } }));
    pass(300).await;
    let claims = "persistentvolumeclaims";
    for resource in [
        "statefulsets",
        "services",
        "configmaps",
        "secrets",
        "poddisruptionbudgets",
        "deployments",
        claims,
    ] {
        let objects = fixture.api.all(resource);
        assert!(!objects.is_empty(), "{resource}");
        for object in objects {
            assert_eq!(object["metadata"]["labels"]["team"], "a", "{}", object["metadata"]);
        }
    }
    let set = fixture.api.get("statefulsets", "kv").unwrap();
    for claim in [&set["spec"]["volumeClaimTemplates"][0], &fixture.api.all(claims)[0]] {
        assert_eq!(claim["metadata"]["annotations"]["team"], "a");
    }
    assert!(
        fixture
            .pods
            .changes()
            .iter()
            .all(|change| !change.starts_with("remove"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_refused_override_changes_no_pod_and_stops_no_repair() {
    let (fixture, _controller) = Fixture::serving(3).await;
    let pods = fixture.api.all("pods");
    fixture.create_cluster(json!({ "podTemplate": { "spec": { "serviceAcountName": "kv" } } }));
    pass(60).await;
    assert!(fixture.condition("Stalled").to_string().contains("serviceAcountName"));
    assert_eq!(fixture.api.all("pods"), pods);
    fixture.pods.wipe("kv-2");
    pass(120).await;
    assert_eq!(fixture.pods.changes()[0], "remove 3");
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_that_is_not_ready_degrades_the_cluster() {
    let (fixture, _controller) = Fixture::serving(1).await;
    fixture.api.edit("pods", "kv-0", "kube", |pod| {
        pod["status"]["initContainerStatuses"] = json!([{ "name": "proxy", "ready": false }]);
    });
    pass(10).await;
    assert!(
        fixture
            .condition("Ready")
            .to_string()
            .contains("container proxy is not ready")
    );
}

#[tokio::test(start_paused = true)]
async fn the_secret_of_a_user_names_each_member() {
    let (fixture, _controller) = Fixture::serving(2).await;
    fixture.create(
        "QuorateUser",
        "quorateusers",
        "shop",
        json!({ "permissions": [{ "prefix": "/shop/" }] }),
    );
    pass(60).await;
    let entry = fixture.api.get("secrets", "shop-quorate").unwrap()["data"]["endpoints"].take();
    let entry: ByteString = serde_json::from_value(entry).unwrap();
    let urls = ["kv-client", "kv-0.kv", "kv-1.kv"].map(|host| format!("https://{host}.prod.svc.cluster.local:2379"));
    assert_eq!(String::from_utf8(entry.0).unwrap(), urls.join(","));
}
