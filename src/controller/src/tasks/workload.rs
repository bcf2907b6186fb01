//! Creates the Job, CronJob or Deployment of a task, and reads the outcome from its pods.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::Progress;
use crate::kubernetes::{Error, ErrorKind, Namespace, Object};
use crate::members::JobResult;
use crate::objects::jobs::{CONTAINER, JobPod, OWNER_LABEL, WORKLOAD_LABEL};
use crate::objects::names;
use crate::ownership::NameConflict;

const HASH: &str = "quorate.io/hash";

pub struct Workload<'a> {
    namespace: &'a Namespace,
    pub name: String,
    owner_uid: String,
    owner: Value,
}

/// The state of a pod.
#[derive(Clone, Debug)]
pub enum Run {
    /// With the error of the attempt before, if its container was restarted.
    Running(Option<IpAddr>, Option<String>),
    Starting,
    /// It can't start.
    Stuck(String),
    Succeeded(JobResult),
    Failed(String),
}

impl<'a> Workload<'a> {
    pub fn new<K: Object>(namespace: &'a Namespace, owner: &K, suffix: &str) -> Self {
        Self {
            namespace,
            name: format!("{}-{suffix}", owner.name_any()),
            owner_uid: owner.uid().unwrap_or_default(),
            owner: json!(owner.controller_owner_ref(&())),
        }
    }

    pub fn pod(&self, set: &StatefulSet) -> JobPod {
        JobPod::new(set, &self.name, &self.owner_uid)
    }

    fn owns(&self, object: &impl Object) -> bool {
        object
            .owner_references()
            .iter()
            .any(|owner| owner.uid == self.owner_uid)
    }

    /// Creates the object, or brings it up to date. A Job stays as it was created. `Err`: its name is taken.
    pub async fn ensure<K: Object>(&self, cluster: &str, spec: Value) -> Result<Result<K, Progress>, Error> {
        let mut hasher = DefaultHasher::new();
        spec.to_string().hash(&mut hasher);
        let hash = format!("{:x}", hasher.finish());
        match self.namespace.get::<K>(&self.name).await? {
            Some(found) if !self.owns(&found) => {
                return Ok(Err(Progress::stalled(
                    "NameTaken",
                    NameConflict::by(&found).to_string(),
                )));
            }
            Some(found) if K::kind(&()) == "Job" || found.annotations().get(HASH) == Some(&hash) => {
                return Ok(Ok(found));
            }
            _ => {}
        }
        let mut labels = names::labels(cluster);
        labels.insert(names::NAME_LABEL.to_owned(), names::JOB_APP.to_owned());
        let metadata = json!({
            "name": self.name, "labels": labels, "annotations": { HASH: hash }, "ownerReferences": [self.owner],
        });
        let object: K =
            serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).map_err(|error| Error {
                kind: ErrorKind::Invalid,
                call: format!("build {}", self.name),
                message: error.to_string(),
            })?;
        self.namespace.apply(&object).await.map(Ok)
    }

    pub async fn delete<K: Object>(&self) -> Result<(), Error> {
        match self
            .namespace
            .get::<K>(&self.name)
            .await?
            .filter(|found| self.owns(found))
        {
            Some(found) => {
                self.namespace
                    .delete::<K>(&self.name, &found.uid().unwrap_or_default(), None)
                    .await
            }
            None => Ok(()),
        }
    }

    /// The newest pod first.
    pub async fn runs(&self) -> Result<Vec<Run>, Error> {
        let labels = format!("{WORKLOAD_LABEL}={},{OWNER_LABEL}={}", self.name, self.owner_uid);
        let mut pods = self
            .namespace
            .list(&labels, |pod: &Pod| pod.metadata.deletion_timestamp.is_none())
            .await?;
        pods.sort_by_key(|pod| std::cmp::Reverse(pod.creation_timestamp()));
        Ok(pods.iter().map(run).collect())
    }

    /// The state of a Job. It has failed only if Kubernetes makes no further attempt.
    pub async fn outcome(&self, job: &Job) -> Result<Run, Error> {
        let runs = self.runs().await?;
        let mut conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let end = conditions.find(|one| matches!(one.type_.as_str(), "Failed" | "Complete") && one.status == "True");
        let error = runs.iter().find_map(|run| match run {
            Run::Failed(error) => Some(error.clone()),
            _ => None,
        });
        Ok(match (runs.into_iter().next(), end) {
            (Some(Run::Succeeded(result)), _) => Run::Succeeded(result),
            (_, Some(end)) => Run::Failed(error.unwrap_or_else(|| {
                format!(
                    "the pods of the Job {} were deleted. {}",
                    self.name,
                    end.message.as_deref().unwrap_or_default()
                )
            })),
            (Some(Run::Failed(_)), None) => Run::Running(None, error),
            (run, None) => run.unwrap_or(Run::Starting),
        })
    }
}

fn run(pod: &Pod) -> Run {
    let status = pod.status.clone().unwrap_or_default();
    let container = status
        .container_statuses
        .iter()
        .flatten()
        .find(|container| container.name == CONTAINER);
    let state = container
        .and_then(|container| container.state.clone())
        .unwrap_or_default();
    let last = container.and_then(|container| container.last_state.as_ref()?.terminated.as_ref());
    let last_error = last.filter(|last| last.exit_code != 0).map(error);
    if let Some(ended) = &state.terminated {
        let result = ended
            .message
            .as_deref()
            .and_then(|text| serde_json::from_str(text).ok());
        return result
            .filter(|_| ended.exit_code == 0)
            .map_or_else(|| Run::Failed(error(ended)), Run::Succeeded);
    }
    if state.running.is_some() {
        return Run::Running(status.pod_ip.and_then(|address| address.parse().ok()), last_error);
    }
    if status.phase.as_deref() == Some("Failed") {
        return Run::Failed(status.message.unwrap_or_else(|| "the pod has failed".to_owned()));
    }
    if let Some(error) = last_error {
        return Run::Failed(error);
    }
    let waiting = state.waiting.filter(|waiting| {
        !matches!(
            waiting.reason.as_deref(),
            None | Some("ContainerCreating" | "PodInitializing")
        )
    });
    let mut conditions = status.conditions.into_iter().flatten();
    let unscheduled = conditions.find(|one| one.type_ == "PodScheduled" && one.status == "False");
    let age = pod
        .creation_timestamp()
        .map(|time| k8s_openapi::jiff::Timestamp::now().duration_since(time.0));
    // A volume may take a while, and Kubernetes reports a missing Secret only in an event.
    let is_late = age.is_some_and(|age| age.as_secs() > 60);
    let cause = match (waiting, unscheduled) {
        (Some(waiting), _) => waiting.message.or(waiting.reason),
        (None, Some(unscheduled)) if is_late => unscheduled.message,
        _ => is_late.then(|| "`kubectl describe pod` shows why".to_owned()),
    };
    cause.map_or(Run::Starting, |cause| {
        Run::Stuck(format!("the pod {} does not start: {cause}", pod.name_any()))
    })
}

fn error(ended: &ContainerStateTerminated) -> String {
    let message = ended.message.as_deref().map(str::trim).filter(|text| !text.is_empty());
    match (ended.reason.as_deref(), message) {
        (Some("OOMKilled"), _) => "the pod ran out of memory: raise the members' limit, which it shares".to_owned(),
        (_, Some(message)) => message.to_owned(),
        (_, None) => format!("the pod has ended with exit code {}", ended.exit_code),
    }
}
