//! One cluster must not harm other applications, or the controller that they share.

use quorate_controller::objects::names;

use super::*;

const FOREIGN: [(&str, &str, &str); 9] = [
    ("", "services", "kv"),
    ("", "services", "kv-client"),
    ("", "configmaps", "kv-founders"),
    ("", "configmaps", "kv-cluster"),
    ("", "secrets", "kv-peer-ca"),
    ("apps", "statefulsets", "kv"),
    ("policy", "poddisruptionbudgets", "kv"),
    ("cert-manager.io", "issuers", "kv-ca"),
    ("cert-manager.io", "certificates", "kv-client"),
];

/// Makes an object that belongs to another cluster of the same controller, and returns it.
fn foreign(bed: &Bed, (group, resource, name): (&str, &str, &str)) -> Option<Value> {
    let meta = json!({ "name": name, "namespace": "prod", "labels": names::labels("other") });
    bed.api.remove(resource, name);
    bed.api.put(group, resource, "other", json!({ "metadata": meta }));
    bed.api.get(resource, name)
}

/// Kubernetes makes no pods here.
fn without_pods() -> Bed {
    let bed = Bed::new();
    bed._kubernetes.0.abort();
    bed
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_for_a_cluster_whose_name_is_taken() {
    for (mode, objects) in [("Operator", &FOREIGN[..7]), ("CertManager", &FOREIGN[..])] {
        for object in objects {
            let bed = without_pods();
            foreign(&bed, *object);
            bed.order(json!({ "tls": { "mode": mode } }));
            let _controller = controller(&bed.api, &bed.pods, "a");
            pass(60).await;
            let stalled = bed.condition("Stalled");
            assert_eq!(stalled["status"], "True", "{mode} {object:?}");
            assert!(
                stalled["message"]
                    .as_str()
                    .unwrap()
                    .contains(&format!(" {} ", object.2)),
                "{stalled}"
            );
            let mut writes = bed.api.calls();
            writes.retain(|call| {
                call.is_write() && !["leases", "events", "quorateclusters/status"].contains(&&*call.resource)
            });
            assert_eq!(writes, [], "{mode} {object:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_object_does_not_claim_the_statefulset_of_a_release() {
    let bed = Bed::new();
    bed.install(3);
    bed.order(json!({ "paused": true }));
    let _controller = controller(&bed.api, &bed.pods, "a");
    pass(30).await;
    assert_eq!(bed.condition("Stalled")["reason"], "NameTaken");
}

#[tokio::test(start_paused = true)]
async fn a_service_that_the_user_has_replaced_stays_and_the_cluster_goes_on() {
    let (bed, _controller) = Bed::serving(1).await;
    let before = foreign(&bed, ("", "services", "kv-client"));
    bed.order(json!({ "replicas": 3 }));
    bed.settles(3).await;
    assert_eq!(bed.api.get("services", "kv-client"), before);
    assert_eq!(bed.condition("Stalled")["reason"], "NameTaken");
    bed.api.remove("services", "kv-client");
    pass(60).await;
    assert_eq!(bed.condition("Stalled")["status"], "False");
}

#[tokio::test(start_paused = true)]
async fn a_release_leaves_the_config_map_and_the_secrets_of_others_alone() {
    let bed = Bed::new();
    bed.install(3);
    let (map, secrets) = (foreign(&bed, ("", "configmaps", "kv-cluster")), bed.api.all("secrets"));
    let _controller = controller(&bed.api, &bed.pods, "a");
    pass(60).await;
    assert_eq!(bed.api.get("configmaps", "kv-cluster"), map);
    assert!(
        bed.api.all("secrets") == secrets,
        "a Secret without the labels of the Job has changed"
    );
    assert!(
        bed.status().starts_with("NameTaken: there is a ConfigMap kv-cluster"),
        "{}",
        bed.status()
    );
}

#[tokio::test(start_paused = true)]
async fn absurd_numbers_are_refused() {
    for absurd in [
        json!({ "spec": { "replicas": 1_000_000 } }),
        json!({ "metadata": { "annotations": { names::FOUNDERS: "1000000" } } }),
        json!({ "metadata": { "annotations": { names::WANTED_REPLICAS: "1000000" } } }),
    ] {
        let bed = without_pods();
        bed.install(3);
        bed.api
            .edit("statefulsets", "kv", "kubectl", |set| double::merge(set, absurd));
        let _controller = controller(&bed.api, &bed.pods, "a");
        pass(5).await;
        assert!(bed.status().starts_with("TooManyReplicas"), "{:.300}", bed.status());
    }
}
