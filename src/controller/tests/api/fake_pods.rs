//! Simulates Kubernetes and the members: pods and volumes follow the StatefulSets, and members found a cluster,
//! join it and serve. It is simple, but keeps the rules on which the controller depends.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_controller::facts::{Alarm, ListedMember};
use quorate_controller::members::{
    Account, Credentials, Error, JobResult, Member, MemberList, Network, Obstacle, Report, ResponseFuture,
};
use quorate_types::{ClusterId, MemberId};
use serde_json::{Value, json};

use crate::fake_api::FakeApi;

/// One row of the members table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub id: u64,
    /// The pod.
    pub name: String,
    pub has_started: bool,
    pub is_learner: bool,
}

#[derive(Default)]
struct Cluster {
    rows: Vec<Row>,
    next_id: u64,
    /// Member ids by the uid of the claim that has their data.
    data: BTreeMap<String, u64>,
    /// Pods that don't response, although they run.
    mute: BTreeSet<String>,
    /// The smallest number of voters that ever served, as far as this was fewer than a quorum.
    quorum_lost: bool,
    /// Changes of membership that members have carried out.
    changes: Vec<String>,
    /// Pods that serve as clusters of their own, with the same ids.
    separate: BTreeSet<String>,
    /// The lineages that pods report.
    lineages: BTreeMap<String, String>,
    /// What all members warn of.
    warnings: Vec<String>,
    /// The release that all members report.
    version: Option<String>,
    /// The declared users with their passwords.
    users: BTreeMap<String, String>,
    /// Each finished check, with the users of that moment.
    checks: Vec<(String, BTreeMap<String, String>)>,
}

/// The members of the cluster `kv`.
#[derive(Clone)]
pub struct FakePods {
    api: FakeApi,
    cluster: Arc<Mutex<Cluster>>,
}

impl FakePods {
    pub fn new(api: &FakeApi) -> Self {
        Self {
            api: api.clone(),
            cluster: Arc::default(),
        }
    }

    pub fn rows(&self) -> Vec<Row> {
        let mut rows = self.cluster.lock().unwrap().rows.clone();
        rows.sort_by(|one, other| one.name.cmp(&other.name));
        rows
    }

    pub fn names(&self) -> Vec<String> {
        self.rows()
            .into_iter()
            .filter(|row| !row.is_learner)
            .map(|row| row.name)
            .collect()
    }

    pub fn changes(&self) -> Vec<String> {
        self.cluster.lock().unwrap().changes.clone()
    }

    pub fn users(&self) -> BTreeMap<String, String> {
        self.cluster.lock().unwrap().users.clone()
    }

    pub fn set_user(&self, name: &str, password: &str) {
        self.cluster.lock().unwrap().users.insert(name.into(), password.into());
    }

    pub fn checks(&self) -> Vec<(String, BTreeMap<String, String>)> {
        self.cluster.lock().unwrap().checks.clone()
    }

    pub fn has_lost_quorum(&self) -> bool {
        self.cluster.lock().unwrap().quorum_lost
    }

    pub fn mute(&self, pod: &str) {
        self.cluster.lock().unwrap().mute.insert(pod.to_owned());
    }

    pub fn separate(&self, pod: &str) {
        self.cluster.lock().unwrap().separate.insert(pod.to_owned());
    }

    pub fn report_version(&self, version: &str) {
        self.cluster.lock().unwrap().version = Some(version.to_owned());
    }

    pub fn warn_of(&self, warnings: &[&str]) {
        self.cluster.lock().unwrap().warnings = warnings.iter().map(|text| (*text).to_owned()).collect();
    }

    pub fn set_lineage(&self, pod: &str, lineage: &str) {
        self.cluster
            .lock()
            .unwrap()
            .lineages
            .insert(pod.to_owned(), lineage.to_owned());
    }

    /// Loses the data in the volume of a pod.
    pub fn wipe(&self, pod: &str) {
        let claim = self.claim(pod).expect("the pod has a claim");
        self.cluster.lock().unwrap().data.remove(&claim);
    }

    fn claim(&self, pod: &str) -> Option<String> {
        let claim = self.api.get("persistentvolumeclaims", &format!("data-{pod}"))?;
        Some(claim["metadata"]["uid"].as_str().unwrap().to_owned())
    }

