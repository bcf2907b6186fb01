use quorate_types::ClusterId;
use serde_json::{Value, json};

use super::*;

const NOW: &str = "2026-12-23T12:00:00Z";

fn now() -> Timestamp {
    NOW.parse().unwrap()
}

fn set(annotations: Value) -> Value {
    json!({
        "metadata": {
            "name": "kv", "namespace": "prod", "uid": "set", "generation": 4, "annotations": annotations,
        },
        "spec": {
            "replicas": 3, "selector": {}, "template": {}, "serviceName": "kv",
            "updateStrategy": { "type": "OnDelete" },
        },
        "status": { "observedGeneration": 4, "updateRevision": "kv-new", "replicas": 3 },
    })
}

fn pod(name: &str, state: Value) -> Value {
    json!({
        "metadata": { "name": name, "uid": name, "labels": { "controller-revision-hash": "kv-new" } },
        "spec": { "nodeName": "node-1", "containers": [] },
        "status": { "podIP": "10.0.0.1", "containerStatuses": [{
            "name": "quorate", "image": "", "imageID": "", "ready": true, "restartCount": 0, "state": state,
        }] },
    })
}

fn running(name: &str) -> Value {
    pod(name, json!({ "running": {} }))
}

fn resources(set: Value, pods: &[Value]) -> Resources {
    let set = serde_json::from_value(set).unwrap();
    Resources {
        layout: crate::layout::Layout::of(&set),
        pods: pods
            .iter()
            .map(|pod| serde_json::from_value(pod.clone()).unwrap())
            .collect(),
        claims: Vec::new(),
        budget: None,
        binding: None,
        set,
    }
}

fn seen(resources: &Resources) -> World {
    world(
        resources,
        None,
        &MemberStatuses::default(),
        &NodeFailures::default(),
        now(),
    )
}

#[test]
fn a_note_about_replicas_counts_until_another_client_sets_them() {
    let with = |manager: &str| {
        let mut set = set(json!({ "quorate.io/founders": "3", "quorate.io/wanted-replicas": "1" }));
        set["metadata"]["managedFields"] = json!([
            { "manager": "quorate-controller", "fieldsV1": { "f:metadata": {} } },
            { "manager": manager, "fieldsV1": { "f:spec": { "f:replicas": {} } } },
        ]);
        seen(&resources(set, &[])).desired()
    };
    assert_eq!(with("quorate-controller"), 1);
    assert_eq!(with("kubectl"), 3);
}

#[test]
fn repairs_older_than_an_hour_are_forgotten() {
    let text = "8e9=2026-12-23T11:30:00Z,a=2026-12-23T10:59:00Z,b,=,x=2026-12-23T11:30:00Z,c=noon";
    let found: Vec<_> = repairs(Some(text), now()).into_keys().collect();
    assert_eq!(found, [MemberId(0x8e9)]);
    assert!(repairs(None, now()).is_empty());
}

#[test]
fn pods_run_only_while_their_container_does() {
    let waiting = json!({ "waiting": { "reason": "ImagePullBackOff", "message": "no such image" } });
    let ended = json!({ "terminated": { "exitCode": 1, "reason": "Error" } });
    let mut leaving = running("kv-2");
    leaving["metadata"]["deletionTimestamp"] = json!(NOW);
    let resources = resources(
        set(json!({})),
        &[pod("kv-0", waiting), pod("kv-1", ended), leaving, running("kv-x")],
    );
    let world = seen(&resources);
    let pods: Vec<_> = world.slots.values().map(|slot| slot.pod.clone().unwrap()).collect();
    let phases: Vec<_> = pods.iter().map(|pod| pod.phase).collect();
    assert_eq!(phases, [Phase::Pending, Phase::Pending, Phase::Terminating]);
    assert_eq!(pods[0].problem.as_deref(), Some("ImagePullBackOff: no such image"));
    assert_eq!(pods[1].problem.as_deref(), Some("Error"));
    assert_eq!(addresses(&resources).into_keys().collect::<Vec<_>>(), [Ordinal(2)]);
}

#[test]
fn a_template_that_kubernetes_has_not_seen_makes_no_pod_old() {
    let mut old = running("kv-0");
    old["metadata"]["labels"]["controller-revision-hash"] = json!("kv-old");
    let is_current = |set: Value| {
        seen(&resources(set, &[old.clone()])).slots[&Ordinal(0)]
            .pod
            .clone()
            .unwrap()
            .is_current
    };
    assert!(!is_current(set(json!({}))));
    let mut changed = set(json!({}));
    changed["metadata"]["generation"] = json!(5);
    assert!(is_current(changed));
}

