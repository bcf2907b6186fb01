//! The restores and recoveries of one cluster, and the objects that they depend on.

use k8s_openapi::api::batch::v1::Job as JobObject;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::{Resource, ResourceExt as _};
use quorate_runtime::tls::files::digest;
use quorate_types::{ClusterId, Lineage};
use serde_json::json;

use super::jobs::{self, ObservedJob, Run};
use super::resources::{self, Resources};
use crate::conditions::STALLED;
use crate::crd::backup::BackupMode;
use crate::crd::recovery::{RecoveryPhase, Survivor};
use crate::crd::restore::RestorePhase;
use crate::crd::{QuorateBackup, QuorateRecovery, QuorateRestore};
use crate::facts::tasks::{
    Backup, CONSENT_MINUTES, Consent, Goal, Job, JobState, Placement, Request, Restore, Task, TaskPhase, TaskStatus,
    Tasks,
};
use crate::facts::{LastEntry, Uid};
use crate::kubernetes::{Error, Namespace, or_default};
use crate::layout::Layout;
use crate::objects::binding::{self, hexadecimal};
use crate::objects::jobs::OWNER_LABEL;
use crate::objects::{names, restore_job};

const CONSENT_LIFETIME: SignedDuration = SignedDuration::from_mins(CONSENT_MINUTES);
/// Pods normally restart within this time, even if their volumes have to be attached again.
const STAGE_TIME_MAX: SignedDuration = SignedDuration::from_mins(2);

#[derive(Clone, Debug, Default)]
pub struct TaskObjects {
    pub restores: Vec<QuorateRestore>,
    pub recoveries: Vec<QuorateRecovery>,
    pub jobs: Vec<ObservedJob>,
    backups: Vec<QuorateBackup>,
    /// See [`Tasks::pods`].
    member_pods: Vec<Pod>,
    /// The running pods that use the source's claim of a restore.
    claim_users: Vec<Pod>,
}

impl TaskObjects {
    pub async fn read(namespace: &Namespace, cluster: &str) -> Result<Self, Error> {
        // `kubectl delete --cascade=foreground` leaves the object until its Job is deleted.
        let (restores, recoveries) = tokio::join!(
            namespace.list("", |task: &QuorateRestore| task.spec.cluster == cluster
                && task.metadata.deletion_timestamp.is_none()),
            namespace.list("", |task: &QuorateRecovery| task.spec.cluster == cluster
                && task.metadata.deletion_timestamp.is_none()),
        );
        Ok(Self {
            restores: or_default(restores)?,
            recoveries: or_default(recoveries)?,
            ..Self::default()
        })
    }

    /// Reads only what the present tasks need.
    pub async fn read_details(&mut self, namespace: &Namespace, resources: &Resources) -> Result<(), Error> {
        let cluster = &**resources.layout.name();
        if !self.restores.is_empty() {
            let is_own = |job: &JobObject| {
                let is_of_restore = job
                    .owner_references()
                    .iter()
                    .any(|owner| owner.kind == QuorateRestore::kind(&()));
                is_of_restore
                    && job
                        .labels()
                        .get(names::INSTANCE_LABEL)
                        .is_some_and(|name| name == cluster)
            };
            self.jobs = jobs::read(namespace, is_own).await?;
        }
        if resources.is_switching() {
            self.member_pods = namespace.list(&resources::selector(&resources.set), |_| true).await?;
        }
        let is_own = |backup: &QuorateBackup| backup.spec.cluster == cluster;
        self.backups = or_default(namespace.list("", is_own).await)?;
        let early = self
            .restores
            .iter()
            .filter(|task| restore_phase(task) <= TaskPhase::Staging);
        let claims: Vec<_> = early.filter_map(source_claim).collect();
        if !claims.is_empty() {
            self.claim_users = namespace
                .list("", |pod: &Pod| claims.iter().any(|claim| uses(pod, claim)))
                .await?;
        }
        Ok(())
    }

    /// Names a continuous or scheduled backup that has stalled.
    pub fn failing_backup(&self) -> Option<String> {
        let is_stalled = |backup: &&QuorateBackup| {
            let mut conditions = backup.status.iter().flat_map(|status| &status.conditions);
            backup.spec.mode != BackupMode::Once && conditions.any(|one| one.type_ == STALLED && one.status == "True")
        };
        let name = self.backups.iter().find(is_stalled)?.name_any();
        Some(format!(
            "the QuorateBackup {name} fails or is overdue. Its conditions say why"
        ))
    }