    /// Runs until it is dropped.
    pub async fn run(self) {
        loop {
            for set in self.api.all("statefulsets") {
                self.follow(&set);
            }
            self.live();
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }

    /// Simulates the StatefulSet controller with `podManagementPolicy: Parallel` and `OnDelete`.
    fn follow(&self, set: &Value) {
        let name = set["metadata"]["name"].as_str().unwrap();
        let namespace = &set["metadata"]["namespace"];
        let replicas = set["spec"]["replicas"].as_u64().unwrap_or(1);
        let revision = format!("{name}-{:x}", hash(&set["spec"]["template"]));
        let is_member = |pod: &Value| pod["metadata"]["labels"]["app.kubernetes.io/name"] == "quorate";
        let pods = Vec::from_iter(self.api.all("pods").into_iter().filter(is_member));
        let is_updated = |pod: &&Value| pod["metadata"]["labels"]["controller-revision-hash"] == revision;
        let status = json!({
            "updatedReplicas": pods.iter().filter(is_updated).count(), "readyReplicas": pods.len(),
            "observedGeneration": set["metadata"]["generation"], "replicas": replicas, "updateRevision": revision,
        });
        if set["status"] != status {
            self.api
                .edit("statefulsets", name, "kube", |set| set["status"] = status);
        }
        let owner = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "name": name, "uid": set["metadata"]["uid"],
            "controller": true,
        });
        for orphan in pods
            .iter()
            .filter(|pod| pod["metadata"]["ownerReferences"] == json!([]))
        {
            self.api
                .edit("pods", orphan["metadata"]["name"].as_str().unwrap(), "kube", |pod| {
                    pod["metadata"]["ownerReferences"] = json!([owner]);
                });
        }
        let labels = &set["spec"]["selector"]["matchLabels"];
        for ordinal in 0..replicas {
            let pod = format!("{name}-{ordinal}");
            let claim = format!("data-{pod}");
            if self.api.get("persistentvolumeclaims", &claim).is_none() {
                let meta = json!({ "name": claim, "namespace": namespace, "labels": labels });
                let mut object = json!({ "metadata": meta, "spec": { "volumeName": format!("pv-{ordinal}") } });
                let class = &set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"];
                if class.is_string() {
                    object["spec"]["storageClassName"] = class.clone();
                }
                if class == "mistyped" {
                    object["spec"]["volumeName"] = json!("");
                }
                self.api.put("", "persistentvolumeclaims", "kube", object);
            }
            // In place of a pod that stays pending.
            let is_bound = self.api.get("persistentvolumeclaims", &claim).unwrap()["spec"]["volumeName"] != "";
            if !is_bound {
                self.api.remove("pods", &pod);
            } else if self.api.get("pods", &pod).is_none() {
                let mut labels = labels.clone();
                labels["controller-revision-hash"] = json!(revision);
                let object = json!({
                    "metadata": { "name": pod, "namespace": namespace, "labels": labels, "ownerReferences": [owner] },
                    "spec": { "nodeName": format!("node-{ordinal}"), "containers": [] },
                    "status": { "podIP": format!("10.0.0.{ordinal}"), "containerStatuses": [{
                        "name": "quorate", "image": "", "imageID": "", "ready": true, "restartCount": 0,
                        "state": { "running": {} },
                    }] },
                });
                self.api.put("", "pods", "kube", object);
            }
        }
        for pod in self.api.all("pods") {
            let pod_name = pod["metadata"]["name"].as_str().unwrap();
            if pod["metadata"]["labels"]["app.kubernetes.io/name"] != "quorate" {
                continue;
            }
            let ordinal: u64 = pod_name.rsplit('-').next().unwrap().parse().unwrap();
            let is_leaving = !pod["metadata"]["deletionTimestamp"].is_null();
            if is_leaving || ordinal >= replicas {
                self.api.remove("pods", pod_name);
            }
        }
    }

    /// Simulates the members: the founders found the cluster together, and members that were added join.
    fn live(&self) {
        let running = self.running();
        let founders = self.founders();
        let mut cluster = self.cluster.lock().unwrap();
        let has_data =
            |cluster: &Cluster, pod: &String| self.claim(pod).is_some_and(|claim| cluster.data.contains_key(&claim));
        let are_there = !founders.is_empty() && founders.iter().all(|pod| running.contains(pod));
        if cluster.rows.is_empty() && cluster.data.is_empty() && are_there {
            for pod in &founders {
                let id = cluster.add(pod, false);
                cluster.start(id, self.claim(pod).unwrap());
            }
        }
        for row in cluster.rows.clone() {
            if !row.has_started && running.contains(&row.name) && !has_data(&cluster, &row.name) {
                cluster.start(row.id, self.claim(&row.name).unwrap());
            }
        }
        // A removed member moves its data aside.
        let ids: BTreeSet<u64> = cluster.rows.iter().map(|row| row.id).collect();
        cluster.data.retain(|_, id| ids.contains(id));
        let serving = self.serving(&cluster, &running);
        cluster.quorum_lost |= !cluster.rows.is_empty() && !serving;
    }

    fn running(&self) -> BTreeSet<String> {
        let pods = self.api.all("pods").into_iter();
        let running = pods.filter(|pod| pod["status"]["containerStatuses"][0]["state"]["running"].is_object());
        running
            .map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned())
            .collect()
    }

    fn founders(&self) -> Vec<String> {
        let Some(set) = self.api.get("statefulsets", "kv") else {
            return Vec::new();
        };
        let founders = set["metadata"]["annotations"]["quorate.io/founders"].as_str().unwrap();
        (0..founders.parse().unwrap())
            .map(|ordinal: u32| format!("kv-{ordinal}"))
            .collect()
    }

    /// Whether a pod has the data of this member.
    fn serves(&self, cluster: &Cluster, running: &BTreeSet<String>, row: &Row) -> bool {
        let claim = self.claim(&row.name);
        running.contains(&row.name) && claim.is_some_and(|claim| cluster.data.get(&claim) == Some(&row.id))
    }

    /// Whether a quorum of the voters serves.
    fn serving(&self, cluster: &Cluster, running: &BTreeSet<String>) -> bool {
        let voters: Vec<_> = cluster.rows.iter().filter(|row| !row.is_learner).collect();
        let serving = voters.iter().filter(|row| self.serves(cluster, running, row)).count();
        serving > voters.len() / 2
    }
}

