//! A cluster that is scaled to zero has no writes, so its backup rests, and is not overdue.

use std::time::Duration;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::CronJob;
use tokio::time::Instant;

use super::Round;
use crate::conditions::STALLED;
use crate::crd::backup::BackupMode;
use crate::execute::workload::Workload;
use crate::kubernetes::Error;
use crate::objects::jobs::JobPod;
use crate::progress::Progress;
use crate::reason::Reason;

/// How long the members and then the backup may take to start again.
const WAKE_TIME: Duration = Duration::from_secs(300);

impl Round<'_> {
    pub(super) async fn hibernate(&mut self, workload: &Workload<'_>, pod: JobPod) -> Result<Progress, Error> {
        let spec = &self.backup.spec;
        let cluster = &spec.cluster;
        let conflict = match (spec.mode, &spec.schedule) {
            (BackupMode::Scheduled, Some(schedule)) => {
                let mut cron_job = pod.cron_job(schedule);
                cron_job["suspend"] = true.into();
                workload.ensure::<CronJob>(cluster, cron_job).await?.err()
            }
            _ => {
                let mut deployment = pod.deployment();
                deployment["replicas"] = 0.into();
                workload.ensure::<Deployment>(cluster, deployment).await?.err()
            }
        };
        self.memory.hibernated_at = Some(Instant::now());
        Ok(conflict.unwrap_or_else(|| self.resting()))
    }

    /// Rest does not mend a backup, so it is ready only if it has worked before.
    fn resting(&self) -> Progress {
        let cluster = &self.backup.spec.cluster;
        let mut conditions = self.status.conditions.iter();
        let has_failed = conditions.any(|condition| {
            let is_stalled = condition.type_ == STALLED && condition.status == "True";
            is_stalled || condition.reason == Reason::Retrying.name()
        });
        if has_failed {
            let text = format!("the backup had failed when {cluster} was scaled to zero: scale it up to try again");
            Progress::stalled(Reason::BackupFailed, text)
        } else if let Some(time) = &self.status.last_restorable_time {
            let text = format!("{cluster} has no members; the last moment that is known to be restorable is {time}");
            Progress::ready(Reason::Hibernates, text)
        } else {
            let text = format!("{cluster} has no members, so the first backup has to wait");
            Progress::working(Reason::WaitsForCluster, text)
        }
    }

    pub(super) fn has_just_hibernated(&self) -> bool {
        self.memory.hibernated_at.is_some_and(|at| at.elapsed() < WAKE_TIME)
    }
}
