//! Reads the outcome of a backup or restore from its Job and pods.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerState, ContainerStateTerminated, ContainerStatus, Event, Pod, PodCondition};
use k8s_openapi::jiff::Timestamp;
use kube::api::{ListParams, ObjectMeta};
use kube::{Resource, ResourceExt as _};

use crate::kubernetes::{Error, Namespace};
use crate::members::JobResult;
use crate::objects::job_resources::Constraints;
use crate::objects::jobs::{CONTAINER, OWNER_LABEL, WORKLOAD_LABEL};
use crate::objects::names;

/// Kubernetes normally creates, schedules or ends a pod within this time.
const REACTION_SECS: i64 = 15;
/// From this age on, a pod with a warning counts as stuck.
const START_SECS: i64 = 60;
/// The same without a warning, because an image or a volume may take minutes.
const SLOW_START_SECS: i64 = 300;
const WARNINGS_MIN: i32 = 3;

/// The state of a pod or a Job.
#[derive(Clone, Debug)]
pub enum Run {
    Starting,
    /// With the error of the attempt before.
    Running(Option<String>),
    /// It can't start.
    Stuck(String),
    Succeeded(JobResult),
    Failed(String),
}

#[derive(Clone, Debug)]
pub struct ObservedJob {
    pub job: Job,
    /// The newest first.
    pods: Vec<Pod>,
    /// It has failed only if Kubernetes makes no further attempt.
    pub run: Run,
}

pub async fn constraints(namespace: &Namespace) -> Result<Constraints, Error> {
    namespace.list("", |_| true).await.map(Constraints)
}

/// The chosen Jobs of the controller, the oldest first.
pub async fn read(namespace: &Namespace, is_chosen: impl Fn(&Job) -> bool) -> Result<Vec<ObservedJob>, Error> {
    // A Job of a CronJob has the labels of its pods.
    let labels = format!("{}={}", names::NAME_LABEL, names::JOB_APP);
    let mut jobs = namespace
        .list(&labels, |job: &Job| stays(job) && is_chosen(job))
        .await?;
    jobs.sort_by_key(Job::creation_timestamp);
    let mut all = Vec::new();
    for job in jobs {
        let mut pods = pods(namespace, pod_label(&job, WORKLOAD_LABEL), pod_label(&job, OWNER_LABEL)).await?;
        pods.retain(|pod| {
            pod.owner_references()
                .iter()
                .any(|owner| Some(&owner.uid) == job.metadata.uid.as_ref())
        });
        let mut observed = ObservedJob {
            job,
            pods,
            run: Run::Starting,
        };
        observed.run = observed.outcome(namespace).await;
        all.push(observed);
    }
    Ok(all)
}

/// The newest first.
pub async fn pods(namespace: &Namespace, workload: &str, owner_uid: &str) -> Result<Vec<Pod>, Error> {
    let labels = format!("{WORKLOAD_LABEL}={workload},{OWNER_LABEL}={owner_uid}");
    let mut pods = namespace.list(&labels, |pod: &Pod| stays(pod)).await?;
    pods.sort_by_key(|pod| std::cmp::Reverse(pod.creation_timestamp()));
    Ok(pods)
}

fn pod_metadata(job: &Job) -> Option<&ObjectMeta> {
    job.spec.as_ref()?.template.metadata.as_ref()
}

pub fn pod_label<'a>(job: &'a Job, label: &str) -> &'a str {
    pod_metadata(job)
        .and_then(|metadata| metadata.labels.as_ref()?.get(label))
        .map_or("", String::as_str)
}

impl ObservedJob {
    pub fn pod_annotation(&self, key: &str) -> Option<&str> {
        pod_metadata(&self.job)?
            .annotations
            .as_ref()?
            .get(key)
            .map(String::as_str)
    }

    pub fn has_ended(&self) -> bool {
        let mut conditions = self
            .job
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        conditions.any(|one| matches!(one.type_.as_str(), "Failed" | "Complete") && one.status == "True")
    }

    pub fn is_unschedulable(&self) -> bool {
        self.pods
            .first()
            .is_some_and(|pod| unscheduled(pod).is_some() && age_secs(pod) > REACTION_SECS)
    }

    /// A container that keeps the Job from ending, although ours has ended.
    pub fn lingering_sidecar(&self) -> Option<&str> {
        let pod = self.pods.first()?;
        let ended = state(pod)?.terminated.as_ref()?.finished_at.as_ref();
        let is_late = ended.is_none_or(|time| secs_since(time.0) > REACTION_SECS);
        let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
        let sidecar =
            containers.find(|container| container.state.as_ref().is_some_and(|state| state.terminated.is_none()))?;
        is_late.then_some(&sidecar.name)
    }

    /// When its attempts have begun and ended, the oldest first.
    pub fn attempts(&self, now: Timestamp) -> impl Iterator<Item = (Timestamp, Timestamp)> {
        let states = self.pods.iter().rev().filter_map(state);
        let known = states.filter_map(move |state| match &state.terminated {
            Some(ended) => Some((ended.started_at.as_ref()?.0, ended.finished_at.as_ref()?.0)),
            None => Some((state.running.as_ref()?.started_at.as_ref()?.0, now)),
        });
        self.evicted_attempt(now).into_iter().chain(known)
    }