impl Cluster {
    fn add(&mut self, pod: &str, is_learner: bool) -> u64 {
        self.next_id += 1;
        self.rows.push(Row {
            id: self.next_id,
            name: pod.to_owned(),
            has_started: false,
            is_learner,
        });
        self.next_id
    }

    fn start(&mut self, id: u64, claim: String) {
        self.data.insert(claim, id);
        let row = self.rows.iter_mut().find(|row| row.id == id).unwrap();
        row.has_started = true;
    }
}

fn hash(value: &Value) -> u64 {
    use std::hash::{DefaultHasher, Hash, Hasher};
    let mut hasher = DefaultHasher::new();
    value.to_string().hash(&mut hasher);
    hasher.finish()
}

impl Network for FakePods {
    fn member(&self, credentials: &Credentials, host: &str, _: IpAddr) -> Result<Box<dyn Member>, Error> {
        assert!(credentials.key.contains("PRIVATE KEY"));
        let pod = host.split('.').next().unwrap().to_owned();
        Ok(Box::new(FakeMember {
            pods: self.clone(),
            pod,
        }))
    }

    fn backup(&self, _: IpAddr) -> ResponseFuture<'_, JobResult> {
        Box::pin(std::future::ready(Err(Error::Request("no response".to_owned()))))
    }
}

struct FakeMember {
    pods: FakePods,
    pod: String,
}

impl FakeMember {
    /// Runs on the members table of this member, if a quorum serves.
    fn with_quorum<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Cluster) -> Result<T, String>,
    ) -> ResponseFuture<'static, T> {
        let running = self.pods.running();
        let mut cluster = self.pods.cluster.lock().unwrap();
        let is_mute = cluster.mute.contains(&self.pod) || !running.contains(&self.pod);
        let response = if self.pods.serving(&cluster, &running) && !is_mute {
            change(&mut cluster)
        } else {
            Err("etcdserver: request timed out".to_owned())
        };
        Box::pin(std::future::ready(response.map_err(Error::Request)))
    }

    fn change(
        &self,
        what: String,
        change: impl FnOnce(&mut Cluster) -> Result<(), String>,
    ) -> ResponseFuture<'static, ()> {
        self.with_quorum(|cluster| {
            change(cluster)?;
            cluster.changes.push(what);
            Ok(())
        })
    }
}

