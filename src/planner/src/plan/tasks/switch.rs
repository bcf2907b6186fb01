//! Moves all pods to restored or recovered data.
//!
//! ```text
//!   Stopping: no member starts ─► Forcing: only the survivor starts ─► Starting: members set their old data aside
//!      └─────────────┬───────────────┘ (a restore skips it)
//!                    └─► QuorumReturned, VolumeLost, Expired: members start with their old data
//! ```
//!
//! A member reads the binding only at its start. So each stage is one write of the binding, after which the controller
//! lists the pods and restarts those that need it. The new lineage can't start before the old one has stopped, so the two
//! never both accept writes.

use std::collections::BTreeSet;

use quorate_types::ClusterId;

use super::{Step, confirmed_voters, member_problems, pod};
use crate::facts::tasks::{
    Binding, CONSENT_MINUTES, Consent, Contents, DataId, Goal, NO_CLUSTER, Request, Stage, Switch, Task, TaskPhase,
};
use crate::facts::{MemberState, Membership, Ordinal, Pod, Slot, Uid, World};
use crate::plan::TaskAction;
use crate::plan::outage::has_no_data;
use crate::plan::problems::CLAIM_DELETED;
use crate::progress::Progress;
use crate::reason::Reason;

/// How many fingerprints of restores the binding keeps.
const USED_MAX: usize = 100;

/// Those of these pods whose Nodes are not ready.
fn on_unready_nodes(world: &World, pods: impl IntoIterator<Item = Ordinal>) -> Vec<Ordinal> {
    let is_unreachable = |ordinal: &Ordinal| pod(world, *ordinal).is_some_and(|pod| pod.unready_node().is_some());
    pods.into_iter().filter(is_unreachable).collect()
}

/// How the user gets Kubernetes to give up the pods of a lost Node.
fn taint_advice(world: &World) -> String {
    let nodes = world
        .slots
        .values()
        .filter_map(|slot| slot.pod.as_ref()?.unready_node());
    let names: BTreeSet<_> = nodes.map(|node| &*node.name).collect();
    let (subject, names) = match Vec::from_iter(names).join(" ") {
        names if names.is_empty() => ("a Node never comes", "<node>".to_owned()),
        names => ("the unready Nodes never come", names),
    };
    format!(
        "If {subject} back, run 'kubectl taint node {names} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute', \
         and delete the pods that tolerate this"
    )
}

fn new_switch(world: &World, task: &Task, goal: Goal, first: Ordinal) -> Switch {
    let claim = world.slots.get(&first).and_then(|slot| slot.claim.as_ref());
    Switch {
        task: task.uid.clone(),
        title: task.title.clone(),
        goal,
        first,
        claim: claim.map(|claim| claim.uid.clone()),
        stage: Stage::Stopping,
        minority: confirmed_voters(world).saturating_sub(1) / 2,
        old_pods: None,
    }
}

/// The step of no return. The task keeps its phase until the binding shows that this write has happened.
pub(super) fn begin(world: &World, task: &Task, goal: Goal, first: Ordinal) -> Step {
    let switch = new_switch(world, task, goal, first);
    let unreachable = on_unready_nodes(world, world.slots.keys().copied());
    if unreachable.len() > switch.minority || unreachable.contains(&first) {
        let pods = world.pod_names(&unreachable);
        let text = format!(
            "the Nodes of {pods} are not ready, so these pods may still accept writes. {}",
            taint_advice(world)
        );
        return Step::working(task.status.phase, Reason::WaitsForPod, text);
    }
    let would_lose_data = |slot: &Slot| {
        let runs = slot.pod.as_ref().is_some_and(|pod| !pod.is_stopping());
        runs && slot.is_claim_deleted() && !has_no_data(slot)
    };
    if let Some((ordinal, _)) = world.slots.iter().find(|(_, slot)| would_lose_data(slot)) {
        let pod = world.pod_name(*ordinal);
        let text = format!("waits until you have deleted the pod {pod}, which {CLAIM_DELETED}");
        return Step::working(task.status.phase, Reason::WaitsForPod, text);
    }
    let has_data = world.records.cluster.is_some() || world.slots.values().any(|slot| data_of(slot).is_some());
    let stage = if world.tasks.awaits_restore && !has_data {
        Stage::Starting
    } else {
        Stage::Stopping
    };
    let (cluster, mut binding) = at_stage(world, &switch, stage);
    if let Request::Restore(restore) = &task.request
        && restore.consent != Consent::None
    {
        binding.used.insert(0, restore.fingerprint.clone());
        binding.used.truncate(USED_MAX);
    }
    Step::working(task.status.phase, Reason::Starting, "stopping the members")
        .with(TaskAction::Rebind { cluster, binding })
}

