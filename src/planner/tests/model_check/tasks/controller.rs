//! What the controller sees of the model, and the effects of its plan.

use quorate_planner::facts::tasks::{Binding, Consent, Contents, Job, JobState, Request, Tasks};
use quorate_planner::facts::{
    self, Claim, LastEntry, Member, MemberState, Membership, Node, Ordinal, Owner, Phase, Records, Serving, Uid, World,
};
use quorate_planner::plan::{Action, TaskAction, Update};
use quorate_types::{ClusterId, MemberId};

use super::model::{Data, Model, Pod, Process, SLOTS, pod_uid};

fn uid(number: u8) -> Uid {
    Uid(number.to_string().into())
}

fn member_id(ordinal: usize) -> MemberId {
    MemberId(ordinal as u64)
}

impl Model {
    pub fn observe(&self) -> World {
        let quorums = self.quorums(false);
        let desired = self.desired as u32;
        let pods = (0..SLOTS).filter_map(|at| Some((Ordinal(at as u32), pod_uid(at, self.slots[at].pod?.generation))));
        let has_binding = self.bound.is_some() || self.binding != Binding::default();
        World {
            name: "kv".into(),
            owner: if self.is_release {
                Owner::User {
                    before_raise: (self.desired != self.replicas).then_some(desired),
                }
            } else {
                Owner::Controller { desired }
            },
            replicas: self.replicas as u32,
            founders: SLOTS as u32,
            is_paused: false,
            rolls_out: false,
            min_available: None,
            repairs_max: 3,
            deletes_below: 0,
            has_free_node: false,
            records: Records {
                cluster: self.bound,
                repairs: (0..SLOTS).map(member_id).collect(),
            },
            slots: (0..SLOTS)
                .map(|at| (Ordinal(at as u32), self.observe_slot(at, &quorums)))
                .collect(),
            table: self.table(&quorums),
            history: None,
            alarms: Default::default(),
            tasks: Tasks {
                all: self.tasks.iter().map(|task| task.object.clone()).collect(),
                jobs: self.jobs.clone(),
                binding: self.binding.clone(),
                binding_uid: has_binding.then(|| uid(self.binding_uid)),
                // The harder case, because other tasks may begin.
                is_switch_overdue: true,
                is_switch_expired: self.is_switch_expired,
                pods: pods.collect(),
                awaits_restore: self.awaits_restore,
                ..Tasks::default()
            },
        }
    }

    fn table(&self, quorums: &[Data]) -> Membership {
        let member = |at| Member {
            id: member_id(at),
            ordinal: Some(Ordinal(at as u32)),
            is_learner: false,
            has_started: true,
            label: "".into(),
        };
        match quorums {
            [] => Membership::Unknown,
            [data] => Membership::Confirmed {
                cluster: ClusterId(data.cluster),
                members: self.voters_of(data.lineage).map(member).collect(),
            },
            _ => Membership::Split(Vec::new()),
        }
    }

    fn observe_slot(&self, at: usize, quorums: &[Data]) -> facts::Slot {
        let slot = &self.slots[at];
        let process = slot.pod.filter(|_| !slot.is_cut_off).map(|pod| pod.process);
        let (member_state, contents) = match (process, slot.data) {
            (None | Some(Process::Exited), _) => (MemberState::Unresponsive, Contents::Unknown),
            (Some(Process::Runs { expects, .. }), None) => {
                let lost_disk = quorums.iter().any(|data| self.voters.contains(&(data.lineage, at)));
                (MemberState::Waiting { lost_disk }, Contents::Empty { expects })
            }
            (Some(Process::Runs { forces, .. }), Some(data)) => {
                let leader = self.running_voters(data, false).next().map(member_id);
                let serving = MemberState::Serving(Serving {
                    member: member_id(at),
                    leader,
                    applied: 1,
                    differs: false,
                    disk_hangs: false,
                });
                let state = if quorums.contains(&data) && forces.is_none() {
                    serving
                } else {
                    MemberState::Starting
                };
                (
                    state,
                    Contents::Data {
                        id: data.id(),
                        revision: None,
                    },
                )
            }
        };
        facts::Slot {
            pod: slot.pod.map(|pod| facts::Pod {
                uid: pod_uid(at, pod.generation),
                phase: match pod.process {
                    _ if pod.is_deleted => Phase::Terminating,
                    Process::Exited => Phase::Pending,
                    Process::Runs { .. } => Phase::Running,
                },
                is_current: true,
                node: Some(Node {
                    name: "node".into(),
                    is_ready: None,
                }),
                problem: None,
                is_stuck: !slot.runs(),
                has_crashed: !slot.runs(),
                unready_sidecar: None,
                leader_priority: facts::LeaderPriority::default(),
            }),
            claim: Some(Claim {
                uid: uid(slot.claim),
                is_deleting: false,
                is_lost: false,
                is_inherited: false,
                must_move: false,
                leaves: None,
            }),
            member_state,
            may_be_copy: false,
            last_entry: matches!(contents, Contents::Data { .. }).then_some(LastEntry { term: 1, index: 1 }),
            contents,
        }
    }

