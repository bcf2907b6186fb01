//! One cluster of members, as its users see it: `helm` or a `QuorateCluster`, `kubectl scale`, and the Secret with
//! which they connect.

mod client;
mod tasks;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use crate::diagnostics;
use crate::firewall::Firewall;
use crate::kubectl::{attempt, get, helm, kubectl, wait_for};
use crate::settings::Settings;

pub use client::{finish, finish_without_failure};

/// The name of the release, and so of its StatefulSet.
pub const NAME: &str = "kv";
/// The deadline against hangs, for example in scaling or the start of all members.
pub const TIMEOUT: Duration = Duration::from_secs(90);

/// A release called [`NAME`] in a namespace of its own. The namespace is deleted when this is dropped.
pub struct Release {
    pub namespace: String,
    /// The kind of the object with the number of members.
    pub kind: &'static str,
    pub settings: Settings,
    /// For files of the clients, such as the certificates of the Secret.
    pub dir: PathBuf,
}

impl Release {
    /// Creates the namespace, and installs the chart with `values` there.
    pub fn install(settings: &Settings, namespace: &str, values: &[&str]) -> Self {
        let release = Self::empty_namespace(settings, namespace, "statefulset");
        release.helm("install", values);
        release
    }

    /// Creates the namespace, and a `QuorateCluster` there.
    pub fn of_object(settings: &Settings, namespace: &str, spec: &Value) -> Self {
        let release = Self::empty_namespace(settings, namespace, "quoratecluster");
        release.apply(spec);
        release
    }

    /// Creates only the namespace.
    pub fn empty_namespace(settings: &Settings, namespace: &str, kind: &'static str) -> Self {
        // The one of an earlier run may not be deleted yet.
        let create = || attempt("kubectl", &["create", "namespace", namespace], "");
        wait_for("the namespace", TIMEOUT, create);
        let dir = settings.dir.join("clients").join(namespace);
        std::fs::create_dir_all(&dir).unwrap();
        Self {
            namespace: namespace.to_owned(),
            kind,
            settings: settings.clone(),
            dir,
        }
    }

    /// Creates or changes the `QuorateCluster`.
    pub fn apply(&self, spec: &Value) {
        self.try_apply(spec).unwrap_or_else(|error| panic!("{error}"));
    }

    pub fn try_apply(&self, spec: &Value) -> Result<String, String> {
        let object = json!({
            "apiVersion": "quorate.io/v1alpha1",
            "kind": "QuorateCluster",
            "metadata": {"name": NAME, "namespace": self.namespace},
            "spec": spec,
        });
        attempt("kubectl", &["apply", "-f", "-"], &object.to_string())
    }

    /// Installs, upgrades or renders the chart. Returns what Helm has printed.
    pub fn helm(&self, action: &str, values: &[&str]) -> String {
        let chart = self.settings.charts.join("quorate");
        let chart = chart.to_str().unwrap();
        let mut args = vec![action, NAME, chart, "--namespace", &self.namespace];
        let image = ["image.repository=localhost/quorate", "image.tag=test"];
        args.extend(image.iter().chain(values).flat_map(|value| ["--set", value]));
        helm(&args)
    }

    /// Like [`Self::helm`], with flags instead of values. `command` begins with the action.
    pub fn try_helm(&self, command: &str) -> Result<String, String> {
        let chart = self.settings.charts.join("quorate");
        let mut args: Vec<_> = command.split(' ').collect();
        let mut target = vec![NAME];
        if args[0] != "rollback" {
            target.extend([
                chart.to_str().unwrap(),
                "--set=image.repository=localhost/quorate,image.tag=test",
            ]);
        }
        args.splice(1..1, target);
        attempt("helm", &[&args[..], &["--namespace", &self.namespace]].concat(), "")
    }

    pub fn uninstall(&self) {
        helm(&["uninstall", NAME, "--namespace", &self.namespace, "--wait"]);
    }

    pub fn kubectl(&self, args: &[&str]) -> String {
        kubectl(&[&["--namespace", &self.namespace], args].concat())
    }

    pub fn get(&self, args: &[&str]) -> Result<Value, String> {
        get(&[&["--namespace", &self.namespace], args].concat())
    }

    /// Changes the number of members as users do, and waits until the cluster has it.
    pub fn scale(&self, members: usize) -> Duration {
        self.set_replicas(members);
        self.wait_members(members, TIMEOUT)
    }

    pub fn set_replicas(&self, members: usize) {
        self.kubectl(&["scale", self.kind, NAME, &format!("--replicas={members}")]);
    }

    /// Waits until the cluster has exactly the voters `kv-0`, `kv-1`, … and each has a ready pod. Returns how long that
    /// took.
    pub fn wait_members(&self, count: usize, timeout: Duration) -> Duration {
        let what = format!("a cluster of {count} members");
        wait_for(&what, timeout, || self.check_members(count)).1
    }

    /// Waits until each member runs the image with this tag, and all are ready. Returns how long that took.
    pub fn wait_image(&self, tag: &str) -> Duration {
        let image = format!("localhost/quorate:{tag}");
        let check = || {
            let pods = self.pods()?;
            let old = pods
                .iter()
                .filter(|pod| pod["spec"]["containers"][0]["image"] != *image);
            match old.map(name_of).collect::<Vec<_>>() {
                old if old.is_empty() => self.check_members(pods.len()),
                old => Err(format!("{old:?} have another image")),
            }
        };
        wait_for(&format!("all members to run {image}"), 2 * TIMEOUT, check).1
    }