/// For a task whose switch is not in the binding: a user has removed the switch, or deleted the binding.
pub(super) fn adopt(world: &World, task: &Task) -> Step {
    let binding = &world.tasks.binding;
    let (Some(goal), Some(first), None) = (task.status.goal, task.status.pod, &binding.switch) else {
        return interrupted();
    };
    let switch = new_switch(world, task, goal, first);
    let stage = match goal {
        Goal::Restore(cluster) if binding.restored == Some(cluster) => Stage::Starting,
        Goal::Recovery(lineage) if binding.superseded.contains(&lineage) => Stage::Starting,
        Goal::Recovery(_) if binding.forced == Some(first) => Stage::Stopping,
        _ => return interrupted(),
    };
    Step::working(task.status.phase, Reason::Switching, "restarting the members").with(enter(world, &switch, stage))
}

/// Marks the consent of a completed restore as used again, after the binding was deleted and created anew.
pub(super) fn record_use(world: &World, task: &Task) -> Option<TaskAction> {
    let Request::Restore(restore) = &task.request else {
        return None;
    };
    let used = &world.tasks.binding.used;
    let has_switched = task.status.phase == TaskPhase::Completed && restore.consent != Consent::None;
    let is_missing = world.records.cluster.is_some() && used.len() < USED_MAX && !used.contains(&restore.fingerprint);
    (has_switched && is_missing).then(|| rebind(world, |binding| binding.used.push(restore.fingerprint.clone())))
}

pub(super) fn interrupted() -> Step {
    let text = "another task or a deleted ConfigMap has ended this one halfway: check which data the cluster has";
    Step::failed(Reason::Interrupted, text)
}

pub(super) fn not_needed() -> Step {
    let progress = Progress::ready(
        Reason::NotNeeded,
        "a quorum serves, so the recovery has changed nothing",
    );
    Step::new(TaskPhase::Completed, progress)
}

fn at_stage(world: &World, switch: &Switch, stage: Stage) -> (Option<ClusterId>, Box<Binding>) {
    let of_first = world.slots.get(&switch.first).and_then(data_of);
    let mut cluster = world.records.cluster;
    let mut binding = Binding {
        forced: (stage == Stage::Forcing).then_some(switch.first),
        is_suspended: matches!(stage, Stage::Stopping | Stage::Forcing),
        switch: Some(Switch {
            stage,
            old_pods: None,
            ..switch.clone()
        }),
        ..world.tasks.binding.clone()
    };
    match switch.goal {
        Goal::Restore(restored) if stage == Stage::Starting => {
            cluster = Some(restored);
            binding.restored = Some(restored);
            // The new cluster id supersedes all that earlier recoveries have.
            binding.superseded.clear();
        }
        Goal::Restore(_) => {}
        Goal::Recovery(lineage) => {
            cluster = cluster.or(of_first.map(|id| id.cluster));
            if stage == Stage::Starting && !binding.superseded.contains(&lineage) {
                binding.superseded.push(lineage);
            }
        }
    }
    (cluster, Box::new(binding))
}

fn enter(world: &World, switch: &Switch, stage: Stage) -> TaskAction {
    let (cluster, binding) = at_stage(world, switch, stage);
    TaskAction::Rebind { cluster, binding }
}

fn rebind(world: &World, change: impl FnOnce(&mut Binding)) -> TaskAction {
    let mut binding = Box::new(world.tasks.binding.clone());
    change(&mut binding);
    TaskAction::Rebind {
        cluster: world.records.cluster,
        binding,
    }
}

pub(super) fn next_action(world: &World) -> Option<TaskAction> {
    let binding = &world.tasks.binding;
    if let Some(restart) = restart(world, |_, slot, _| has_old_binding(world, slot)) {
        return Some(restart);
    }
    let Some(switch) = &binding.switch else {
        // These are left by a recovery by hand, or by a user who has removed the switch.
        let is_left_over = binding.is_suspended || binding.forced.is_some() && confirmed_voters(world) > 0;
        return is_left_over.then(|| {
            rebind(world, |binding| {
                binding.forced = None;
                binding.is_suspended = false;
            })
        });
    };
    let step = step(world, switch);
    // The task's status gets the outcome first, because the updates of a plan come before its action.
    let has_ended = step.phase >= TaskPhase::Joining;
    step.action
        .or_else(|| has_ended.then(|| rebind(world, |binding| binding.switch = None)))
}

