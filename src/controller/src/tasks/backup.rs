//! `QuorateBackup`: runs `quoratectl backup run` in a Deployment, a CronJob or a Job, and trial restores in a CronJob.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::jiff::Timestamp;

use super::workload::{Run, Workload};
use super::{Progress, Rounds};
use crate::conditions::ClusterCondition;
use crate::crd::QuorateBackup;
use crate::crd::backup::{BackupMode, BackupStatus};
use crate::kubernetes::{Error, Namespace};
use crate::members::JobResult;
use crate::objects::jobs::{JobPod, STATUS_PORT, WORKLOAD_LABEL};
use crate::objects::names;
use crate::reconcile::Context;

const POLL_BUSY: Duration = Duration::from_secs(2);
const POLL_IDLE: Duration = Duration::from_secs(10);
/// A restart of a member or of the backup's pod interrupts a continuous backup for less than this.
const LAG_MAX_SECS: i64 = 60;
const TRIAL: &str = "TrialRestored";

pub struct Backup {
    context: Arc<Context>,
    namespace: Namespace,
    name: String,
}

impl Rounds for Backup {
    fn new(context: Arc<Context>, namespace: Namespace, name: String) -> Self {
        Self {
            context,
            namespace,
            name,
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
        let mut status = backup.status.clone().unwrap_or_default();
        let progress = Progress::or_refusal(self.advance(&backup, &mut status).await)?;
        let has_trial_failed = progress.more.as_ref().is_some_and(|trial| trial.is_true == Some(false));
        // A single backup that has failed needs no alert for ever, and only a continuous one has to be recent.
        let is_failing = progress.is_stalled() && backup.spec.mode != BackupMode::Once || has_trial_failed;
        let time = (backup.spec.mode == BackupMode::Continuous).then(|| last_time(&status).unwrap_or_default());
        self.context.metrics.set_backup(key, is_failing, time);
        let delay = if progress.is_ready() || progress.is_stalled() {
            POLL_IDLE
        } else {
            POLL_BUSY
        };
        progress.write(&self.namespace, &backup, &status).await?;
        Ok(Some(delay))
    }
}

impl Backup {
    async fn advance(&self, backup: &QuorateBackup, status: &mut BackupStatus) -> Result<Progress, Error> {
        let cluster = &backup.spec.cluster;
        let has_ended = backup.spec.mode == BackupMode::Once && status.last_restorable_time.is_some();
        if has_ended
            && status.conditions.iter().all(|one| one.type_ != TRIAL)
            && backup.spec.trial_restore_schedule.is_none()
        {
            return Ok(restorable("Completed", status));
        }
        let Some(set) = super::members(&self.namespace, cluster).await? else {
            return Ok(Progress::working("NoCluster", super::no_cluster(cluster)));
        };
        if self
            .namespace
            .get::<ConfigMap>(&names::binding_map(cluster))
            .await?
            .is_none()
        {
            return Ok(Progress::working(
                "WaitsForCluster",
                format!("waits until {cluster} serves"),
            ));
        }
        let workload = Workload::new(&self.namespace, backup, "backup");
        let pod = backup_pod(backup, workload.pod(&set));
        let mut progress = match (backup.spec.mode, &backup.spec.schedule) {
            (BackupMode::Continuous, _) => match workload.ensure::<Deployment>(cluster, pod.deployment()).await? {
                Ok(_) => self.continuous(workload.runs().await?.into_iter().next(), status).await,
                Err(taken) => taken,
            },
            (BackupMode::Scheduled, Some(schedule)) => {
                match workload.ensure::<CronJob>(cluster, pod.cron_job(schedule)).await? {
                    Ok(_) => single(last_outcome(workload.runs().await?), status, "Scheduled"),
                    Err(taken) => taken,
                }
            }
            _ if has_ended => restorable("Completed", status),
            _ => match workload.ensure::<Job>(cluster, pod.job()).await? {
                Ok(job) => single(Some(workload.outcome(&job).await?), status, "Completed"),
                Err(taken) => taken,
            },
        };
        progress.more = self.trial(backup, &set, &workload, status).await?;
        Ok(progress)
    }

