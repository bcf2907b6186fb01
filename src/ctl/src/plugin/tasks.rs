//! The commands that create an object for the controller, and follow it until it has ended.

use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use quorate_backup::format_time;
use serde_json::{Value, json};

use super::confirm;
use super::kubectl::Kubectl;
use crate::common::print;
use crate::time_flags;

const KINDS: [&str; 4] = ["quoratebackup", "quoraterestore", "quoraterecovery", "quorateuser"];
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A round of the controller that has read an object acts on it within this time.
const ROUND_TIME: Duration = Duration::from_secs(5);
const SWITCH: &str = "quorate.io/switch";
/// Another replica of the controller takes over within this time.
const FIRST_STATUS_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Debug, clap::Args)]
#[group(skip)]
struct Store {
    /// s3://BUCKET/PREFIX, gs://… or az://…
    #[arg(long, required_unless_present_any = ["claim", "like"], conflicts_with_all = ["claim", "like"])]
    url: Option<String>,
    /// A PersistentVolumeClaim instead of a bucket
    #[arg(long, value_name = "NAME", conflicts_with = "like")]
    claim: Option<String>,
    /// Use the store of this QuorateBackup
    #[arg(long, value_name = "NAME")]
    like: Option<String>,
    /// A Secret with variables such as AWS_ACCESS_KEY_ID
    #[arg(long, value_name = "NAME", requires = "url")]
    credentials_secret: Option<String>,
}

impl Store {
    fn to_json(&self, kubectl: &Kubectl) -> Result<Value> {
        Ok(match &self.like {
            Some(backup) => {
                let mut spec = kubectl.get(&["quoratebackup", backup])?["spec"].take();
                // The default path is the name of that backup's cluster, which may be another one.
                if spec["store"]["claim"].is_string() && spec["store"]["path"].is_null() {
                    spec["store"]["path"] = spec["cluster"].take();
                }
                spec["store"].take()
            }
            None => json!({ "url": self.url, "claim": self.claim, "credentialsSecret": self.credentials_secret }),
        })
    }
}

/// Back up the cluster once, or from now on
#[derive(Debug, clap::Args)]
pub struct Backup {
    cluster: String,
    #[command(flatten)]
    store: Store,
    /// Keep the backup current
    #[arg(long)]
    continuous: bool,
}

impl Backup {
    pub fn run(self, kubectl: &Kubectl, out: &mut impl Write) -> Result<()> {
        let mode = if self.continuous { "Continuous" } else { "Once" };
        let spec = json!({ "cluster": self.cluster, "mode": mode, "store": self.store.to_json(kubectl)? });
        let task = Task::create(kubectl, "QuorateBackup", spec, out)?;
        task.follow(is_ready, out)
            .map(drop)
            .map_err(|error| task.cancel(&error))
    }
}

/// Restore the cluster from a backup. Its present data are set aside
#[derive(Debug, clap::Args)]
pub struct Restore {
    cluster: String,
    #[command(flatten)]
    store: Store,
    /// The state at this time, such as 2026-01-31T08:15:00Z, or so long ago, such as 10m
    #[arg(long, value_name = "TIME", value_parser = time_flags::time)]
    time: Option<time_flags::Time>,
    /// The state at this revision
    #[arg(long, conflicts_with = "time")]
    revision: Option<i64>,
    /// Do not ask
    #[arg(long)]
    yes: bool,
}

impl Restore {
    fn moment(&self, kubectl: &Kubectl) -> String {
        let backup = self
            .store
            .like
            .as_ref()
            .and_then(|name| kubectl.get(&["quoratebackup", name]).ok())
            .unwrap_or_default();
        match (
            self.time.map(|time| time.unix_ms),
            self.revision,
            backup["status"]["lastRestorableTime"].as_str(),
        ) {
            (Some(time), ..) => format!("those of {}", format_time(time)),
            (_, Some(revision), _) => format!("those of revision {revision}"),
            (.., Some(time)) => format!("the latest ones in the backup, which reaches {time}"),
            _ => "the latest ones in the backup".to_owned(),
        }
    }