/// Whether the pod would start differently now. It may have returned with its Node long after a switch.
fn has_old_binding(world: &World, slot: &Slot) -> bool {
    let binding = &world.tasks.binding;
    match slot.contents {
        Contents::Unknown => false,
        // The cluster has data now, or the user has taken back `bootstrap`.
        Contents::Empty {
            expects: Some(NO_CLUSTER),
        } => world.records.cluster.is_some() || !world.tasks.awaits_restore,
        Contents::Empty { expects } => {
            binding.restored.is_some() && world.records.cluster.is_some() && expects != world.records.cluster
        }
        Contents::Data { id, .. } => {
            let is_other = |restored| restored != id.cluster && id.cluster != ClusterId(0);
            binding.restored.is_some_and(is_other) || id.lineage.is_some_and(|own| binding.superseded.contains(&own))
        }
    }
}

fn restart(world: &World, is_chosen: impl Fn(Ordinal, &Slot, &Pod) -> bool) -> Option<TaskAction> {
    let pods = world.slots.iter().filter_map(|(ordinal, slot)| {
        let pod = slot
            .pod
            .as_ref()
            .filter(|pod| !pod.is_stopping() && is_chosen(*ordinal, slot, pod))?;
        Some((*ordinal, pod.uid.clone()))
    });
    let pods: Vec<_> = pods.collect();
    (!pods.is_empty()).then_some(TaskAction::RestartPods(pods))
}

pub(super) fn step(world: &World, switch: &Switch) -> Step {
    let is_recovery = matches!(switch.goal, Goal::Recovery(_));
    let working = |text: String| {
        if is_recovery && switch.stage != Stage::Starting {
            Step::working(TaskPhase::Forcing, Reason::Forcing, text)
        } else {
            Step::working(TaskPhase::Switching, Reason::Switching, text)
        }
    };
    let act = |action| working("restarting the members".to_owned()).with(action);
    if let Some(stage) = next_stage(world, switch) {
        return act(enter(world, switch, stage));
    }
    let Some(old_pods) = &switch.old_pods else {
        let old_pods = Some(world.tasks.pods.iter().map(|(_, uid)| uid.clone()).collect());
        return act(rebind(world, |binding| {
            binding.switch = Some(Switch {
                old_pods,
                ..switch.clone()
            })
        }));
    };
    let must_restart = |ordinal: Ordinal, slot: &Slot, pod: &Pod| {
        let is_due = match switch.stage {
            Stage::Stopping => true,
            Stage::Forcing => ordinal == switch.first,
            Stage::Starting if is_recovery => ordinal != switch.first,
            // Kubernetes would start a suspended member again, but only after up to five minutes.
            _ => pod.has_crashed || slot.member_state == MemberState::Corrupt,
        };
        is_due && old_pods.contains(&pod.uid)
    };
    if let Some(restart) = restart(world, must_restart) {
        return act(restart);
    }
    let first = world.pod_name(switch.first);
    let failure = if is_recovery {
        Reason::RecoveryFailed
    } else {
        Reason::RestoreFailed
    };
    let has_unready_node = !on_unready_nodes(world, remaining(world, old_pods)).is_empty();
    match switch.stage {
        Stage::Stopping if world.tasks.is_switch_overdue || has_unready_node => {
            let pods = world.pod_names(&remaining(world, old_pods));
            working(format!("waits until {pods} have stopped. {}", taint_advice(world)))
        }
        Stage::Stopping => working("waits until the members have stopped".to_owned()),
        Stage::Forcing => working(format!(
            "waits until {first} has restarted and serves alone{}",
            delay(world)
        )),
        Stage::Starting if serves_new_data(world, switch) => Step::working(
            TaskPhase::Joining,
            Reason::Joining,
            format!("{first} serves; the other members join it"),
        ),
        Stage::Starting if has_lost_data(world, switch) => Step::failed(
            failure,
            format!("{first} has lost the new data. Restore a backup, or the old data in previous/ of another volume"),
        ),
        Stage::Starting => working(format!("waits until {first} serves the new data{}", delay(world))),
        Stage::QuorumReturned => not_needed(),
        Stage::Expired => Step::failed(
            Reason::ConsentExpired,
            format!(
                "the members did not stop within {CONSENT_MINUTES} minutes, and keep their data. {}",
                taint_advice(world)
            ),
        ),
        Stage::VolumeLost => Step::failed(
            failure,
            format!("the volume of {first} is lost. The other members keep their data"),
        ),
    }
}