    async fn continuous(&self, run: Option<Run>, status: &mut BackupStatus) -> Progress {
        let (error, is_running) = match run {
            Some(Run::Running(Some(address), last_error)) => match self.context.network.backup(address).await {
                Ok(result) if result.time.is_some() || result.error.is_some() => (record(result, status), true),
                _ => (last_error, false),
            },
            Some(Run::Failed(error) | Run::Stuck(error)) => (Some(error), false),
            _ => (None, false),
        };
        let lag = last_time(status).map(|time| Timestamp::now().duration_since(time).as_secs());
        let is_recent = lag.is_some_and(|lag| lag <= LAG_MAX_SECS);
        match error {
            Some(error) if is_recent => Progress::working("Retrying", error),
            Some(error) => Progress::stalled("BackupFailed", error),
            None if is_running && is_recent => restorable("Running", status),
            None => Progress::working("Starting", "the backup is starting, catching up or storing a base"),
        }
    }

    async fn trial(
        &self,
        backup: &QuorateBackup,
        set: &StatefulSet,
        writer: &Workload<'_>,
        status: &BackupStatus,
    ) -> Result<Option<ClusterCondition>, Error> {
        let spec = &backup.spec;
        let workload = Workload::new(&self.namespace, backup, "trial");
        let Some(schedule) = &spec.trial_restore_schedule else {
            if status.conditions.iter().any(|condition| condition.type_ == TRIAL) {
                workload.delete::<CronJob>().await?;
            }
            return Ok(None);
        };
        let not_yet = ClusterCondition {
            is_true: None,
            ..ClusterCondition::new(TRIAL, false, "NotYet", "no trial restore has ended yet")
        };
        if status.last_restorable_time.is_none() {
            return Ok(Some(not_yet));
        }
        let mut pod = workload.pod(set);
        pod.restore_from(&spec.store);
        pod.command.push("--data-dir=/tmp/trial".to_owned());
        if spec.store.claim.is_some() && spec.mode == BackupMode::Continuous {
            pod.run_beside(WORKLOAD_LABEL, &writer.name);
        }
        let failed = |text| ClusterCondition::new(TRIAL, false, "TrialFailed", text);
        if workload
            .ensure::<CronJob>(&spec.cluster, pod.cron_job(schedule))
            .await?
            .is_err()
        {
            return Ok(Some(failed(format!(
                "the CronJob {} belongs to something else",
                workload.name
            ))));
        }
        Ok(Some(match last_outcome(workload.runs().await?) {
            Some(Run::Succeeded(result)) => {
                let text = format!(
                    "the last trial has restored the state of {}",
                    result.time.unwrap_or_default()
                );
                ClusterCondition::new(TRIAL, true, "Restored", text)
            }
            Some(Run::Failed(error) | Run::Stuck(error)) => failed(error),
            _ => not_yet,
        }))
    }
}

fn backup_pod(backup: &QuorateBackup, mut pod: JobPod) -> JobPod {
    let spec = &backup.spec;
    pod.connect();
    let location = pod.open_store(&spec.store);
    pod.command = ["backup", "run", "--per-lineage", &location].map(str::to_owned).into();
    pod.command.extend(
        spec.retention
            .iter()
            .map(|retention| format!("--retention={retention}")),
    );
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

/// The newest run that has ended, or that can't start.
fn last_outcome(runs: Vec<Run>) -> Option<Run> {
    runs.into_iter()
        .find(|run| !matches!(run, Run::Running(..) | Run::Starting))
}

fn single(run: Option<Run>, status: &mut BackupStatus, reason: &'static str) -> Progress {
    match run {
        Some(Run::Succeeded(result)) => {
            record(result, status);
            restorable(reason, status)
        }
        Some(Run::Failed(error) | Run::Stuck(error)) => Progress::stalled("BackupFailed", error),
        Some(Run::Running(_, Some(error))) => Progress::working("Retrying", error),
        Some(Run::Running(..) | Run::Starting) => Progress::working("Starting", "the backup is running"),
        None => restorable(reason, status),
    }
}

/// Returns the error that the pod reports.
fn record(result: JobResult, status: &mut BackupStatus) -> Option<String> {
    if result.time.is_some() {
        status.last_restorable_time = result.time;
        status.last_restorable_revision = result.revision;
    }
    result.error
}

fn restorable(reason: &'static str, status: &BackupStatus) -> Progress {
    Progress::ready(
        reason,
        match &status.last_restorable_time {
            Some(time) => format!("the last restorable moment is {time}"),
            None => "waits for the first time of the schedule".to_owned(),
        },
    )
}

fn last_time(status: &BackupStatus) -> Option<Timestamp> {
    status.last_restorable_time.as_ref()?.parse().ok()
}
