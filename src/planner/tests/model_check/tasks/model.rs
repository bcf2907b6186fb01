//! Three volumes with their pods, and what Kubernetes and the members do by themselves. Changes of membership take one
//! step here, because the other model covers them.

use std::collections::BTreeSet;

use quorate_planner::facts::Uid;
use quorate_planner::facts::tasks::{Binding, DataId, Job, JobState, NO_CLUSTER, Task};
use quorate_planner::plan::TaskAction;
use quorate_types::{ClusterId, Lineage};

pub const SLOTS: usize = 3;
/// The first data have this cluster id and lineage. Those of a task have its uid.
pub const FOUNDED: Data = Data { cluster: 1, lineage: 1 };

/// The invariant that a step has broken.
pub type Checked = Result<(), String>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Model {
    pub slots: [Slot; SLOTS],
    /// Lineages with their ordinals.
    pub voters: BTreeSet<(u64, usize)>,
    pub desired: usize,
    pub replicas: usize,
    /// The user scales the StatefulSet itself.
    pub is_release: bool,
    pub awaits_restore: bool,
    pub bound: Option<ClusterId>,
    pub binding: Binding,
    /// Counts the deletions of the binding.
    pub binding_uid: u8,
    pub is_switch_expired: bool,
    pub tasks: Vec<ModelTask>,
    pub jobs: Vec<Job>,
    pub last_task: u64,
    /// A request of the controller that Kubernetes has yet to carry out.
    pub late: Option<TaskAction>,
    /// The lineages that a user has given up, by a consent that was valid when the controller used it.
    pub given_up: BTreeSet<u64>,
    /// A user has deleted the only record of which data are superseded.
    pub has_lost_record: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ModelTask {
    pub object: Task,
    /// The lineages that the user means to give up. The controller does not see this.
    pub meant: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Slot {
    /// Counts the deletions of the claim.
    pub claim: u8,
    pub data: Option<Data>,
    pub staged: Option<u64>,
    pub pod: Option<Pod>,
    /// Its Node reaches only others that are cut off, and Kubernetes has not noticed.
    pub is_cut_off: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Data {
    pub cluster: u64,
    pub lineage: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Pod {
    pub generation: u8,
    pub is_deleted: bool,
    pub process: Process,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Process {
    Exited,
    /// `forces`: the lineage that it begins unless a quorum responds.
    Runs {
        expects: Option<ClusterId>,
        forces: Option<u64>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    PodStarts(usize),
    PodEnds(usize),
    Forces(usize),
    NodeReturns(usize),
    JobSucceeds,
}

impl Data {
    pub fn id(self) -> DataId {
        DataId {
            cluster: ClusterId(self.cluster),
            lineage: Some(Lineage(self.lineage)),
        }
    }
}

impl Slot {
    pub fn runs(&self) -> bool {
        self.pod.is_some_and(|pod| pod.process != Process::Exited)
    }
}

pub fn pod_uid(ordinal: usize, generation: u8) -> Uid {
    Uid(format!("{ordinal}.{generation}").into())
}

pub fn number(uid: &Uid) -> u64 {
    uid.0.parse().unwrap()
}

impl Model {
    /// No pod runs yet.
    pub fn new(volumes: [Option<Data>; SLOTS]) -> Self {
        let is_founded = volumes.iter().any(Option::is_some);
        Self {
            slots: volumes.map(|data| Slot {
                data,
                ..Slot::default()
            }),
            voters: (0..SLOTS).map(|ordinal| (FOUNDED.lineage, ordinal)).collect(),
            desired: SLOTS,
            replicas: SLOTS,
            awaits_restore: !is_founded,
            bound: is_founded.then_some(ClusterId(FOUNDED.cluster)),
            last_task: FOUNDED.lineage,
            ..Self::default()
        }
    }

    pub fn voters_of(&self, lineage: u64) -> impl Iterator<Item = usize> {
        self.voters
            .range((lineage, 0)..(lineage, SLOTS))
            .map(|(_, ordinal)| *ordinal)
    }

    pub fn running_voters(&self, data: Data, is_cut_off: bool) -> impl Iterator<Item = usize> {
        self.voters_of(data.lineage).filter(move |ordinal| {
            let slot = &self.slots[*ordinal];
            slot.runs() && slot.data == Some(data) && slot.is_cut_off == is_cut_off
        })
    }

    /// The data that accept writes on one side of the network.
    pub fn quorums(&self, is_cut_off: bool) -> Vec<Data> {
        let mut all: Vec<_> = self.slots.iter().filter_map(|slot| slot.data).collect();
        all.sort_by_key(|data| data.lineage);
        all.dedup();
        all.retain(|data| 2 * self.running_voters(*data, is_cut_off).count() > self.voters_of(data.lineage).count());
        all
    }

    pub fn check(&self) -> Checked {
        if self.quorums(false).len() + self.quorums(true).len() > 1 && !self.has_lost_record {
            return Err("two lineages accept writes".to_owned());
        }
        Ok(())
    }

    pub fn events() -> impl Iterator<Item = Event> {
        let kinds = [Event::PodEnds, Event::PodStarts, Event::Forces, Event::NodeReturns];
        kinds
            .into_iter()
            .flat_map(|kind| (0..SLOTS).map(kind))
            .chain([Event::JobSucceeds])
    }

    pub fn is_possible(&self, event: Event) -> bool {
        let pod = |ordinal: usize| self.slots[ordinal].pod;
        match event {
            Event::PodStarts(ordinal) | Event::PodEnds(ordinal) if self.slots[ordinal].is_cut_off => false,
            Event::PodStarts(ordinal) => {
                ordinal < self.replicas
                    && pod(ordinal).is_none_or(|pod| !pod.is_deleted && pod.process == Process::Exited)
            }
            Event::PodEnds(ordinal) => pod(ordinal).is_some_and(|pod| pod.is_deleted),
            Event::Forces(ordinal) => {
                pod(ordinal).is_some_and(|pod| matches!(pod.process, Process::Runs { forces: Some(_), .. }))
            }
            Event::NodeReturns(ordinal) => self.slots[ordinal].is_cut_off,
            Event::JobSucceeds => self
                .jobs
                .iter()
                .any(|job| matches!(job.state, JobState::Working(_) | JobState::Stuck(_))),
        }
    }

    pub fn apply(&mut self, event: Event) -> Checked {
        match event {
            Event::PodStarts(ordinal) => {
                let process = self.start_member(ordinal)?;
                let generation = self.slots[ordinal]
                    .pod
                    .map_or_else(|| self.free_generation(ordinal), |pod| pod.generation);
                self.slots[ordinal].pod = Some(Pod {
                    generation,
                    is_deleted: false,
                    process,
                });
            }
            Event::PodEnds(ordinal) => self.slots[ordinal].pod = None,
            Event::Forces(ordinal) => self.force(ordinal)?,
            Event::NodeReturns(ordinal) => self.slots[ordinal].is_cut_off = false,
            Event::JobSucceeds => {
                let job = self.jobs.last_mut().unwrap();
                let slot = &mut self.slots[job.pod.unwrap().0 as usize];
                slot.staged = Some(number(&job.task));
                job.state = JobState::Staged {
                    cluster: ClusterId(number(&job.task)),
                    time: None,
                    replaces_data: slot.data.is_some(),
                };
            }
        }
        Ok(())
    }

    /// What a member does with the binding at its start.
    fn start_member(&mut self, ordinal: usize) -> Result<Process, String> {
        let binding = &self.binding;
        let is_forced = binding.forced.is_some_and(|forced| forced.0 as usize == ordinal);
        if binding.is_suspended && !is_forced {
            return Ok(Process::Exited);
        }
        let slot = &mut self.slots[ordinal];
        let is_superseded = |data: &mut Data| {
            binding.superseded.contains(&Lineage(data.lineage))
                || binding.restored.is_some_and(|id| id.0 != data.cluster)
        };
        if slot
            .data
            .take_if(is_superseded)
            .is_some_and(|data| !self.given_up.contains(&data.lineage))
        {
            return Err("data are set aside without consent".to_owned());
        }
        if let Some(id) = slot.staged.take_if(|id| binding.restored == Some(ClusterId(*id))) {
            slot.data = Some(Data {
                cluster: id,
                lineage: id,
            });
            self.voters.insert((id, ordinal));
        }
        let forces = binding
            .switch
            .as_ref()
            .filter(|_| is_forced)
            .map(|switch| number(&switch.task));
        Ok(match slot.data {
            Some(data) if self.bound.is_some_and(|id| id.0 != data.cluster) => Process::Exited,
            Some(_) => Process::Runs { expects: None, forces },
            None => Process::Runs {
                expects: self.bound.or(self.awaits_restore.then_some(NO_CLUSTER)),
                forces: None,
            },
        })
    }

    fn force(&mut self, ordinal: usize) -> Checked {
        let has_objection = !self.quorums(self.slots[ordinal].is_cut_off).is_empty();
        let slot = &mut self.slots[ordinal];
        if let Some(Pod {
            process: Process::Runs { forces, .. },
            ..
        }) = &mut slot.pod
            && let Some(lineage) = forces.take().filter(|_| !has_objection)
            && let Some(data) = &mut slot.data
        {
            if !self.given_up.contains(&data.lineage) {
                return Err("a member continues alone without consent".to_owned());
            }
            data.lineage = lineage;
            self.voters.insert((lineage, ordinal));
        }
        Ok(())
    }

    pub fn scale(&mut self, replicas: usize) {
        self.replicas = replicas;
        self.slots[replicas..]
            .iter_mut()
            .flat_map(|slot| &mut slot.pod)
            .for_each(|pod| pod.is_deleted = true);
    }

    fn is_mentioned(&self, uid: &Uid) -> bool {
        let lists = |binding: &Binding| {
            binding
                .switch
                .iter()
                .flat_map(|switch| switch.old_pods.iter().flatten())
                .any(|old| old == uid)
        };
        lists(&self.binding)
            || match &self.late {
                Some(TaskAction::Rebind { binding, .. }) => lists(binding),
                Some(TaskAction::RestartPods(pods)) => pods.iter().any(|(_, old)| old == uid),
                _ => false,
            }
    }

    /// Uids that nothing mentions are used again, so that the states are finite.
    fn free_generation(&self, ordinal: usize) -> u8 {
        (0..u8::MAX)
            .find(|generation| !self.is_mentioned(&pod_uid(ordinal, *generation)))
            .unwrap()
    }

    /// Makes states equal that differ only in uids.
    pub fn normalise(&mut self) {
        for ordinal in 0..SLOTS {
            if let Some(pod) = self.slots[ordinal].pod
                && pod.generation > 0
                && !self.is_mentioned(&pod_uid(ordinal, pod.generation))
            {
                self.slots[ordinal].pod = Some(Pod {
                    generation: self.free_generation(ordinal),
                    ..pod
                });
            }
        }
    }
}
