//! Scheduled and single backups, and trial restores. The status keeps the outcome of each Job, which is then deleted.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use serde_json::Value;

use super::{LOCATION, Round, location, schedule};
use crate::conditions::ClusterCondition;
use crate::crd::backup::{BackupMode, BackupStatus};
use crate::execute::workload::{Workload, is_current};
use crate::kubernetes::Error;
use crate::objects::jobs::{OWNER_LABEL, WORKLOAD_LABEL};
use crate::observe::jobs::{self, Run, age_secs, pod_label, secs_since};
use crate::progress::Progress;
use crate::reason::Reason;

pub(super) const TRIAL: &str = "TrialRestored";
pub(super) const JOBS_END: &str = "JobsEnd";

/// The condition that the last Job has left.
pub(super) fn recorded(status: &BackupStatus, kind: &'static str) -> Option<ClusterCondition> {
    let found = status.conditions.iter().find(|condition| condition.type_ == kind)?;
    let known = [
        (Reason::NotYet, None),
        (Reason::Restored, Some(true)),
        (Reason::TrialFailed, Some(false)),
        (Reason::SidecarKeepsRunning, Some(false)),
    ];
    let (reason, is_true) = known.into_iter().find(|(reason, _)| reason.name() == found.reason)?;
    Some(ClusterCondition {
        kind,
        is_true,
        reason,
        message: found.message.clone(),
    })
}