/// Why the first member does not serve, once that is more than its restart.
fn delay(world: &World) -> String {
    match world.desired() {
        0 => ": the cluster is scaled to zero".to_owned(),
        _ if world.tasks.is_switch_overdue => format!(": {}", member_problems(world)),
        _ => String::new(),
    }
}

fn next_stage(world: &World, switch: &Switch) -> Option<Stage> {
    let is_recovery = matches!(switch.goal, Goal::Recovery(_));
    let first = world.slots.get(&switch.first);
    // Once the survivor may be forced, only its own report proves that it has not left the old lineage.
    let is_in_old_lineage = |slot: &Slot| is_serving(slot) && !has_new_data(slot, switch.goal);
    let has_old_quorum = is_recovery && matches!(world.table, Membership::Confirmed { .. });
    match switch.stage {
        Stage::Stopping | Stage::Forcing if is_recovery && serves_new_data(world, switch) => Some(Stage::Starting),
        Stage::Stopping | Stage::Forcing if has_lost_data(world, switch) => Some(Stage::VolumeLost),
        Stage::Stopping if has_old_quorum => Some(Stage::QuorumReturned),
        Stage::Forcing if has_old_quorum && first.is_some_and(is_in_old_lineage) => Some(Stage::QuorumReturned),
        // The pods that have not stopped may have taken writes for all this time.
        Stage::Stopping if world.tasks.is_switch_expired => Some(Stage::Expired),
        Stage::Stopping => {
            let remaining = remaining(world, switch.old_pods.as_ref()?);
            let is_deleted =
                |ordinal: &Ordinal| *ordinal != switch.first && pod(world, *ordinal).is_none_or(Pod::is_stopping);
            let has_stopped = remaining.len() <= switch.minority && remaining.iter().all(is_deleted);
            has_stopped.then_some(if is_recovery { Stage::Forcing } else { Stage::Starting })
        }
        _ => None,
    }
}

fn remaining(world: &World, old_pods: &[Uid]) -> Vec<Ordinal> {
    let pods = world.tasks.pods.iter().filter(|(_, uid)| old_pods.contains(uid));
    pods.map(|(ordinal, _)| *ordinal).collect()
}

fn data_of(slot: &Slot) -> Option<DataId> {
    match slot.contents {
        Contents::Data { id, .. } => Some(id),
        Contents::Unknown | Contents::Empty { .. } => None,
    }
}

fn is_serving(slot: &Slot) -> bool {
    matches!(slot.member_state, MemberState::Serving(_))
}

fn has_new_data(slot: &Slot, goal: Goal) -> bool {
    data_of(slot).is_some_and(|id| match goal {
        Goal::Restore(cluster) => id.cluster == cluster,
        Goal::Recovery(old) => id.lineage.is_some_and(|lineage| lineage != old),
    })
}

fn serves_new_data(world: &World, switch: &Switch) -> bool {
    let first = world.slots.get(&switch.first);
    !has_lost_data(world, switch) && first.is_some_and(|slot| is_serving(slot) && has_new_data(slot, switch.goal))
}

fn has_lost_data(world: &World, switch: &Switch) -> bool {
    let is_empty = world
        .slots
        .get(&switch.first)
        .is_some_and(|slot| match (switch.goal, slot.contents) {
            (Goal::Restore(cluster), Contents::Empty { expects }) => expects == Some(cluster),
            (Goal::Restore(_), _) => false,
            (Goal::Recovery(_), contents) => {
                matches!(contents, Contents::Empty { .. }) || slot.member_state == MemberState::Corrupt
            }
        });
    // Later, a new claim proves nothing: its pod may have begun the new lineage on a volume that was bound again.
    let recorded = switch.claim.as_ref().filter(|_| switch.stage == Stage::Stopping);
    is_empty || is_claim_lost(world, switch.first, recorded)
}

/// `recorded`: the pod's claim at an earlier time, if it is known.
pub(super) fn is_claim_lost(world: &World, pod: Ordinal, recorded: Option<&Uid>) -> bool {
    let claim = world.slots.get(&pod).and_then(|slot| slot.claim.as_ref());
    claim.is_some_and(|claim| claim.is_lost) || recorded.is_some() && recorded != claim.map(|claim| &claim.uid)
}