    /// An evicted pod takes its times with it, so it counts as running until its successor was created.
    fn evicted_attempt(&self, now: Timestamp) -> Option<(Timestamp, Timestamp)> {
        let status = self.job.status.as_ref()?;
        let uncounted = status
            .uncounted_terminated_pods
            .iter()
            .flat_map(|pods| [&pods.failed, &pods.succeeded])
            .flatten()
            .flatten();
        let counted: i32 = [status.active, status.failed, status.succeeded]
            .into_iter()
            .flatten()
            .sum();
        let is_missing = counted.unsigned_abs() as usize + uncounted.count() > self.pods.len();
        let end = self
            .pods
            .last()
            .and_then(Pod::creation_timestamp)
            .map_or(now, |time| time.0);
        is_missing.then_some((status.start_time.as_ref()?.0, end))
    }

    async fn outcome(&self, namespace: &Namespace) -> Run {
        let name = self.job.name_any();
        let is_final = self.has_ended() || self.lingering_sidecar().is_some();
        let Some(pod) = self.pods.first() else {
            if is_final {
                return Run::Failed(format!("the pods of the Job {name} were deleted"));
            }
            let warning = warning(namespace, &self.job, REACTION_SECS).await;
            return warning.map_or(Run::Starting, |cause| {
                Run::Stuck(format!("the Job {name} has no pod: {cause}"))
            });
        };
        match run(namespace, pod).await {
            Run::Failed(error) if !is_final => Run::Running(Some(error)),
            Run::Starting | Run::Running(_) | Run::Stuck(_) if is_final => {
                Run::Failed(format!("the Job {name} was ended"))
            }
            run => run,
        }
    }
}

pub async fn run(namespace: &Namespace, pod: &Pod) -> Run {
    let status = pod.status.clone().unwrap_or_default();
    let state = state(pod).cloned().unwrap_or_default();
    let last = container(pod).and_then(|container| container.last_state.as_ref()?.terminated.as_ref());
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
        return Run::Running(last_error);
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
    let cause = match (waiting, unscheduled(pod)) {
        // The kubelet retries after a timeout of its cache or of a registry.
        (Some(waiting), _) => waiting
            .message
            .or(waiting.reason)
            .filter(|cause| cause.ends_with("not found") || age_secs(pod) > START_SECS),
        (None, Some(unscheduled)) => unscheduled.message.clone().filter(|_| age_secs(pod) > START_SECS),
        // Kubernetes reports a missing Secret of a volume only in an event.
        (None, None) => warning(namespace, pod, START_SECS).await,
    };
    let cause = cause.or_else(|| (age_secs(pod) > SLOW_START_SECS).then(|| "its Node does not start it".to_owned()));
    cause.map_or(Run::Starting, |cause| {
        Run::Stuck(format!("the pod {} does not start: {cause}", pod.name_any()))
    })
}

/// The last warning about an object of at least this age, if Kubernetes has failed repeatedly.
async fn warning(namespace: &Namespace, object: &impl Resource, age_min_secs: i64) -> Option<String> {
    let uid = object.uid().filter(|_| age_secs(object) > age_min_secs)?;
    let params = ListParams::default().fields(&format!("involvedObject.uid={uid},type=Warning"));
    let is_current = |event: &Event| event.reason.as_deref() != Some("FailedScheduling");
    let events = namespace.list_by(params, is_current).await.ok()?;
    if events.iter().map(|event| event.count.unwrap_or(1)).sum::<i32>() < WARNINGS_MIN {
        return None;
    }
    events
        .into_iter()
        .max_by_key(|event| event.last_timestamp.clone())?
        .message
}

fn container(pod: &Pod) -> Option<&ContainerStatus> {
    let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    containers.find(|container| container.name == CONTAINER)
}

fn state(pod: &Pod) -> Option<&ContainerState> {
    container(pod)?.state.as_ref()
}

fn unscheduled(pod: &Pod) -> Option<&PodCondition> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|one| one.type_ == "PodScheduled" && one.status == "False")
}

fn stays(object: &impl Resource) -> bool {
    object.meta().deletion_timestamp.is_none()
}

pub fn age_secs(object: &impl Resource) -> i64 {
    object.creation_timestamp().map_or(0, |time| secs_since(time.0))
}

pub fn secs_since(time: Timestamp) -> i64 {
    Timestamp::now().duration_since(time).as_secs()
}

fn error(ended: &ContainerStateTerminated) -> String {
    let message = ended.message.as_deref().map(str::trim).filter(|text| !text.is_empty());
    match (ended.reason.as_deref(), message) {
        (Some("OOMKilled"), _) => "the pod ran out of memory: raise the members' limit, which it shares".to_owned(),
        (_, Some(message)) => message.to_owned(),
        (_, None) => format!("the pod has ended with exit code {}", ended.exit_code),
    }
}