    pub fn write_updates(&mut self, updates: &[Update]) {
        for update in updates {
            let task = self
                .tasks
                .iter_mut()
                .find(|task| task.object.uid == update.task)
                .unwrap();
            task.object.status = update.status.clone();
            // Only people read them.
            task.object.status.survivors.clear();
            if update.progress.is_stalled() {
                task.meant.clear();
            }
        }
    }

    /// The controller has decided on this action, so a consent that it uses has to be valid now.
    pub fn send(&mut self, action: &Action) {
        if let Action::Task(TaskAction::Rebind { binding, .. }) = action
            && let Some(switch) = &binding.switch
            && let Some(task) = self.tasks.iter().find(|task| task.object.uid == switch.task)
        {
            self.given_up.extend(&task.meant);
        }
    }

    pub fn execute(&mut self, action: Action) {
        let quorum = self.quorums(false).first().copied();
        match (action, quorum) {
            (Action::Task(action), _) => self.execute_task(action),
            (Action::Bind(cluster), _) => {
                self.bound = Some(cluster);
                self.outdate_late_rebind();
            }
            (Action::Scale { to, .. }, _) => self.scale(to as usize),
            (Action::AddLearner(Ordinal(at)), Some(data)) => {
                let slot = &mut self.slots[at as usize];
                if let Some(Pod {
                    process: Process::Runs { expects, .. },
                    ..
                }) = &mut slot.pod
                    && expects.is_none_or(|id| id.0 == data.cluster)
                {
                    *expects = None;
                    slot.data = Some(data);
                    self.voters.insert((data.lineage, at as usize));
                }
            }
            (Action::Remove(MemberId(at)), Some(data)) => {
                self.voters.remove(&(data.lineage, at as usize));
                let slot = &mut self.slots[at as usize];
                if slot.data.take_if(|own| *own == data).is_some() {
                    slot.pod.iter_mut().for_each(|pod| pod.process = Process::Exited);
                }
            }
            (action, _) => unreachable!("{action:?}"),
        }
    }

    /// It has the version of the binding as its precondition.
    pub fn outdate_late_rebind(&mut self) {
        self.late.take_if(|late| matches!(late, TaskAction::Rebind { .. }));
    }

    pub fn execute_task(&mut self, action: TaskAction) {
        match action {
            TaskAction::RecordConsent { task, data } => {
                let found = self.tasks.iter_mut().find(|found| found.object.uid == task);
                if let Some(Request::Restore(restore)) = found.map(|found| &mut found.object.request)
                    && matches!(restore.consent, Consent::New { .. })
                {
                    restore.consent = Consent::For(data);
                }
            }
            TaskAction::StartJob { task, pod } => {
                if self.jobs.iter().all(|job| job.task != task) {
                    self.jobs.push(Job {
                        uid: task.clone(),
                        task,
                        pod: Some(pod),
                        claim: Some(uid(self.slots[pod.0 as usize].claim)),
                        state: JobState::Working(None),
                        is_unschedulable: false,
                    });
                }
            }
            TaskAction::DeleteJob(uid) => self.jobs.retain(|job| job.uid != uid),
            TaskAction::Rebind { cluster, binding } => {
                self.bound = cluster;
                self.binding = *binding;
                self.is_switch_expired = false;
                self.outdate_late_rebind();
            }
            TaskAction::RestartPods(pods) => {
                for (Ordinal(at), uid) in pods {
                    if let Some(pod) = &mut self.slots[at as usize].pod {
                        pod.is_deleted |= pod_uid(at as usize, pod.generation) == uid;
                    }
                }
            }
        }
    }
}
