//! The whole controller against a double of the Kubernetes API, with scripted faults. Time is simulated, so hours pass in
//! moments.

#![allow(clippy::unwrap_used)]

mod double;
mod neighbours;
mod pods;
mod volumes;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::ByteString;
use quorate_controller::certificates::{self, Place, Secrets};
use quorate_controller::health::Health;
use quorate_controller::lease::Election;
use quorate_controller::metrics::Metrics;
use quorate_controller::provide::Defaults;
use quorate_controller::rbac;
use quorate_controller::reconcile::Context;
use quorate_controller::run::lead;
use quorate_runtime::metrics::Registry;
use serde_json::{Value, json};
use time::OffsetDateTime;
use tokio::task::JoinHandle;

use double::{Double, Fault};
use pods::Pods;

const GROUP: &str = "quorate.io";

/// A task that ends with the test, or when it is dropped.
struct Running(JoinHandle<()>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// One replica of the controller.
fn controller(api: &Double, pods: &Pods, name: &'static str) -> Running {
    let client = api.client(name);
    let registry = Arc::new(Registry::new());
    let metrics = Metrics::new(&registry).unwrap();
    let health = Arc::new(Health::new(registry));
    let mut election = Election::new(client.clone(), "quorate-system", "quorate-controller", name, health);
    let context = Arc::new(Context {
        identity: name.to_owned(),
        network: Arc::new(pods.clone()),
        defaults: Defaults {
            image: "quorate:0.1.0".to_owned(),
            domain: "cluster.local".to_owned(),
        },
        metrics,
        until: election.until(),
        sees_nodes: true,
        client,
    });
    Running(tokio::spawn(async move { lead(&mut election, &context, &[]).await }))
}

struct Bed {
    api: Double,
    pods: Pods,
    _kubernetes: Running,
}

impl Bed {
    fn new() -> Self {
        let api = Double::new();
        let pods = Pods::new(&api);
        let _kubernetes = Running(tokio::spawn(pods.clone().run()));
        Self { api, pods, _kubernetes }
    }

    /// A `QuorateCluster` that serves, and its controller.
    async fn serving(replicas: u64) -> (Self, Running) {
        let bed = Self::new();
        bed.order(json!({ "replicas": replicas }));
        let running = controller(&bed.api, &bed.pods, "a");
        bed.settles(replicas).await;
        pass(10).await;
        (bed, running)
    }

    /// The status of the chart's StatefulSet.
    fn status(&self) -> String {
        let set = self.api.get("statefulsets", "kv").unwrap();
        set["metadata"]["annotations"]["quorate.io/status"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// What `helm install kv` makes, as far as the controller reads it.
    fn install(&self, replicas: u32) {
        let place = Place {
            cluster: "kv",
            namespace: "prod",
            domain: "cluster.local",
        };
        let now = OffsetDateTime::now_utc();
        let made = certificates::own(place, "1y".parse().unwrap(), "", &Secrets::new(), now);
        let Ok(changes) = made else { panic!("no certificates") };
        for change in changes {
            let data = change
                .entries
                .into_iter()
                .map(|(key, text)| (key, json!(ByteString(text.into_bytes()))));
            let data: serde_json::Map<String, Value> = data.collect();
            let meta = json!({ "name": change.secret, "namespace": "prod" });
            self.api
                .put("", "secrets", "helm", json!({ "metadata": meta, "data": data }));
        }
        let labels = json!({ "app.kubernetes.io/name": "quorate", "app.kubernetes.io/instance": "kv" });
        let annotations = json!({ "quorate.io/founders": replicas.to_string() });
        let secret = |role: &str| json!({ "name": role, "secret": { "secretName": format!("kv-{role}") } });
        let meta = json!({ "name": "kv", "namespace": "prod", "labels": labels, "annotations": annotations });
        let spec = json!({
            "replicas": replicas,
            "serviceName": "kv",
            "selector": { "matchLabels": labels },
            "template": { "spec": { "containers": [], "volumes": [secret("server"), secret("peer")] } },
        });
        self.api.put(
            "apps",
            "statefulsets",
            "helm",
            json!({ "metadata": meta, "spec": spec }),
        );
        let meta = json!({ "name": "kv", "namespace": "prod", "labels": labels });
        let budget = json!({ "metadata": meta, "spec": { "minAvailable": 0 } });
        self.api.put("policy", "poddisruptionbudgets", "helm", budget);
    }

    fn scale(&self, replicas: u32) {
        self.api.edit("statefulsets", "kv", "kubectl", |set| {
            set["spec"]["replicas"] = json!(replicas)
        });
    }

    fn order(&self, spec: Value) {
        let meta = json!({ "name": "kv", "namespace": "prod" });
        let object =
            json!({ "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster", "metadata": meta, "spec": spec });
        self.api.put(GROUP, "quorateclusters", "kubectl", object);
    }

    fn replicas(&self) -> u64 {
        self.api
            .get("statefulsets", "kv")
            .map_or(0, |set| set["spec"]["replicas"].as_u64().unwrap())
    }

    /// Waits until the cluster has exactly these voters, one in each pod.
    async fn settles(&self, members: u64) {
        let names: Vec<_> = (0..members).map(|ordinal| format!("kv-{ordinal}")).collect();
        let is_settled =
            || self.pods.names() == names && self.pods.rows().len() == names.len() && self.replicas() == members;
        let what = format!("{members} members");
        until(&what, is_settled, || {
            format!("{:?}, {} replicas", self.pods.rows(), self.replicas())
        })
        .await;
    }

    fn condition(&self, kind: &str) -> Value {
        let cluster = self.api.get("quorateclusters", "kv").unwrap();
        let conditions = cluster["status"]["conditions"].as_array().cloned().unwrap_or_default();
        conditions
            .into_iter()
            .find(|condition| condition["type"] == kind)
            .unwrap_or_default()
    }
}

/// Waits up to half an hour, which takes no real time.
async fn until(what: &str, is_done: impl Fn() -> bool, shown: impl Fn() -> String) {
    for _ in 0..18_000 {
        if is_done() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("there never were {what}: {}", shown());
}

async fn pass(secs: u64) {
    tokio::time::sleep(Duration::from_secs(secs)).await;
}

#[tokio::test(start_paused = true)]
async fn members_follow_kubectl_scale() {
    let bed = Bed::new();
    bed.install(3);
    let _controller = controller(&bed.api, &bed.pods, "a");
    bed.settles(3).await;
    bed.scale(5);
    bed.settles(5).await;
    bed.scale(3);
    bed.settles(3).await;
    assert!(!bed.pods.has_lost_quorum());
    bed.scale(1);
    bed.settles(1).await;
    let set = bed.api.get("statefulsets", "kv").unwrap();
    assert_eq!(set["spec"]["updateStrategy"]["type"], "OnDelete");
    pass(60).await;
    let (before, changes) = (bed.api.calls().len(), bed.pods.changes().len());
    pass(600).await;
    let calls = bed.api.calls();
    let writes: Vec<_> = calls[before..]
        .iter()
        .filter(|call| call.is_write() && call.resource != "leases")
        .collect();
    assert!(writes.is_empty(), "{writes:?}");
    assert_eq!(bed.pods.changes().len(), changes);
}

/// Every write is refused as a conflict once, and the answer of every third one is lost.
#[tokio::test(start_paused = true)]
async fn conflicts_and_lost_answers_cost_only_time() {
    let bed = Bed::new();
    bed.install(3);
    let mut count = 0;
    bed.api.faults(move |call| {
        if !call.is_write() || call.resource == "leases" {
            return None;
        }
        count += 1;
        match count % 3 {
            0 => Some(Fault::LostAnswer),
            1 => Some(Fault::Refused(409)),
            _ => None,
        }
    });
    let _controller = controller(&bed.api, &bed.pods, "a");
    for members in [5, 3, 4] {
        bed.scale(members);
        bed.settles(members.into()).await;
    }
    let added = bed
        .pods
        .changes()
        .iter()
        .filter(|change| change.starts_with("add"))
        .count();
    assert_eq!(added, 3, "{:?}", bed.pods.changes());
}

#[tokio::test(start_paused = true)]
async fn a_kubernetes_that_is_away_changes_nothing() {
    let bed = Bed::new();
    bed.install(3);
    let _controller = controller(&bed.api, &bed.pods, "a");
    bed.settles(3).await;
    pass(60).await;
    let before = bed.pods.changes();
    bed.api.faults(|_| Some(Fault::Silence));
    pass(600).await;
    bed.api.faults(|_| Some(Fault::Refused(503)));
    pass(600).await;
    assert_eq!(bed.pods.changes(), before);
    bed.api.heal();
    bed.scale(5);
    bed.settles(5).await;
    assert!(!bed.pods.has_lost_quorum());
}

#[tokio::test(start_paused = true)]
async fn two_controllers_never_act_at_the_same_time() {
    let bed = Bed::new();
    bed.install(3);
    let first = controller(&bed.api, &bed.pods, "a");
    pass(5).await;
    let _second = controller(&bed.api, &bed.pods, "b");
    bed.settles(3).await;
    // The first one still runs, but Kubernetes no longer hears it.
    bed.api.faults(|call| (call.by == "a").then_some(Fault::Silence));
    bed.scale(5);
    bed.settles(5).await;
    bed.api.heal();
    bed.scale(3);
    bed.settles(3).await;
    drop(first);
    let calls = bed.api.calls();
    let acting: Vec<_> = calls
        .iter()
        .filter(|call| call.is_write() && call.resource != "leases")
        .map(|call| call.by)
        .collect();
    let (before, after) = acting.split_at(acting.iter().position(|by| *by == "b").unwrap());
    assert!(!before.is_empty() && after.iter().all(|by| *by == "b"), "{acting:?}");
}

#[tokio::test(start_paused = true)]
async fn a_quorate_cluster_is_made_scaled_stopped_and_deleted() {
    let bed = Bed::new();
    let _controller = controller(&bed.api, &bed.pods, "a");
    pass(5).await;
    bed.order(json!({ "replicas": 3 }));
    bed.settles(3).await;
    until(
        "a status",
        || bed.condition("Available")["status"] == "True",
        || bed.condition("Available").to_string(),
    )
    .await;
    let status = bed.api.get("quorateclusters", "kv").unwrap()["status"].clone();
    assert_eq!(
        (&status["readyReplicas"], &status["leader"]),
        (&json!(3), &json!("kv-0")),
        "{status}"
    );
    assert_eq!(bed.condition("CertificatesValid")["status"], "True");
    bed.order(json!({ "replicas": 5 }));
    bed.settles(5).await;
    bed.order(json!({ "replicas": 3 }));
    bed.settles(3).await;
    let volumes = || bed.api.all("persistentvolumeclaims").len();
    until("three volumes", || volumes() == 3, || volumes().to_string()).await;
    assert!(!bed.pods.has_lost_quorum());
    bed.order(json!({ "replicas": 0 }));
    until(
        "no pods",
        || bed.replicas() == 0 && bed.api.all("pods").is_empty(),
        || bed.replicas().to_string(),
    )
    .await;
    pass(60).await;
    assert_eq!(
        (volumes(), bed.pods.rows().len()),
        (3, 3),
        "a cluster that rests keeps everything"
    );
    bed.order(json!({ "replicas": 3 }));
    bed.settles(3).await;
    bed.api.remove("quorateclusters", "kv");
    pass(60).await;
    assert!(bed.api.get("statefulsets", "kv").is_none() && volumes() == 3);
}

#[tokio::test(start_paused = true)]
async fn a_missing_right_is_named_in_the_status() {
    let bed = Bed::new();
    bed.order(json!({ "replicas": 3 }));
    bed.api
        .faults(|call| (call.resource == "services").then_some(Fault::Refused(403)));
    let _controller = controller(&bed.api, &bed.pods, "a");
    until(
        "a condition",
        || bed.condition("Stalled")["status"] == "True",
        || bed.condition("Stalled").to_string(),
    )
    .await;
    let stalled = bed.condition("Stalled");
    assert_eq!(stalled["reason"], "Denied");
    assert!(stalled["message"].as_str().unwrap().contains("Service kv"), "{stalled}");
    let before = bed.api.calls().len();
    pass(3600).await;
    let calls = bed.api.calls().len() - before;
    assert!(calls < 4000, "{calls} calls in an hour");
    bed.api.heal();
    bed.settles(3).await;
    until(
        "no more trouble",
        || bed.condition("Stalled")["status"] == "False",
        || bed.condition("Stalled").to_string(),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn missing_secrets_of_the_user_are_named() {
    let bed = Bed::new();
    let secrets = json!({ "server": "mine-server", "peer": "mine-peer", "client": "mine-client" });
    bed.order(json!({ "tls": { "mode": "Secrets", "secrets": secrets } }));
    let _controller = controller(&bed.api, &bed.pods, "a");
    until(
        "a condition",
        || bed.condition("Stalled")["status"] == "True",
        || bed.condition("Stalled").to_string(),
    )
    .await;
    let stalled = bed.condition("Stalled");
    assert!(
        stalled["message"]
            .as_str()
            .unwrap()
            .contains("the Secret mine-server is missing: create it"),
        "{stalled}"
    );
    assert!(bed.api.get("statefulsets", "kv").is_none());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_of_the_chart_is_not_taken_by_a_quorate_cluster() {
    let bed = Bed::new();
    bed.install(3);
    let _controller = controller(&bed.api, &bed.pods, "a");
    bed.settles(3).await;
    bed.order(json!({ "replicas": 1 }));
    until(
        "a condition",
        || bed.condition("Stalled")["status"] == "True",
        || bed.condition("Stalled").to_string(),
    )
    .await;
    assert_eq!(bed.condition("Stalled")["reason"], "NameTaken");
    pass(600).await;
    assert_eq!((bed.replicas(), bed.pods.rows().len()), (3, 3));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lost_its_disk_is_replaced_in_place() {
    let bed = Bed::new();
    bed.install(3);
    let _controller = controller(&bed.api, &bed.pods, "a");
    bed.settles(3).await;
    pass(30).await;
    bed.pods.wipe("kv-1");
    let is_replaced = || {
        bed.pods
            .rows()
            .iter()
            .any(|row| row.name == "kv-1" && row.id > 3 && !row.is_learner)
    };
    until("a new member", is_replaced, || format!("{:?}", bed.pods.rows())).await;
    bed.settles(3).await;
    let set = bed.api.get("statefulsets", "kv").unwrap();
    assert!(
        set["metadata"]["annotations"]["quorate.io/repairs"]
            .as_str()
            .unwrap()
            .starts_with("2=")
    );
}

#[tokio::test(start_paused = true)]
async fn a_lost_quorum_freezes_everything() {
    let bed = Bed::new();
    bed.order(json!({ "replicas": 3 }));
    let _controller = controller(&bed.api, &bed.pods, "a");
    bed.settles(3).await;
    pass(30).await;
    let before = bed.pods.changes();
    bed.pods.mute("kv-1");
    bed.pods.mute("kv-2");
    bed.pods.wipe("kv-1");
    bed.pods.wipe("kv-2");
    pass(10).await;
    assert_eq!(bed.condition("Available")["reason"], "QuorumLost");
    bed.order(json!({ "replicas": 1 }));
    pass(3600).await;
    assert_eq!((bed.pods.changes(), bed.replicas()), (before, 3));
    assert_eq!(bed.api.all("persistentvolumeclaims").len(), 3);
}

/// A change in Kubernetes shifts the rounds that read the objects against the timer of the certificates.
#[tokio::test(start_paused = true)]
async fn certificates_are_renewed_whatever_the_phase_of_the_rounds() {
    for phase in 0..6 {
        let (bed, _controller) = Bed::serving(1).await;
        pass(30 + 5 * phase).await;
        bed.api.edit("quorateclusters", "kv", "kubectl", |object| {
            object["metadata"]["labels"] = json!({ "a": "b" })
        });
        let endpoints = || bed.api.get("secrets", "kv-client").unwrap()["data"]["endpoints"].take();
        let right = endpoints();
        bed.api.edit("secrets", "kv-client", "kubectl", |secret| {
            secret["data"]["endpoints"] = json!("")
        });
        pass(610).await;
        assert_eq!(endpoints(), right, "phase {phase}");
    }
}

/// Runs through everything that needs a right, and compares with the list from which the charts make their Roles.
#[tokio::test(start_paused = true)]
async fn the_rights_are_exactly_those_that_are_used() {
    let bed = Bed::new();
    bed.order(json!({ "storage": { "onDelete": "Delete" } }));
    let running = controller(&bed.api, &bed.pods, "a");
    bed.settles(3).await;
    bed.order(json!({ "replicas": 5, "storage": { "onDelete": "Delete" } }));
    bed.settles(5).await;
    bed.order(json!({ "storage": { "onDelete": "Delete" } }));
    bed.settles(3).await;
    // A rollout, which deletes pods.
    bed.order(json!({ "version": "0.2.0", "storage": { "onDelete": "Delete" } }));
    pass(300).await;
    // A Node that is gone with a local volume.
    let places =
        json!([{ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": ["node-2"] }] }]);
    let affinity = json!({ "required": { "nodeSelectorTerms": places } });
    let volume = json!({ "metadata": { "name": "pv-2" }, "spec": { "nodeAffinity": affinity } });
    bed.api.put("", "persistentvolumes", "kube", volume);
    bed.pods.mute("kv-2");
    pass(60).await;
    // A certificate that must be written anew.
    bed.api.edit("secrets", "kv-server", "kubectl", |secret| {
        secret["data"]["tls.crt"] = json!("")
    });
    pass(1200).await;
    drop(running);
    let mut used = bed.api.rights();
    let other = Bed::new();
    other.order(json!({ "tls": { "mode": "CertManager" } }));
    let _controller = controller(&other.api, &other.pods, "a");
    pass(60).await;
    used.extend(other.api.rights());
    let listed = rbac::RULES.iter().flat_map(|rule| {
        let right = |verb: &&'static str| (rule.group.to_owned(), rule.resource.to_owned(), *verb);
        rule.verbs.iter().map(right).collect::<Vec<_>>()
    });
    let listed: std::collections::BTreeSet<_> = listed.collect();
    let missing: Vec<_> = used.difference(&listed).collect();
    let unused: Vec<_> = listed.difference(&used).collect();
    assert!(
        missing.is_empty() && unused.is_empty(),
        "missing: {missing:?}, unused: {unused:?}"
    );
}
