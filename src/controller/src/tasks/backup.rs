//! `QuorateBackup`: runs `quoratectl backup run`, and reports it as ready only while it is recent and restorable.
//!
//! * [`continuous`] — in a Deployment; [`jobs`] — in a Job or CronJob, as trial restores are;
//! * [`schedule`] — when the result of a CronJob is overdue; [`hibernation`] — while the cluster has no pods.

mod continuous;
mod hibernation;
mod jobs;
mod schedule;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::jiff::Timestamp;

use super::Rounds;
use crate::conditions::ClusterCondition;
use crate::crd::QuorateBackup;
use crate::crd::backup::{BackupMode, BackupSpec, BackupStatus};
use crate::execute::status;
use crate::execute::workload::{Workload, delete_job};
use crate::kubernetes::{Error, Namespace};
use crate::members::{JobResult, Network};
use crate::objects::jobs::{JobPod, STATUS_PORT};
use crate::objects::names;
use crate::observe::jobs::secs_since;
use crate::observe::tasks::set_at;
use crate::progress::Progress;
use crate::reason::Reason;
use crate::reconcile::Context;

const POLL_BUSY: Duration = Duration::from_secs(2);
const POLL_CONTINUOUS: Duration = Duration::from_secs(5);
const POLL_IDLE: Duration = Duration::from_secs(10);
/// A continuous backup is overdue from this age on, even if it reports no error.
const CONTINUOUS_AGE_MAX_SECS: i64 = 300;
/// On the pods: where they write. Their results say nothing about a location that was specified since.
const LOCATION: &str = "quorate.io/location";

pub struct Backup {
    context: Arc<Context>,
    namespace: Namespace,
    name: String,
    memory: continuous::Memory,
}

/// What one round reads and concludes.
struct Round<'a> {
    namespace: &'a Namespace,
    network: &'a dyn Network,
    backup: &'a QuorateBackup,
    memory: &'a mut continuous::Memory,
    status: BackupStatus,
    trial: Option<ClusterCondition>,
    sidecar: Option<ClusterCondition>,
    /// They are deleted once the status has their outcome, because they pin their claims, or block the next run.
    spent_jobs: Vec<Job>,
}

impl Rounds for Backup {
    fn new(context: Arc<Context>, namespace: Namespace, name: String) -> Self {
        Self {
            context,
            namespace,
            name,
            memory: continuous::Memory::default(),
        }
    }

    async fn round(&mut self) -> Result<Option<Duration>, Error> {
        let key = [self.namespace.name.as_str(), &self.name];
        let Some(backup) = self.namespace.get::<QuorateBackup>(&self.name).await? else {
            self.context.metrics.forget_backup(key);
            return Ok(None);
        };
        if backup.metadata.deletion_timestamp.is_some() {
            return Ok(Some(POLL_IDLE));
        }
        let mode = backup.spec.mode;
        let status = current_status(&backup);
        let mut round = Round {
            namespace: &self.namespace,
            network: &*self.context.network,
            backup: &backup,
            memory: &mut self.memory,
            trial: jobs::recorded(&status, jobs::TRIAL),
            sidecar: jobs::recorded(&status, jobs::JOBS_END),
            status,
            spent_jobs: Vec::new(),
        };
        let progress = round.advance().await.or_else(status::refusal);
        // The age counts even while Kubernetes fails.
        let progress = progress.unwrap_or_else(|error| Progress::working(Reason::Retrying, error.to_string()));
        let progress = round.unless_overdue(progress);
        let is_false =
            |condition: &Option<ClusterCondition>| condition.as_ref().is_some_and(|one| one.is_true == Some(false));
        // A single backup that has ended needs no alert for ever.
        let is_failing =
            (progress.is_stalled() || is_false(&round.sidecar)) && !round.has_ended() || is_false(&round.trial);
        let must_be_recent = mode == BackupMode::Continuous && !round.has_just_hibernated();
        let time = must_be_recent.then(|| last_time(&round.status).unwrap_or_default());
        if let Some([errors, gaps]) = round.memory.new_faults.take() {
            self.context.metrics.add_backup_faults(key, errors, gaps);
        }
        self.context.metrics.set_backup(key, is_failing, time);
        let mut conditions = status::conditions(&progress);
        conditions.extend(round.trial.into_iter().chain(round.sidecar));
        status::write(&self.namespace, &backup, &round.status, conditions).await?;
        for job in &round.spent_jobs {
            delete_job(&self.namespace, job).await?;
        }
        Ok(Some(match mode {
            _ if !progress.is_ready() && !progress.is_stalled() => POLL_BUSY,
            BackupMode::Continuous => POLL_CONTINUOUS,
            BackupMode::Scheduled | BackupMode::Once => POLL_IDLE,
        }))
    }
}