#[test]
fn only_a_known_state_proves_anything() {
    let said = |text: Value| member_state(&serde_json::from_value(text).unwrap(), Some(MemberId(0x8e9)));
    assert_eq!(
        said(json!({ "state": "waits", "lostDisk": true, "memberId": "8e9" })),
        MemberState::Waiting { lost_disk: true }
    );
    assert_eq!(
        said(json!({ "state": "damaged", "memberId": "8e9" })),
        MemberState::Corrupt
    );
    let before = json!({ "state": "waits", "lostDisk": true, "memberId": "a" });
    assert_eq!(
        said(before),
        MemberState::Waiting { lost_disk: false },
        "of the member before"
    );
    assert_eq!(
        said(json!({ "state": "damaged", "memberId": "a" })),
        MemberState::Starting
    );
    assert_eq!(
        said(json!({ "state": "dreams", "lostDisk": true })),
        MemberState::Unresponsive
    );
    assert_eq!(
        said(json!({ "state": "serves" })),
        MemberState::Unresponsive,
        "without an id"
    );
    let serving = json!({
        "state": "serves", "memberId": "8e9", "leader": "a", "appliedIndex": 7, "isLearner": false, "alarms": [],
        "reasons": [], "name": "kv-0", "clusterId": "c1", "committedIndex": 7, "revision": 3, "version": "0.1.0",
    });
    assert_eq!(
        said(serving),
        MemberState::Serving(Serving {
            member: MemberId(0x8e9),
            leader: Some(MemberId(10)),
            applied: 7,
            differs: false,
            disk_hangs: false,
        })
    );
}

#[test]
fn a_member_that_responds_is_on_a_node_that_works() {
    let resources = resources(set(json!({})), &[running("kv-0"), running("kv-1")]);
    let mut statuses = MemberStatuses::default();
    let report = Report {
        state: "starts".to_owned(),
        ..Report::default()
    };
    statuses.reports.insert(Ordinal(0), report);
    let node_failures = NodeFailures {
        unready_nodes: ["node-1".to_owned()].into(),
        knows_nodes: true,
        ..NodeFailures::default()
    };
    let world = world(&resources, None, &statuses, &node_failures, now());
    let is_ready = |ordinal| {
        world.slots[&Ordinal(ordinal)]
            .pod
            .clone()
            .unwrap()
            .node
            .unwrap()
            .is_ready
    };
    assert_eq!((is_ready(0), is_ready(1)), (Some(true), Some(false)));
    assert_eq!(unresponsive(&resources, &statuses), [Ordinal(1)].into());
}

/// The kubelet of a Node that can't be reached may start the container at any time.
#[test]
fn a_pod_on_an_unknown_node_is_not_certainly_down() {
    let waiting = pod("kv-0", json!({ "waiting": { "reason": "ContainerCreating" } }));
    let resources = resources(set(json!({})), &[waiting]);
    let is_down = |node_failures: &NodeFailures| {
        let world = world(&resources, None, &MemberStatuses::default(), node_failures, now());
        world.slots[&Ordinal(0)].pod.as_ref().unwrap().is_down()
    };
    assert!(!is_down(&NodeFailures::default()));
    assert!(is_down(&NodeFailures {
        knows_nodes: true,
        ..NodeFailures::default()
    }));
}

#[test]
fn the_binding_and_the_budget_are_read_from_their_objects() {
    let mut resources = resources(set(json!({})), &[]);
    assert_eq!(
        (seen(&resources).records.cluster, seen(&resources).min_available),
        (None, None)
    );
    resources.binding = serde_json::from_value(json!({ "data": { "ETCD_EXPECT_CLUSTER_ID": "c1" } })).unwrap();
    resources.budget = serde_json::from_value(json!({ "spec": { "minAvailable": 2 } })).unwrap();
    assert_eq!(
        seen(&resources).min_available,
        None,
        "the budget of another application"
    );
    resources.budget.as_mut().unwrap().metadata.labels = Some(names::selector("kv"));
    let world = seen(&resources);
    assert_eq!(
        (world.records.cluster, world.min_available),
        (Some(ClusterId(0xc1)), Some(2))
    );
}

#[test]
fn a_crashing_pod_on_an_unknown_node_is_replaced_and_its_node_is_not_blamed() {
    let mut crashes = pod("kv-0", json!({ "waiting": { "reason": "CrashLoopBackOff" } }));
    crashes["metadata"]["labels"]["controller-revision-hash"] = json!("kv-old");
    let starts = pod("kv-1", json!({ "waiting": { "reason": "ContainerCreating" } }));
    let world = seen(&resources(set(json!({})), &[crashes, starts]));
    let action = crate::plan::decide(&world);
    assert!(
        matches!(
            action,
            Some(crate::plan::Action::DeletePod {
                ordinal: Ordinal(0),
                ..
            })
        ),
        "{action:?}"
    );
    let said = format!("{:?}", crate::plan::conditions(&world, None));
    assert!(
        said.contains("CrashLoopBackOff") && !said.contains("not ready"),
        "{said}"
    );
}