    pub fn run(self, kubectl: &Kubectl, out: &mut impl Write) -> Result<()> {
        let set = kubectl.get(&["statefulset", &self.cluster])?;
        let backup = json!({
            "store": self.store.to_json(kubectl)?,
            "time": self.time.map(|time| format_time(time.unix_ms)),
            "revision": self.revision,
        });
        if !self.yes {
            let before = binding(kubectl, &self.cluster)?;
            let namespace = set["metadata"]["namespace"].as_str().unwrap_or_default();
            let question = format!(
                "Replace the data of {} in the namespace {namespace} with {}?",
                self.cluster,
                self.moment(kubectl)
            );
            confirm(&question, out)?;
            let after = binding(kubectl, &self.cluster)?;
            ensure!(
                before["data"] == after["data"] && before["metadata"]["uid"] == after["metadata"]["uid"],
                "nothing was changed, because the cluster has got other data while this command was asking"
            );
        }
        let spec = json!({ "cluster": self.cluster, "from": { "backup": backup }, "replaceData": true });
        let task = Task::create(kubectl, "QuorateRestore", spec, out)?;
        task.follow(is_ready, out)
            .map(drop)
            .map_err(|error| task.cancel(&error))
    }
}

/// Rebuild the cluster from one survivor after its majority is lost
#[derive(Debug, clap::Args)]
pub struct Recover {
    cluster: String,
    /// The pod to continue from. By default, the one with the longest log
    #[arg(long, value_name = "POD")]
    survivor: Option<String>,
    /// Do not ask
    #[arg(long)]
    yes: bool,
}

impl Recover {
    pub fn run(self, kubectl: &Kubectl, out: &mut impl Write) -> Result<()> {
        let mut tasks = of_cluster(kubectl, &self.cluster).into_iter();
        let is_resumable = |(kind, object): &(&str, Value)| {
            let has_survivor =
                self.survivor.is_none() && has_begun(object) || object["spec"]["survivor"] == json!(self.survivor);
            *kind == "quoraterecovery" && !has_ended(object) && has_survivor
        };
        let task = match tasks.find(is_resumable) {
            Some((kind, object)) => Task {
                kubectl,
                name: format!("{kind}/{}", object["metadata"]["name"].as_str().unwrap_or_default()),
            },
            None => {
                let spec = json!({ "cluster": self.cluster, "survivor": self.survivor });
                Task::create(kubectl, "QuorateRecovery", spec, out)?
            }
        };
        self.follow(&task, out).map_err(|error| task.cancel(&error))
    }

    fn follow(&self, task: &Task, out: &mut impl Write) -> Result<()> {
        let needs_answer = |object: &Value| {
            let asked = &object["status"]["confirmWith"];
            object["status"]["phase"] == "Pending" && asked.is_string() && *asked != object["spec"]["confirm"]
        };
        // The controller asks again if the survivors have changed meanwhile.
        loop {
            let object = task.follow(|object| is_ready(object) || needs_answer(object), out)?;
            if is_ready(&object) {
                return Ok(());
            }
            if !self.yes {
                confirm("Continue from this survivor?", out)?;
            }
            let patch = json!({ "spec": { "confirm": object["status"]["confirmWith"] } }).to_string();
            task.kubectl
                .output(&["patch", &task.name, "--type=merge", "--patch", &patch], "")?;
        }
    }
}

struct Task<'a> {
    kubectl: &'a Kubectl,
    /// `KIND/NAME`
    name: String,
}