    fn check_members(&self, count: usize) -> Result<(), String> {
        let wanted: BTreeSet<String> = (0..count).map(|ordinal| format!("{NAME}-{ordinal}")).collect();
        let pods = self.pods()?;
        let ready: BTreeSet<String> = pods.iter().filter(|pod| is_ready(pod)).map(name_of).collect();
        if ready != wanted || pods.len() != count {
            let all: Vec<String> = pods.iter().map(name_of).collect();
            return Err(format!("the pods are {all:?}, and {ready:?} are ready"));
        }
        let members = self.members()?;
        let voters: BTreeSet<String> = members
            .iter()
            .filter(|member| !member.is_learner)
            .map(|member| member.name.clone())
            .collect();
        if voters != wanted || members.len() != count {
            return Err(format!("the members are {members:?}"));
        }
        Ok(())
    }

    /// Waits until exactly `count` pods exist.
    pub fn wait_pods(&self, count: usize) {
        wait_for(&format!("{count} pods"), 2 * TIMEOUT, || match self.pods()?.len() {
            found if found == count => Ok(()),
            found => Err(format!("there are {found}")),
        });
    }

    /// Waits until the controller's status contains `text`, and returns the status.
    pub fn wait_status(&self, text: &str) -> String {
        let check = || {
            let object = self.get(&[self.kind, NAME])?;
            let status = match self.kind {
                "statefulset" => object["metadata"]["annotations"]["quorate.io/status"].to_string(),
                _ => object["status"]["conditions"].to_string(),
            };
            if status.contains(text) { Ok(status) } else { Err(status) }
        };
        wait_for(&format!("the status {text:?}"), TIMEOUT, check).0
    }

    /// Waits for a warning event, because a StatefulSet's annotation has only the most important condition.
    pub fn wait_warning(&self, reason: &str) {
        wait_for(&format!("the warning {reason}"), TIMEOUT, || {
            let events = self.kubectl(&["get", "events", "--field-selector=type=Warning"]);
            events.contains(reason).then_some(()).ok_or(events)
        });
    }

    /// Waits until `members` serve, and the controller has nothing to do or to report.
    pub fn wait_healthy(&self, members: usize) {
        self.wait_members(members, 2 * TIMEOUT);
        self.wait_status("AsWanted");
    }

    /// Changes whenever a member restarts.
    pub fn starts(&self) -> String {
        let fields = "-o=jsonpath={..uid} {..restartCount}";
        self.kubectl(&["get", "pods", fields, "-l=app.kubernetes.io/name=quorate"])
    }

    pub fn delete_with_claim(&self, pod: &str) {
        self.kubectl(&["delete", "pvc", &format!("data-{pod}"), "--wait=false"]);
        self.kubectl(&["delete", "pod", pod]);
    }

    /// Loses these pods with their volumes at once.
    pub fn lose(&self, ordinals: &[usize]) {
        for (prefix, flag) in [("pvc/data-kv", "--wait=false"), ("pod/kv", "--grace-period=1")] {
            let objects: Vec<_> = ordinals.iter().map(|ordinal| format!("{prefix}-{ordinal}")).collect();
            let mut args = vec!["delete", flag];
            args.extend(objects.iter().map(String::as_str));
            self.kubectl(&args);
        }
    }

    /// Waits until the ConfigMap that binds the pods has this variable.
    pub fn wait_bound(&self, variable: &str) {
        wait_for(variable, TIMEOUT, || {
            let data = self.get(&["configmap", "kv-cluster"])?["data"].take();
            data[variable].is_string().then_some(()).ok_or(data.to_string())
        });
    }

    /// Drops the packets to a port that enter or leave the Node of `pod`.
    pub fn block(&self, pod: &str, port: u16) -> Firewall {
        Firewall::block(self.node_of(pod), port)
    }

    /// The pods of the members.
    pub fn pods(&self) -> Result<Vec<Value>, String> {
        let selector = format!("app.kubernetes.io/name=quorate,app.kubernetes.io/instance={NAME}");
        let list = self.get(&["pods", "--selector", &selector])?;
        Ok(list["items"].as_array().cloned().unwrap_or_default())
    }

    /// The Kubernetes node on which a pod runs.
    pub fn node_of(&self, pod: &str) -> String {
        self.get(&["pod", pod]).unwrap()["spec"]["nodeName"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// The directory of a pod's volume.
    pub fn volume(&self, pod: &str) -> PathBuf {
        let claim = self.get(&["persistentvolumeclaim", &format!("data-{pod}")]).unwrap();
        let volume = get(&["persistentvolume", claim["spec"]["volumeName"].as_str().unwrap()]).unwrap();
        volume["spec"]["local"]["path"].as_str().unwrap().into()
    }
}

impl Drop for Release {
    fn drop(&mut self) {
        if std::thread::panicking() {
            diagnostics::print(&self.settings, &self.namespace);
        }
        let delete = |args: &[&str]| attempt("kubectl", &[&["delete"], args].concat(), "");
        let namespace = self.namespace.as_str();
        let kind = self.kind;
        // Pods first, because Kubernetes would look only once a minute whether those in a deleted namespace have
        // exited.
        let deleted = delete(&[
            kind,
            "--all",
            "--namespace",
            namespace,
            "--cascade=foreground",
            "--timeout=120s",
        ]);
        let deleted = deleted.and(delete(&["namespace", namespace, "--wait=false"]));
        if let Err(error) = deleted
            && !std::thread::panicking()
        {
            panic!("{error}");
        }
    }
}

pub fn name_of(object: &Value) -> String {
    object["metadata"]["name"].as_str().unwrap_or_default().to_owned()
}

/// Whether the kubelet reports the pod as ready, and it is not about to end.
pub fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    let mut ready = conditions.filter(|condition| condition["type"] == "Ready");
    pod["metadata"]["deletionTimestamp"].is_null() && ready.any(|condition| condition["status"] == "True")
}