impl Round<'_> {
    pub(super) async fn scheduled(&mut self, workload: &Workload<'_>, spec: Value) -> Result<Progress, Error> {
        let cron_job = match workload
            .ensure::<CronJob>(&self.backup.spec.cluster, spec.clone())
            .await?
        {
            Ok(cron_job) => cron_job,
            Err(taken) => return Ok(taken),
        };
        let is_edited = Some(self.status.observed_generation) != self.backup.metadata.generation;
        // The first run does not wait for the schedule, because only a run shows whether the settings work.
        if self.status.last_restorable_time.is_none() && (self.status.last_error.is_none() || is_edited) {
            self.status.last_error = None;
            if let Err(taken) = workload
                .ensure::<Job>(&self.backup.spec.cluster, spec["jobTemplate"]["spec"].clone())
                .await?
            {
                return Ok(taken);
            }
        }
        let progress = self.outcome(workload, Some(&spec)).await?;
        if serde_json::json!(cron_job.spec)["suspend"] == true {
            return Ok(Progress::stalled(
                Reason::BackupFailed,
                format!("the CronJob {} is suspended", workload.name),
            ));
        }
        // A run that is in time leaves the backup ready.
        let progress = self.unless_overdue(progress);
        Ok(if progress.reason == Reason::Starting {
            self.restorable(Reason::Scheduled)
        } else {
            progress
        })
    }

    pub(super) async fn once(&mut self, workload: &Workload<'_>, spec: Value) -> Result<Progress, Error> {
        if !self.has_ended() {
            if let Some(progress) = self.follow_continuous().await? {
                return Ok(progress);
            }
            if let Err(taken) = workload.ensure::<Job>(&self.backup.spec.cluster, spec.clone()).await? {
                return Ok(taken);
            }
        }
        self.outcome(workload, Some(&spec)).await
    }

    /// Records what the backup's Jobs have done.
    pub(super) async fn outcome(&mut self, workload: &Workload<'_>, spec: Option<&Value>) -> Result<Progress, Error> {
        let running = || Progress::working(Reason::Starting, "the backup is running");
        let mut active = None;
        for run in self.collect_runs(workload, spec).await? {
            match run {
                Run::Succeeded(result) => self.status.last_error = self.record(result),
                // Its result was recorded before its pod was deleted.
                Run::Failed(_) if self.has_ended() => {}
                Run::Failed(error) => self.status.last_error = Some(error),
                Run::Stuck(cause) => active = Some(Progress::stalled(Reason::BackupFailed, cause)),
                Run::Running(Some(error)) => active = Some(Progress::working(Reason::Retrying, error)),
                Run::Running(None) | Run::Starting => active = Some(running()),
            }
        }
        Ok(match (active, &self.status.last_error) {
            (Some(stuck), _) if stuck.is_stalled() => stuck,
            (_, Some(error)) => Progress::stalled(Reason::BackupFailed, error),
            _ if self.has_ended() => self.restorable(Reason::Completed),
            (Some(progress), None) => progress,
            (None, None) if self.backup.spec.mode == BackupMode::Once => running(),
            (None, None) => self.restorable(Reason::Scheduled),
        })
    }

    /// The oldest first. `spec`: the workload's present specification, if it is known.
    async fn collect_runs(&mut self, workload: &Workload<'_>, spec: Option<&Value>) -> Result<Vec<Run>, Error> {
        let is_own = |job: &Job| {
            pod_label(job, OWNER_LABEL) == workload.owner_uid && pod_label(job, WORKLOAD_LABEL) == workload.name
        };
        let mut runs = Vec::new();
        for observed in jobs::read(self.namespace, is_own).await? {
            let sidecar = observed.lingering_sidecar();
            let is_over = observed.has_ended() || sidecar.is_some();
            if is_over {
                self.sidecar = sidecar.map(|name| {
                    let text = format!(
                        "the sidecar {name} keeps the Jobs from ending, so they run only while the controller deletes \
                         them: make it a native sidecar, or exclude these pods from its injection"
                    );
                    ClusterCondition::new(JOBS_END, false, Reason::SidecarKeepsRunning, text)
                });
            }
            // A Job keeps its template, so it would block the corrected one for ever.
            let is_corrected =
                matches!(observed.run, Run::Stuck(_)) && spec.is_some_and(|spec| !is_current(&observed.job, spec));
            let is_own_location = self.is_own_location(observed.pod_annotation(LOCATION));
            if is_over || is_corrected || !is_own_location {
                self.spent_jobs.push(observed.job);
            }
            runs.extend(is_own_location.then_some(observed.run));
        }
        Ok(runs)
    }

    pub(super) async fn try_restores(
        &mut self,
        set: &StatefulSet,
        writer: &Workload<'_>,
    ) -> Result<Option<ClusterCondition>, Error> {
        let backup = &self.backup.spec;
        let workload = Workload::new(self.namespace, self.backup, "trial");
        let Some(schedule) = &backup.trial_restore_schedule else {
            if self
                .backup
                .status
                .as_ref()
                .and_then(|status| recorded(status, TRIAL))
                .is_some()
            {
                workload.delete::<CronJob>().await?;
            }
            return Ok(None);
        };
        let mut trial = self.trial.clone().unwrap_or_else(|| ClusterCondition {
            is_true: None,
            ..ClusterCondition::new(TRIAL, false, Reason::NotYet, "no trial restore has ended yet")
        });
        if self.status.last_restorable_time.is_none() {
            return Ok(Some(trial));
        }
        let mut pod = workload.pod(set).await?;
        pod.annotate(LOCATION, &location(backup));
        pod.restore_from(&backup.store);
        pod.command.push("--data-dir=/tmp/trial".to_owned());
        if backup.store.claim.is_some() && backup.mode == BackupMode::Continuous {
            pod.run_beside(WORKLOAD_LABEL, &writer.name);
        }
        let failed = |text| ClusterCondition::new(TRIAL, false, Reason::TrialFailed, text);
        let spec = pod.cron_job(schedule);
        let cron_job = match workload.ensure::<CronJob>(&backup.cluster, spec.clone()).await? {
            Ok(cron_job) => cron_job,
            Err(taken) => return Ok(Some(failed(taken.message))),
        };
        let last_start = cron_job
            .status
            .as_ref()
            .and_then(|status| status.last_schedule_time.as_ref());
        if schedule::is_overdue(
            schedule,
            last_start.map_or_else(|| age_secs(&cron_job), |time| secs_since(time.0)),
        ) {
            trial = failed(format!(
                "a trial is overdue: see `kubectl describe cronjob {}`",
                workload.name
            ));
        }
        for run in self.collect_runs(&workload, Some(&spec)).await? {
            match run {
                Run::Succeeded(result) => {
                    let text = format!(
                        "the last trial has restored the state of {}",
                        result.time.unwrap_or_default()
                    );
                    trial = ClusterCondition::new(TRIAL, true, Reason::Restored, text);
                }
                Run::Failed(error) | Run::Stuck(error) => trial = failed(error),
                Run::Running(_) | Run::Starting => {}
            }
        }
        Ok(Some(trial))
    }
}
