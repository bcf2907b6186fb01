//! What users, GitOps tools and failures do at any step.

use std::collections::BTreeSet;

use quorate_planner::facts::Uid;
use quorate_planner::facts::tasks::{
    Binding, Consent, JobState, Placement, Request, Restore as RestoreRequest, Task, TaskPhase,
};

use super::model::{FOUNDED, Model, ModelTask, Process, SLOTS, Slot, number};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disturbance {
    /// With `replaceData`, in the volume of this pod.
    Restore(usize),
    /// Without `replaceData`.
    Seed,
    /// Creates a recovery, and confirms this survivor.
    Recover(usize),
    DeleteTask,
    /// Exports a task that has ended, and applies it without its status.
    ApplyExport,
    /// Applies the manifest of a completed task again.
    ApplyManifest,
    ConsentExpires,
    DeleteJob,
    JobIsStuck,
    JobFails,
    DeleteBinding,
    /// Deletes the namespace, and applies the cluster and a restore to the retained volumes.
    Reinstall {
        replaces_data: bool,
    },
    Scale(usize),
    MemberCrashes(usize),
    DeletePod(usize),
    LoseVolume(usize),
    /// Binds a copy of the volume from before all tasks.
    RebindOldVolume(usize),
    CutOff(usize),
    /// The controller crashes, and its last request arrives at any later time.
    LateRequest,
}

use Disturbance::*;

pub fn all() -> Vec<Disturbance> {
    let of_pods = [Recover, MemberCrashes, DeletePod, LoseVolume, RebindOldVolume, CutOff];
    let mut all = vec![
        Restore(0),
        Seed,
        DeleteTask,
        ApplyExport,
        ApplyManifest,
        ConsentExpires,
        DeleteJob,
        JobIsStuck,
        JobFails,
        DeleteBinding,
        LateRequest,
    ];
    all.extend([false, true].map(|replaces_data| Reinstall { replaces_data }));
    all.extend([0, 1, SLOTS].map(Scale));
    all.extend(of_pods.into_iter().flat_map(|kind| (0..SLOTS).map(kind)));
    all
}

impl Model {
    /// `None` if it can't happen in this state.
    pub fn disturbed(&self, disturbance: Disturbance) -> Option<Self> {
        let mut next = self.clone();
        match disturbance {
            Restore(pod) => {
                let switching = self.binding.switch.iter().map(|switch| number(&switch.task));
                let seen = self
                    .slots
                    .iter()
                    .filter_map(|slot| Some(slot.data?.lineage))
                    .chain(switching);
                let placement = Placement::Pod(format!("kv-{pod}").into());
                next.create_restore(
                    Consent::New {
                        predates_cluster: false,
                    },
                    placement,
                    seen.chain([FOUNDED.lineage]).collect(),
                );
            }
            Seed => next.create_restore(Consent::None, Placement::Any, BTreeSet::new()),
            Recover(pod) => {
                let lineage = self.slots[pod].data?.lineage;
                let request = Request::Recovery {
                    survivor: Some(format!("kv-{pod}").into()),
                    confirm: Some(format!("kv-{pod}:1:1:{lineage}").into()),
                };
                next.create(request, [lineage].into());
            }
            DeleteTask => drop(next.delete_task()?),
            ApplyExport | ApplyManifest => next.apply_again(disturbance)?,
            ConsentExpires if self.binding.is_suspended => next.is_switch_expired = true,
            ConsentExpires => {
                let task = next
                    .tasks
                    .first_mut()
                    .filter(|task| task.object.status.phase <= TaskPhase::Staging)?;
                task.object.is_expired = true;
                task.meant.clear();
            }
            DeleteJob => drop(next.jobs.pop()?),
            JobIsStuck | JobFails => {
                let job = next
                    .jobs
                    .last_mut()
                    .filter(|job| job.state == JobState::Working(None))?;
                let state = if disturbance == JobFails {
                    JobState::Failed
                } else {
                    JobState::Stuck
                };
                job.state = state("no such Secret".into());
            }
            DeleteBinding => next.delete_binding(),
            Reinstall { replaces_data } => next.reinstall(replaces_data),
            Scale(desired) => {
                next.desired = desired;
                next.scale(if self.is_release { desired } else { self.replicas });
            }
            MemberCrashes(at) => next.slots[at].pod.as_mut()?.process = Process::Exited,
            DeletePod(at) => next.slots[at].pod.as_mut()?.is_deleted = true,
            LoseVolume(at) | RebindOldVolume(at) => {
                let has_old_copy = !self.awaits_restore && self.voters.contains(&(FOUNDED.lineage, at));
                let data = (disturbance == RebindOldVolume(at) && has_old_copy).then_some(FOUNDED);
                next.slots[at] = Slot {
                    claim: self.slots[at].claim + 1,
                    data,
                    ..Slot::default()
                };
            }
            CutOff(at) => next.slots[at].is_cut_off = true,
            LateRequest => return None,
        }
        (next != *self).then_some(next)
    }

    fn create(&mut self, request: Request, meant: BTreeSet<u64>) {
        self.last_task += 1;
        let object = Task {
            uid: Uid(self.last_task.to_string().into()),
            title: "task".into(),
            request,
            is_expired: false,
            status: Default::default(),
        };
        self.tasks.push(ModelTask { object, meant });
    }

    fn create_restore(&mut self, consent: Consent, placement: Placement, meant: BTreeSet<u64>) {
        let fingerprint = self.last_task.to_string().into();
        self.create(
            Request::Restore(RestoreRequest {
                consent,
                fingerprint,
                placement,
                fences_source: false,
            }),
            meant,
        );
    }

    fn delete_task(&mut self) -> Option<Task> {
        let task = self.tasks.first()?.object.clone();
        self.tasks.remove(0);
        self.jobs.retain(|job| job.task != task.uid);
        Some(task)
    }

    fn apply_again(&mut self, how: Disturbance) -> Option<()> {
        let mut task = self
            .delete_task()
            .filter(|task| task.status.phase >= TaskPhase::Completed)?;
        let has_switched = task.status.phase == TaskPhase::Completed && self.binding_uid == 0;
        match &mut task.request {
            Request::Restore(restore) if restore.consent == Consent::None => {}
            Request::Restore(restore) if how == ApplyExport => restore.consent = Consent::Copied,
            Request::Restore(restore) if has_switched => {
                restore.consent = Consent::New {
                    predates_cluster: false,
                }
            }
            Request::Recovery { .. } if !self.binding.superseded.is_empty() => {}
            // Nothing distinguishes this from a user who tries again.
            _ => return None,
        }
        self.create(task.request, BTreeSet::new());
        Some(())
    }

    fn delete_binding(&mut self) {
        self.has_lost_record |= self.binding != Binding::default();
        self.bound = None;
        self.binding = Binding::default();
        self.binding_uid += 1;
        self.outdate_late_rebind();
    }

    fn reinstall(&mut self, replaces_data: bool) {
        self.delete_binding();
        self.tasks.clear();
        self.jobs.clear();
        self.late = None;
        self.given_up.clear();
        self.awaits_restore = true;
        for slot in &mut self.slots {
            slot.pod = None;
            slot.claim += 1;
        }
        let consent = if replaces_data {
            Consent::New { predates_cluster: true }
        } else {
            Consent::None
        };
        self.create_restore(consent, Placement::Any, BTreeSet::new());
    }
}