    pub fn facts(&self, resources: &Resources, now: Timestamp) -> Tasks {
        let Resources {
            layout,
            binding: map,
            set,
            ..
        } = resources;
        let restores = self
            .restores
            .iter()
            .map(|task| (task.creation_timestamp(), self.restore(task, resources, now)));
        let recoveries = self
            .recoveries
            .iter()
            .map(|task| (task.creation_timestamp(), recovery(task, layout, now)));
        let mut all: Vec<_> = restores.chain(recoveries).collect();
        all.sort_by_key(|(created, _)| created.clone());
        let pods = self.member_pods.iter();
        // An older backup may be of an earlier cluster with the same name.
        let bound_at = map.as_ref().and_then(|map| map.creation_timestamp()).map(|time| time.0);
        let switch_time = map.as_ref().and_then(binding::switch_time);
        Tasks {
            all: all.into_iter().map(|(_, task)| task).collect(),
            jobs: self.jobs.iter().map(|observed| job(observed, layout)).collect(),
            binding: map.as_ref().map(|map| binding::read(map, layout)).unwrap_or_default(),
            binding_uid: map.as_ref().map(uid),
            is_switch_overdue: switch_time.is_some_and(|time| now.duration_since(time) > STAGE_TIME_MAX),
            is_switch_expired: switch_time.is_some_and(|time| now.duration_since(time) > CONSENT_LIFETIME),
            pods: pods
                .filter_map(|pod| Some((layout.ordinal("", &pod.name_any())?, uid(pod))))
                .collect(),
            awaits_restore: set.annotations().contains_key(names::BOOTSTRAP),
            has_separate_log: layout.has_wal_dir,
            backup: self
                .backups
                .iter()
                .filter_map(backup)
                .filter(|backup| backup.time.parse().ok() >= bound_at)
                .max_by_key(|backup| backup.time.parse::<Timestamp>().ok()),
        }
    }

    fn restore(&self, object: &QuorateRestore, resources: &Resources, now: Timestamp) -> Task {
        let uid = uid(object);
        let from = &object.spec.from;
        let given_at = set_at(object, "f:replaceData");
        let consent = match object.annotations().get(names::CONSENT) {
            _ if !object.spec.replace_data => Consent::None,
            Some(annotation) => binding::read_consent(&uid, annotation),
            None => Consent::New {
                predates_cluster: resources
                    .set
                    .creation_timestamp()
                    .is_some_and(|created| given_at < created.0),
            },
        };
        let placement = match (&from.previous, source_claim(object)) {
            (Some(previous), _) => Placement::Pod(previous.pod.as_str().into()),
            (None, Some(claim)) => {
                let user = self.claim_users.iter().find(|pod| uses(pod, claim));
                Placement::NearClaim(user.and_then(resources::node_of).map(Into::into))
            }
            (None, None) => Placement::Any,
        };
        let own_jobs = self
            .jobs
            .iter()
            .filter(|observed| *jobs::pod_label(&observed.job, OWNER_LABEL) == *uid.0);
        let status = object.status.clone().unwrap_or_default();
        Task {
            is_expired: is_expired(given_at, own_jobs.flat_map(|job| job.attempts(now)), now),
            title: format!("quoraterestore/{}", object.name_any()).into(),
            uid,
            request: Request::Restore(Restore {
                consent,
                fingerprint: digest(json!([object.name_any(), from]).to_string().as_bytes())[..12].into(),
                placement,
                fences_source: from.etcd.as_ref().is_some_and(|etcd| etcd.stop_writes),
            }),
            status: TaskStatus {
                phase: restore_phase(object),
                pod: status.pod.and_then(|pod| resources.layout.ordinal("", &pod)),
                goal: status
                    .cluster_id
                    .as_deref()
                    .and_then(hexadecimal)
                    .map(ClusterId)
                    .map(Goal::Restore),
                time: status.time.map(Into::into),
                ..TaskStatus::default()
            },
        }
    }
}

fn recovery(object: &QuorateRecovery, layout: &Layout, now: Timestamp) -> Task {
    let status = object.status.clone().unwrap_or_default();
    let survivor = |Survivor { pod, term, index }: &Survivor| {
        let end = LastEntry {
            term: term.unsigned_abs(),
            index: index.unsigned_abs(),
        };
        Some((layout.ordinal("", pod)?, end))
    };
    Task {
        uid: uid(object),
        title: format!("quoraterecovery/{}", object.name_any()).into(),
        request: Request::Recovery {
            survivor: object.spec.survivor.as_deref().map(Into::into),
            confirm: object.spec.confirm.as_deref().map(Into::into),
        },
        is_expired: is_expired(set_at(object, "f:confirm"), [], now),
        status: TaskStatus {
            phase: recovery_phase(object),
            pod: status.pod.and_then(|pod| layout.ordinal("", &pod)),
            goal: status
                .lineage
                .as_deref()
                .and_then(hexadecimal)
                .map(Lineage)
                .map(Goal::Recovery),
            time: None,
            survivors: status.survivors.iter().filter_map(survivor).collect(),
            confirm_with: status.confirm_with.map(Into::into),
        },
    }
}

pub fn restore_phase(task: &QuorateRestore) -> TaskPhase {
    match task.status.as_ref().map(|status| status.phase).unwrap_or_default() {
        RestorePhase::Pending => TaskPhase::Pending,
        RestorePhase::Staging => TaskPhase::Staging,
        RestorePhase::Switching => TaskPhase::Switching,
        RestorePhase::Joining => TaskPhase::Joining,
        RestorePhase::Completed => TaskPhase::Completed,
        RestorePhase::Failed => TaskPhase::Failed,
    }
}

