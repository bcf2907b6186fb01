//! The whole controller against a fake of the Kubernetes API, with scripted faults. Time is simulated, so hours pass in
//! moments.

#![allow(clippy::unwrap_used)]

mod backups;
mod cert_manager;
mod fake_api;
mod fake_pods;
mod isolation;
mod monitoring;
mod other_tools;
mod placement;
mod platform;
mod storage_class;
mod tasks;
mod user_checks;
mod volumes;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::ByteString;
use quorate_controller::apply::Defaults;
use quorate_controller::certificates::{self, ClusterName, Secrets, Settings};
use quorate_controller::health::Health;
use quorate_controller::leader_election::LeaderElection;
use quorate_controller::metrics::Metrics;
use quorate_controller::rbac;
use quorate_controller::reconcile::Context;
use quorate_controller::run::lead;
use quorate_pki::utc;
use quorate_runtime::metrics::Registry;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use fake_api::{FakeApi, Fault};
use fake_pods::FakePods;

const GROUP: &str = "quorate.io";

/// A task that ends with the test, or when it is dropped.
struct Running(JoinHandle<()>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// One replica of the controller.
fn controller(api: &FakeApi, pods: &FakePods, name: &'static str) -> Running {
    controller_with(api, pods, name, Arc::new(Registry::new()))
}

fn controller_with(api: &FakeApi, pods: &FakePods, name: &'static str, registry: Arc<Registry>) -> Running {
    controller_in(api, pods, name, registry, Vec::new())
}

/// As with `watchNamespaces`.
fn limited_controller(api: &FakeApi, pods: &FakePods, name: &'static str) -> Running {
    controller_in(api, pods, name, Arc::new(Registry::new()), vec!["prod".to_owned()])
}

fn controller_in(
    api: &FakeApi,
    pods: &FakePods,
    name: &'static str,
    registry: Arc<Registry>,
    namespaces: Vec<String>,
) -> Running {
    let client = api.client(name);
    let metrics = Metrics::new(&registry).unwrap();
    let health = Arc::new(Health::new(registry));
    let mut election = LeaderElection::new(client.clone(), "quorate-system", "quorate-controller", name, health);
    let context = Arc::new(Context {
        identity: name.to_owned(),
        network: Arc::new(pods.clone()),
        defaults: Defaults {
            image: "quorate:0.1.0".to_owned(),
            domain: "cluster.local".to_owned(),
            namespace: "quorate-system".to_owned(),
        },
        metrics,
        until: election.until(),
        can_read_nodes: namespaces.is_empty(),
        client,
    });
    Running(tokio::spawn(
        async move { lead(&mut election, &context, &namespaces).await },
    ))
}

struct Fixture {
    api: FakeApi,
    pods: FakePods,
    _kubernetes: Running,
}

impl Fixture {
    fn new() -> Self {
        let api = FakeApi::new();
        let pods = FakePods::new(&api);
        let _kubernetes = Running(tokio::spawn(pods.clone().run()));
        Self { api, pods, _kubernetes }
    }

    /// A `QuorateCluster` that serves, and its controller.
    async fn serving(replicas: u64) -> (Self, Running) {
        let fixture = Self::new();
        fixture.create_cluster(json!({ "replicas": replicas }));
        let running = controller(&fixture.api, &fixture.pods, "a");
        fixture.settles(replicas).await;
        pass(10).await;
        (fixture, running)
    }

    /// The status of the chart's StatefulSet.
    fn status(&self) -> String {
        let set = self.api.get("statefulsets", "kv").unwrap();
        set["metadata"]["annotations"]["quorate.io/status"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// Creates the objects of `helm install kv` that the controller reads.
    fn install(&self, replicas: u32) {
        let cluster_name = ClusterName {
            cluster: "kv",
            namespace: "prod",
            domain: "cluster.local",
        };
        let now = utc::now();
        let made = certificates::own(
            cluster_name,
            Settings::new("1y".parse().unwrap(), ""),
            &Secrets::new(),
            now,
        );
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

    fn create_cluster(&self, spec: Value) {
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
    let fixture = Fixture::new();
    fixture.install(3);
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    fixture.settles(3).await;
    fixture.scale(5);
    fixture.settles(5).await;
    fixture.scale(3);
    fixture.settles(3).await;
    assert!(!fixture.pods.has_lost_quorum());
    fixture.scale(1);
    fixture.settles(1).await;
    let set = fixture.api.get("statefulsets", "kv").unwrap();
    assert!(
        set["spec"]["updateStrategy"].is_null(),
        "rolling updates stay with Kubernetes"
    );
    pass(60).await;
    let before = fixture.api.calls().len();
    let changes = fixture.pods.changes().len();
    pass(600).await;
    let calls = fixture.api.calls();
    let writes: Vec<_> = calls[before..]
        .iter()
        .filter(|call| call.is_write() && call.resource != "leases")
        .collect();
    assert!(writes.is_empty(), "{writes:?}");
    assert_eq!(fixture.pods.changes().len(), changes);
}

/// Every write is refused as a conflict once, and the response of every third one is lost.
#[tokio::test(start_paused = true)]
async fn conflicts_and_lost_responses_cost_only_time() {
    let fixture = Fixture::new();
    fixture.install(3);
    let mut count = 0;
    fixture.api.faults(move |call| {
        if !call.is_write() || call.resource == "leases" {
            return None;
        }
        count += 1;
        match count % 3 {
            0 => Some(Fault::LostResponse),
            1 => Some(Fault::Refused(409)),
            _ => None,
        }
    });
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    for members in [5, 3, 4] {
        fixture.scale(members);
        fixture.settles(members.into()).await;
    }
    let added = fixture
        .pods
        .changes()
        .iter()
        .filter(|change| change.starts_with("add"))
        .count();
    assert_eq!(added, 3, "{:?}", fixture.pods.changes());
}

#[tokio::test(start_paused = true)]
async fn a_kubernetes_that_is_unavailable_changes_nothing() {
    let fixture = Fixture::new();
    fixture.install(3);
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    fixture.settles(3).await;
    pass(60).await;
    let before = fixture.pods.changes();
    fixture.api.faults(|_| Some(Fault::Hang));
    pass(600).await;
    fixture.api.faults(|_| Some(Fault::Refused(503)));
    pass(600).await;
    assert_eq!(fixture.pods.changes(), before);
    fixture.api.heal();
    fixture.scale(5);
    fixture.settles(5).await;
    assert!(!fixture.pods.has_lost_quorum());
}

#[tokio::test(start_paused = true)]
async fn two_controllers_never_act_at_the_same_time() {
    let fixture = Fixture::new();
    fixture.install(3);
    let first = controller(&fixture.api, &fixture.pods, "a");
    pass(5).await;
    let _second = controller(&fixture.api, &fixture.pods, "b");
    fixture.settles(3).await;
    // The first one still runs, but no longer reaches Kubernetes.
    fixture.api.faults(|call| (call.by == "a").then_some(Fault::Hang));
    fixture.scale(5);
    fixture.settles(5).await;
    fixture.api.heal();
    fixture.scale(3);
    fixture.settles(3).await;
    drop(first);
    let calls = fixture.api.calls();
    let acting: Vec<_> = calls
        .iter()
        .filter(|call| call.is_write() && call.resource != "leases")
        .map(|call| call.by)
        .collect();
    let (before, after) = acting.split_at(acting.iter().position(|by| *by == "b").unwrap());
    assert!(!before.is_empty() && after.iter().all(|by| *by == "b"), "{acting:?}");
}

#[tokio::test(start_paused = true)]
async fn a_quorate_cluster_is_created_scaled_stopped_and_deleted() {
    let fixture = Fixture::new();
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    pass(5).await;
    fixture.create_cluster(json!({ "replicas": 3 }));
    fixture.settles(3).await;
    until(
        "a status",
        || fixture.condition("Available")["status"] == "True",
        || fixture.condition("Available").to_string(),
    )
    .await;
    let status = fixture.api.get("quorateclusters", "kv").unwrap()["status"].clone();
    assert_eq!(
        (&status["readyReplicas"], &status["leader"]),
        (&json!(3), &json!("kv-0")),
        "{status}"
    );
    assert_eq!(fixture.condition("CertificatesValid")["status"], "True");
    fixture.create_cluster(json!({ "replicas": 5 }));
    fixture.settles(5).await;
    fixture.create_cluster(json!({ "replicas": 3 }));
    fixture.settles(3).await;
    let volumes = || fixture.api.all("persistentvolumeclaims").len();
    until("three volumes", || volumes() == 3, || volumes().to_string()).await;
    assert!(!fixture.pods.has_lost_quorum());
    fixture.create_cluster(json!({ "replicas": 0 }));
    until(
        "no pods",
        || fixture.replicas() == 0 && fixture.api.all("pods").is_empty(),
        || fixture.replicas().to_string(),
    )
    .await;
    pass(60).await;
    assert_eq!(
        (volumes(), fixture.pods.rows().len()),
        (3, 3),
        "a cluster that is scaled to zero keeps everything"
    );
    fixture.create_cluster(json!({ "replicas": 3 }));
    fixture.settles(3).await;
    fixture.api.remove("quorateclusters", "kv");
    pass(60).await;
    assert!(fixture.api.get("statefulsets", "kv").is_none() && volumes() == 3);
}

#[tokio::test(start_paused = true)]
async fn a_missing_permission_is_named_in_the_status() {
    let fixture = Fixture::new();
    fixture.create_cluster(json!({ "replicas": 3 }));
    fixture
        .api
        .faults(|call| (call.resource == "services").then_some(Fault::Refused(403)));
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    until(
        "a condition",
        || fixture.condition("Stalled")["status"] == "True",
        || fixture.condition("Stalled").to_string(),
    )
    .await;
    let stalled = fixture.condition("Stalled");
    assert_eq!(stalled["reason"], "Denied");
    assert!(stalled["message"].as_str().unwrap().contains("Service kv"), "{stalled}");
    let before = fixture.api.calls().len();
    pass(3600).await;
    let calls = fixture.api.calls().len() - before;
    assert!(calls < 4000, "{calls} calls in an hour");
    fixture.api.heal();
    fixture.settles(3).await;
    until(
        "no more trouble",
        || fixture.condition("Stalled")["status"] == "False",
        || fixture.condition("Stalled").to_string(),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn missing_secrets_of_the_user_are_named() {
    let fixture = Fixture::new();
    let secrets = json!({ "server": "mine-server", "peer": "mine-peer", "client": "mine-client" });
    fixture.create_cluster(json!({ "tls": { "mode": "Secrets", "secrets": secrets } }));
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    until(
        "a condition",
        || fixture.condition("Stalled")["status"] == "True",
        || fixture.condition("Stalled").to_string(),
    )
    .await;
    let stalled = fixture.condition("Stalled");
    assert!(
        stalled["message"]
            .as_str()
            .unwrap()
            .contains("the Secret mine-server is missing: create it"),
        "{stalled}"
    );
    assert!(fixture.api.get("statefulsets", "kv").is_none());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_of_the_chart_is_not_taken_by_a_quorate_cluster() {
    let fixture = Fixture::new();
    fixture.install(3);
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    fixture.settles(3).await;
    fixture.create_cluster(json!({ "replicas": 1 }));
    until(
        "a condition",
        || fixture.condition("Stalled")["status"] == "True",
        || fixture.condition("Stalled").to_string(),
    )
    .await;
    assert_eq!(fixture.condition("Stalled")["reason"], "NameTaken");
    pass(600).await;
    assert_eq!((fixture.replicas(), fixture.pods.rows().len()), (3, 3));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lost_its_disk_is_replaced_in_place() {
    let fixture = Fixture::new();
    fixture.install(3);
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    fixture.settles(3).await;
    pass(30).await;
    fixture.pods.wipe("kv-1");
    let is_replaced = || {
        fixture
            .pods
            .rows()
            .iter()
            .any(|row| row.name == "kv-1" && row.id > 3 && !row.is_learner)
    };
    until("a new member", is_replaced, || format!("{:?}", fixture.pods.rows())).await;
    fixture.settles(3).await;
    let set = fixture.api.get("statefulsets", "kv").unwrap();
    assert!(
        set["metadata"]["annotations"]["quorate.io/repairs"]
            .as_str()
            .unwrap()
            .starts_with("2=")
    );
}

#[tokio::test(start_paused = true)]
async fn a_lost_quorum_freezes_everything() {
    let fixture = Fixture::new();
    fixture.create_cluster(json!({ "replicas": 3 }));
    let _controller = controller(&fixture.api, &fixture.pods, "a");
    fixture.settles(3).await;
    pass(30).await;
    let before = fixture.pods.changes();
    fixture.pods.mute("kv-1");
    fixture.pods.mute("kv-2");
    fixture.pods.wipe("kv-1");
    fixture.pods.wipe("kv-2");
    pass(10).await;
    assert_eq!(fixture.condition("Available")["reason"], "QuorumLost");
    fixture.create_cluster(json!({ "replicas": 1 }));
    pass(3600).await;
    assert_eq!((fixture.pods.changes(), fixture.replicas()), (before, 3));
    assert_eq!(fixture.api.all("persistentvolumeclaims").len(), 3);
}

/// A change in Kubernetes shifts the rounds that read the objects against the timer of the certificates.
#[tokio::test(start_paused = true)]
async fn certificates_are_renewed_whatever_the_phase_of_the_rounds() {
    for phase in 0..6 {
        let (fixture, _controller) = Fixture::serving(1).await;
        pass(30 + 5 * phase).await;
        fixture.api.edit("quorateclusters", "kv", "kubectl", |object| {
            object["metadata"]["labels"] = json!({ "a": "b" })
        });
        let endpoints = || fixture.api.get("secrets", "kv-client").unwrap()["data"]["endpoints"].take();
        let permission = endpoints();
        fixture.api.edit("secrets", "kv-client", "kubectl", |secret| {
            secret["data"]["endpoints"] = json!("")
        });
        pass(610).await;
        assert_eq!(endpoints(), permission, "phase {phase}");
    }
}

/// Runs through everything that needs a permission, and compares with the list from which the charts create their
/// Roles.
#[tokio::test(start_paused = true)]
async fn the_permissions_are_exactly_those_that_are_used() {
    let fixture = Fixture::new();
    fixture.create_cluster(json!({ "storage": { "onDelete": "Delete" } }));
    let running = controller(&fixture.api, &fixture.pods, "a");
    fixture.settles(3).await;
    fixture.create_cluster(json!({ "replicas": 5, "storage": { "onDelete": "Delete" } }));
    fixture.settles(5).await;
    fixture.create_cluster(json!({ "storage": { "onDelete": "Delete" } }));
    fixture.settles(3).await;
    // A rollout, which deletes pods.
    fixture.create_cluster(json!({ "version": "0.2.0", "storage": { "onDelete": "Delete" } }));
    pass(300).await;
    // A Node that is deleted with a local volume.
    let places =
        json!([{ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": ["node-2"] }] }]);
    let affinity = json!({ "required": { "nodeSelectorTerms": places } });
    let volume = json!({ "metadata": { "name": "pv-2" }, "spec": { "nodeAffinity": affinity } });
    fixture.api.put("", "persistentvolumes", "kube", volume);
    fixture.pods.mute("kv-2");
    pass(60).await;
    // A certificate that must be written anew.
    fixture.api.edit("secrets", "kv-server", "kubectl", |secret| {
        secret["data"]["tls.crt"] = json!("")
    });
    pass(1200).await;
    drop(running);
    let mut used = fixture.api.permissions();
    let other = Fixture::new();
    other.create_cluster(json!({ "tls": { "mode": "CertManager" } }));
    let _controller = controller(&other.api, &other.pods, "a");
    pass(60).await;
    used.extend(other.api.permissions());
    used.extend(tasks::use_all_permissions().await);
    used.extend(placement::with_volumes(1, json!({})).await.0.api.permissions());
    let listed = rbac::rules().flat_map(|rule| {
        let permission = |verb: &&'static str| (rule.group.to_owned(), rule.resource.to_owned(), *verb);
        rule.verbs.iter().map(permission).collect::<Vec<_>>()
    });
    let listed: std::collections::BTreeSet<_> = listed.collect();
    let missing: Vec<_> = used.difference(&listed).collect();
    let unused: Vec<_> = listed.difference(&used).collect();
    assert!(
        missing.is_empty() && unused.is_empty(),
        "missing: {missing:?}, unused: {unused:?}"
    );
}