impl Member for FakeMember {
    fn report(&self) -> ResponseFuture<'_, Report> {
        let running = self.pods.running();
        let cluster = self.pods.cluster.lock().unwrap();
        // These members can't adopt restored data.
        let binding = self.pods.api.get("configmaps", "kv-cluster").unwrap_or_default();
        let is_replaced = binding["data"]["ETCD_RESTORED_CLUSTER_ID"].is_string();
        if is_replaced || cluster.mute.contains(&self.pod) || !running.contains(&self.pod) {
            return Box::pin(std::future::ready(Err(Error::Request("no response".to_owned()))));
        }
        let row = cluster.rows.iter().find(|row| row.name == self.pod);
        let serving = row.filter(|row| self.pods.serves(&cluster, &running, row));
        let mut voters = cluster
            .rows
            .iter()
            .filter(|row| !row.is_learner && self.pods.serves(&cluster, &running, row));
        let leader = voters.next().filter(|_| self.pods.serving(&cluster, &running));
        let report = Report {
            name: self.pod.clone(),
            state: if serving.is_some() { "serves" } else { "waits" }.to_owned(),
            member_id: row.filter(|row| row.has_started).map(|row| format!("{:x}", row.id)),
            lost_disk: serving.is_none() && row.is_some_and(|row| row.has_started),
            leader: leader.map(|row| format!("{:x}", row.id)),
            is_learner: serving.is_some_and(|row| row.is_learner),
            applied_index: 100,
            cluster_id: serving.map(|_| "c1".to_owned()),
            last_term: serving.map(|_| 2),
            last_index: serving.map(|_| 100),
            lineage: cluster.lineages.get(&self.pod).cloned(),
            version: cluster.version.clone(),
            warnings: cluster.warnings.clone(),
            ..Report::default()
        };
        Box::pin(std::future::ready(Ok(report)))
    }

    fn members(&self, is_confirmed: bool) -> ResponseFuture<'_, MemberList> {
        let knows = |cluster: &Cluster, row: &Row| !cluster.separate.contains(&self.pod) || row.name == self.pod;
        let listing = |cluster: &Cluster| MemberList {
            cluster: ClusterId(0xc1),
            members: cluster
                .rows
                .iter()
                .filter(|row| knows(cluster, row))
                .map(listed)
                .collect(),
        };
        if is_confirmed {
            self.with_quorum(|cluster| Ok(listing(cluster)))
        } else {
            Box::pin(std::future::ready(Ok(listing(&self.pods.cluster.lock().unwrap()))))
        }
    }

    fn alarms(&self) -> ResponseFuture<'_, Vec<Alarm>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    fn add_learner(&self, peer_url: String) -> ResponseFuture<'_, ()> {
        let pod = peer_url
            .trim_start_matches("https://")
            .split('.')
            .next()
            .unwrap()
            .to_owned();
        self.change(format!("add {pod}"), |cluster| {
            if cluster.rows.iter().any(|row| row.name == pod) {
                return Err("etcdserver: Peer URLs already exists".to_owned());
            }
            cluster.add(&pod, true);
            Ok(())
        })
    }

    fn promote(&self, member: MemberId) -> ResponseFuture<'_, ()> {
        self.change(format!("promote {member}"), |cluster| {
            let row = cluster
                .rows
                .iter_mut()
                .find(|row| row.id == member.0 && row.has_started);
            row.ok_or("etcdserver: can only promote a learner member which is in sync with leader")?
                .is_learner = false;
            Ok(())
        })
    }

    fn remove(&self, member: MemberId) -> ResponseFuture<'_, ()> {
        self.change(format!("remove {member}"), |cluster| {
            cluster.rows.retain(|row| row.id != member.0);
            Ok(())
        })
    }

    fn move_leader(&self, to: MemberId) -> ResponseFuture<'_, ()> {
        self.change(format!("move leader to {to}"), |cluster| {
            let at = cluster
                .rows
                .iter()
                .position(|row| row.id == to.0)
                .ok_or("unknown member")?;
            let row = cluster.rows.remove(at);
            cluster.rows.insert(0, row);
            Ok(())
        })
    }

    fn disarm(&self, _: MemberId) -> ResponseFuture<'_, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn ensure_user<'a>(&'a self, account: &'a Account) -> ResponseFuture<'a, Option<Obstacle>> {
        self.with_quorum(|cluster| {
            if account.password.len() > 72 {
                return Err("bcrypt: password length exceeds 72 bytes".to_owned());
            }
            cluster.users.insert(account.name.clone(), account.password.clone());
            Ok(None)
        })
    }

    fn declared_users(&self) -> ResponseFuture<'_, Vec<String>> {
        self.with_quorum(|cluster| Ok(cluster.users.keys().cloned().collect()))
    }

    fn delete_user<'a>(&'a self, name: &'a str) -> ResponseFuture<'a, ()> {
        self.change(format!("delete user {name}"), |cluster| {
            cluster.users.remove(name);
            Ok(())
        })
    }

    fn finish_user_check<'a>(&'a self, check: &'a str) -> ResponseFuture<'a, ()> {
        self.with_quorum(|cluster| {
            cluster.checks.push((check.to_owned(), cluster.users.clone()));
            Ok(())
        })
    }
}

fn listed(row: &Row) -> ListedMember {
    ListedMember {
        id: MemberId(row.id),
        name: if row.has_started {
            row.name.clone()
        } else {
            String::new()
        },
        peer_urls: vec![format!("https://{}.kv.prod.svc.cluster.local:2380", row.name)],
        is_learner: row.is_learner,
    }
}