pub fn recovery_phase(task: &QuorateRecovery) -> TaskPhase {
    match task.status.as_ref().map(|status| status.phase).unwrap_or_default() {
        RecoveryPhase::Pending => TaskPhase::Pending,
        RecoveryPhase::Forcing => TaskPhase::Forcing,
        RecoveryPhase::Switching => TaskPhase::Switching,
        RecoveryPhase::Joining => TaskPhase::Joining,
        RecoveryPhase::Completed => TaskPhase::Completed,
        RecoveryPhase::Failed => TaskPhase::Failed,
    }
}

/// When a client has last written this field of the specification, by the clock of the API server.
pub fn set_at(object: &impl Resource, field: &str) -> Timestamp {
    // A client has one time for all its fields, so a new label would count too.
    let is_edited = object.meta().generation > Some(1);
    let times = object
        .managed_fields()
        .iter()
        .filter(|_| is_edited)
        .filter_map(|entry| {
            entry.fields_v1.as_ref()?.0["f:spec"].get(field)?;
            entry.time.clone()
        });
    times
        .chain(object.creation_timestamp())
        .max()
        .map(|time| time.0)
        .unwrap_or_default()
}

/// Whether the consent has been idle for too long: before, between or after the attempts of its Job.
fn is_expired(given_at: Timestamp, attempts: impl IntoIterator<Item = (Timestamp, Timestamp)>, now: Timestamp) -> bool {
    let mut idle_since = given_at;
    for (start, end) in attempts.into_iter().chain([(now, now)]) {
        if start.duration_since(idle_since) > CONSENT_LIFETIME {
            return true;
        }
        idle_since = idle_since.max(end);
    }
    false
}

fn job(observed: &ObservedJob, layout: &Layout) -> Job {
    let spec = observed.job.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
    let data = claims(spec).find(|(volume, _)| *volume == restore_job::DATA_VOLUME);
    Job {
        uid: uid(&observed.job),
        task: Uid(jobs::pod_label(&observed.job, OWNER_LABEL).into()),
        pod: data.and_then(|(_, claim)| layout.ordinal("data-", claim)),
        claim: observed
            .pod_annotation(names::STAGED_CLAIM)
            .map(|claim| Uid(claim.into())),
        is_unschedulable: observed.is_unschedulable(),
        state: match observed.run.clone() {
            Run::Starting => JobState::Working(None),
            Run::Running(error) => JobState::Working(error.map(Into::into)),
            Run::Stuck(cause) => JobState::Stuck(cause.into()),
            Run::Failed(error) => JobState::Failed(error.into()),
            Run::Succeeded(result) => match result.cluster_id.as_deref().and_then(hexadecimal) {
                Some(id) => JobState::Staged {
                    cluster: ClusterId(id),
                    time: result.time.map(Into::into),
                    replaces_data: result.replaces_data,
                },
                None => JobState::Failed("the Job has reported no cluster id".into()),
            },
        },
    }
}

fn backup(object: &QuorateBackup) -> Option<Backup> {
    let status = object.status.as_ref()?;
    Some(Backup {
        name: object.name_any().into(),
        time: status.last_restorable_time.as_deref()?.into(),
        revision: status.last_restorable_revision?,
    })
}

fn source_claim(task: &QuorateRestore) -> Option<&str> {
    let from = &task.spec.from;
    let of_backup = from.backup.as_ref().and_then(|backup| backup.store.claim.as_deref());
    of_backup.or(from.snapshot.as_ref().map(|snapshot| snapshot.claim.as_str()))
}

/// The names of a pod's volumes with those of their claims.
fn claims(pod: Option<&PodSpec>) -> impl Iterator<Item = (&str, &str)> {
    let volumes = pod.into_iter().flat_map(|pod| pod.volumes.iter().flatten());
    volumes.filter_map(|volume| {
        Some((
            volume.name.as_str(),
            volume.persistent_volume_claim.as_ref()?.claim_name.as_str(),
        ))
    })
}

fn uses(pod: &Pod, claim: &str) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    phase == Some("Running") && claims(pod.spec.as_ref()).any(|(_, name)| name == claim)
}

pub fn uid(object: &impl Resource) -> Uid {
    Uid(object.uid().unwrap_or_default().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consent_expires_only_while_no_job_runs() {
        let at = |minute: i64| Timestamp::from_second(minute * 60).unwrap();
        for (attempt, now, expected) in [
            (None, 10, false),
            (None, 11, true),
            (Some((1, 300)), 305, false),
            (Some((1, 300)), 311, true),
            (Some((11, 12)), 12, true),
        ] {
            let attempts = attempt.map(|(start, end)| (at(start), at(end)));
            assert_eq!(is_expired(at(0), attempts, at(now)), expected, "{attempt:?} at {now}");
        }
    }
}