impl Round<'_> {
    async fn advance(&mut self) -> Result<Progress, Error> {
        let spec = &self.backup.spec;
        let cluster = &spec.cluster;
        let mut workload = Workload::new(self.namespace, self.backup, "backup");
        if self.has_ended() && self.trial.is_none() && spec.trial_restore_schedule.is_none() {
            return self.outcome(&workload, None).await;
        }
        let Some(mut set) = super::members(self.namespace, cluster).await? else {
            self.outcome(&workload, None).await?;
            return Ok(Progress::no_cluster(cluster));
        };
        let Some(binding) = self.namespace.get::<ConfigMap>(&names::binding_map(cluster)).await? else {
            return Ok(Progress::working(
                Reason::WaitsForCluster,
                format!("waits until {cluster} serves"),
            ));
        };
        // The pods take their image and placement from the members' template, so a bad one would stop the backup too.
        let is_untried = has_untried_template(&set);
        if let Some(members) = &mut set.spec {
            match &self.memory.tried_template {
                _ if !is_untried => self.memory.tried_template = Some(members.template.clone()),
                Some(tried) => members.template = tried.clone(),
                // The controller has restarted, so only the workload has that template.
                None => workload.is_frozen = Some(self.status.observed_generation) == self.backup.metadata.generation,
            }
        }
        let pod = backup_pod(self.backup, workload.pod(&set).await?);
        let has_pods = set.spec.as_ref().and_then(|spec| spec.replicas) != Some(0);
        if !has_pods && spec.mode != BackupMode::Once {
            return self.hibernate(&workload, pod).await;
        }
        let progress = match (spec.mode, &spec.schedule) {
            (BackupMode::Continuous, _) => self.continuous(&workload, &set, &binding, pod).await?,
            (BackupMode::Scheduled, Some(schedule)) => self.scheduled(&workload, pod.cron_job(schedule)).await?,
            _ => self.once(&workload, pod.job()).await?,
        };
        self.trial = self.try_restores(&set, &workload).await?;
        Ok(progress)
    }

    fn has_ended(&self) -> bool {
        let has_outcome = self.status.last_restorable_time.is_some() || self.status.last_error.is_some();
        self.backup.spec.mode == BackupMode::Once && has_outcome
    }

    /// Catches each cause that has no check of its own.
    fn unless_overdue(&self, progress: Progress) -> Progress {
        let age = last_time(&self.status).map(secs_since);
        let is_overdue = match (self.backup.spec.mode, &self.backup.spec.schedule) {
            (BackupMode::Continuous, _) => age.is_some_and(|age| age > CONTINUOUS_AGE_MAX_SECS),
            (_, Some(schedule)) => schedule::is_overdue(
                schedule,
                age.unwrap_or_else(|| secs_since(set_at(self.backup, "f:store"))),
            ),
            (_, None) => false,
        };
        if !is_overdue || progress.is_stalled() || self.has_just_hibernated() {
            return progress;
        }
        let last = self.status.last_restorable_time.as_deref().unwrap_or("it was declared");
        let cause = if progress.is_ready() {
            "Kubernetes has started no Job for the schedule"
        } else {
            &progress.message
        };
        Progress::stalled(
            Reason::Overdue,
            format!("the backup has stored nothing since {last}: {cause}"),
        )
    }

    /// Returns the error that the pod reports.
    fn record(&mut self, result: JobResult) -> Option<String> {
        if result.time.is_some() {
            self.status.last_restorable_time = result.time;
            self.status.last_restorable_revision = result.revision;
        }
        result.error
    }

    fn restorable(&self, reason: Reason) -> Progress {
        match &self.status.last_restorable_time {
            Some(time) => Progress::ready(reason, format!("the last restorable moment is {time}")),
            None => Progress::working(Reason::Starting, "the first backup is running"),
        }
    }

    /// `annotation`: the [`LOCATION`] of a pod.
    fn is_own_location(&self, annotation: Option<&str>) -> bool {
        annotation == self.status.location.as_deref()
    }
}

/// Whether a rollout is under way in which no pod with the newest template is known to be ready.
fn has_untried_template(set: &StatefulSet) -> bool {
    set.status.as_ref().is_some_and(|status| {
        let [updated, ready] = [status.updated_replicas, status.ready_replicas].map(Option::unwrap_or_default);
        status.observed_generation < set.metadata.generation
            || status.replicas > 0 && updated + ready <= status.replicas
    })
}

/// Empty after a change of the location.
fn current_status(backup: &QuorateBackup) -> BackupStatus {
    let location = Some(location(&backup.spec));
    let status = backup
        .status
        .clone()
        .filter(|status| status.location.is_none() || status.location == location);
    BackupStatus {
        location,
        ..status.unwrap_or_default()
    }
}

fn location(BackupSpec { store, cluster, .. }: &BackupSpec) -> String {
    match &store.claim {
        Some(claim) => format!("{claim}:/{}", store.path.as_ref().unwrap_or(cluster)),
        None => store
            .url
            .as_deref()
            .unwrap_or_default()
            .trim_end_matches('/')
            .to_owned(),
    }
}

fn backup_pod(backup: &QuorateBackup, mut pod: JobPod) -> JobPod {
    let spec = &backup.spec;
    pod.annotate(LOCATION, &location(spec));
    pod.has_temporary_directory = false;
    pod.connect();
    let location = pod.open_store(&spec.store);
    pod.command = ["backup", "run", "--per-lineage", &location].map(str::to_owned).into();
    pod.command.extend(
        spec.retention
            .iter()
            .map(|retention| format!("--retention={retention}")),
    );
    pod.command
        .extend(spec.replaces.iter().map(|lineage| format!("--replaces={lineage}")));
    pod.command
        .extend(spec.store.recipients.iter().map(|key| format!("--recipient={key}")));
    pod.command.extend(match spec.mode {
        // The pod waits for a cluster that is down, because Kubernetes would delay its restarts by up to five minutes.
        BackupMode::Continuous => [
            format!("--listen-metrics=:{STATUS_PORT}"),
            "--dial-timeout=10m".to_owned(),
        ],
        BackupMode::Scheduled | BackupMode::Once => ["--once", "--dial-timeout=1m"].map(str::to_owned),
    });
    pod
}

fn last_time(status: &BackupStatus) -> Option<Timestamp> {
    status.last_restorable_time.as_ref()?.parse().ok()
}