impl<'a> Task<'a> {
    fn create(kubectl: &'a Kubectl, kind: &str, mut spec: Value, out: &mut impl Write) -> Result<Self> {
        remove_nulls(&mut spec);
        let cluster = spec["cluster"].as_str().unwrap_or_default();
        // The controller would wait for a misspelled cluster.
        kubectl.get(&["statefulset", cluster])?;
        let metadata = json!({ "generateName": format!("{}-", &cluster[..cluster.floor_char_boundary(30)]) });
        let object = json!({ "apiVersion": "quorate.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec });
        let name = kubectl.output(&["create", "--filename=-", "--output=name"], &object.to_string());
        let is_unknown = name
            .as_ref()
            .is_err_and(|error| error.to_string().contains("no matches for kind"));
        let advice = if is_unknown {
            ", which needs the chart quorate-operator"
        } else {
            ""
        };
        let name = name.with_context(|| format!("create a {kind}{advice}"))?;
        let task = Self {
            kubectl,
            name: name.trim().to_owned(),
        };
        let text = format!("created {}; it goes on if you interrupt this command\n", task.name);
        print(out, &text).map_err(|error| task.cancel(&error.into()))?;
        Ok(task)
    }

    /// Deletes the object, so that nothing happens after the command has reported `error`. Adds the outcome to it.
    fn cancel(&self, error: &anyhow::Error) -> anyhow::Error {
        let name = &self.name;
        let object = self.kubectl.get(&[name]).unwrap_or_default();
        if has_ended(&object) {
            return anyhow!("{error:#}");
        }
        let too_late = || anyhow!("{error:#}. It is too late to cancel {name}, so the controller will complete it");
        if has_begun(&object) {
            return too_late();
        }
        if self
            .kubectl
            .output(&["delete", name, "--ignore-not-found"], "")
            .is_err()
        {
            return anyhow!("{error:#}. {name} is still pending: cancel it with `kubectl delete {name}`");
        }
        match self.has_begun_switch(&object) {
            Some(true) => too_late(),
            Some(false) => anyhow!("{error:#}. {name} is cancelled"),
            None => anyhow!("{error:#}. `kubectl quorate status` shows whether {name} had begun"),
        }
    }

    /// The controller records the step of no return in the binding first, and in the object's status later.
    fn has_begun_switch(&self, deleted: &Value) -> Option<bool> {
        let spec = &deleted["spec"];
        let uid = deleted["metadata"]["uid"].as_str()?;
        if spec["from"].is_null() && spec["confirm"].is_null() {
            return Some(false);
        }
        std::thread::sleep(ROUND_TIME);
        let binding = binding(self.kubectl, spec["cluster"].as_str()?).ok()?;
        Some(
            binding["metadata"]["annotations"][SWITCH]
                .as_str()
                .is_some_and(|switch| switch.contains(uid)),
        )
    }

    /// Prints each new message. Fails when the object needs the user.
    fn follow(&self, is_reached: impl Fn(&Value) -> bool, out: &mut impl Write) -> Result<Value> {
        let mut printed = String::new();
        let began = Instant::now();
        loop {
            let object = self.kubectl.get(&[&self.name])?;
            if object["status"]["observedGeneration"] == object["metadata"]["generation"] {
                let text = message(&object);
                if condition(&object, "Stalled")["status"] == "True" {
                    bail!("{}: {text}", self.name);
                }
                if text != printed {
                    print(out, &format!("{text}\n"))?;
                    printed = text.to_owned();
                }
                if is_reached(&object) {
                    return Ok(object);
                }
            } else if began.elapsed() > FIRST_STATUS_TIMEOUT {
                bail!(
                    "the controller has not looked at {}: check that it runs, and manages this namespace",
                    self.name
                );
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn remove_nulls(value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|_, field| !field.is_null());
        fields.values_mut().for_each(remove_nulls);
    }
}

/// The controller's objects that name this cluster, with their kinds. None if these kinds are not installed.
pub fn of_cluster(kubectl: &Kubectl, cluster: &str) -> Vec<(&'static str, Value)> {
    let of_kind = |kind| {
        kubectl
            .list(&[kind])
            .into_iter()
            .flatten()
            .map(move |object| (kind, object))
    };
    let all = KINDS.into_iter().flat_map(of_kind);
    all.filter(|(_, object)| object["spec"]["cluster"] == cluster).collect()
}

fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions
        .find(|condition| condition["type"] == kind)
        .unwrap_or(&Value::Null)
}

pub fn message(object: &Value) -> &str {
    condition(object, "Ready")["message"]
        .as_str()
        .unwrap_or("no status yet")
}

fn is_ready(object: &Value) -> bool {
    condition(object, "Ready")["status"] == "True"
}

fn has_begun(object: &Value) -> bool {
    matches!(
        object["status"]["phase"].as_str(),
        Some("Forcing" | "Switching" | "Joining")
    )
}

fn has_ended(object: &Value) -> bool {
    matches!(object["status"]["phase"].as_str(), Some("Completed" | "Failed"))
}

/// The ConfigMap that says which data the cluster has. Null if there is none yet.
fn binding(kubectl: &Kubectl, cluster: &str) -> Result<Value> {
    let name = format!("configmap/{cluster}-cluster");
    let text = kubectl.output(&["get", &name, "--ignore-not-found", "--output=json"], "")?;
    Ok(serde_json::from_str(&text).unwrap_or_default())
}

/// Also fails if the restores can't be listed, because the caller would delete the data that one has staged.
pub fn ensure_no_restore(kubectl: &Kubectl, cluster: &str) -> Result<()> {
    let restores = match kubectl.list(&["quoraterestore"]) {
        Err(error) if error.to_string().contains("doesn't have a resource type") => Vec::new(),
        listed => listed.context("check whether a restore is under way")?,
    };
    let is_running = |restore: &Value| {
        let is_refused = condition(restore, "Ready")["reason"] == "ClusterHasData";
        restore["spec"]["cluster"] == cluster && !has_ended(restore) && !is_refused
    };
    // The switch goes on after its restore was deleted.
    let is_switching = binding(kubectl, cluster)?["metadata"]["annotations"][SWITCH].is_string();
    if is_switching || restores.iter().any(is_running) {
        bail!("a restore of {cluster} is under way: wait until it has ended");
    }
    Ok(())
}
