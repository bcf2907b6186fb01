//! Restores and recoveries.
//!
//! ```text
//!   restore:   Pending ─► Staging ─► Switching ────────────┐
//!   recovery:  Pending ────────────► Forcing ─► Switching ─┴─► Joining ─► Completed
//!              └ its object decides ┘└ the binding decides ┘
//! ```
//!
//! * [`restore`], [`recovery`] — up to the switch, where deleting the object cancels the task;
//! * [`consent`] — which data a restore may replace; [`switch`] — moves all pods to the new data.

mod consent;
mod recovery;
mod restore;
mod switch;

use super::cluster::State;
use super::problems::{problems, summary};
use super::{Action, TaskAction, quorum};
use crate::facts::tasks::{Goal, Request, Stage, Task, TaskPhase, TaskStatus};
use crate::facts::{Membership, Ordinal, Pod, Uid, World};
use crate::progress::Progress;
use crate::reason::Reason;

/// The new status of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    pub task: Uid,
    pub status: TaskStatus,
    pub progress: Progress,
}

/// What one task does in this round.
struct Step {
    phase: TaskPhase,
    progress: Progress,
    action: Option<TaskAction>,
}

impl Step {
    fn new(phase: TaskPhase, progress: Progress) -> Self {
        Self {
            phase,
            progress,
            action: None,
        }
    }

    fn working(phase: TaskPhase, reason: Reason, message: impl Into<String>) -> Self {
        Self::new(phase, Progress::working(reason, message))
    }

    fn failed(reason: Reason, message: impl Into<String>) -> Self {
        Self::new(TaskPhase::Failed, Progress::stalled(reason, message))
    }

    fn with(mut self, action: TaskAction) -> Self {
        self.action = Some(action);
        self
    }
}

pub(super) fn paused(world: &World) -> Vec<Update> {
    let update = |task: &Task| Update {
        task: task.uid.clone(),
        status: task.status.clone(),
        progress: Progress::working(Reason::Paused, "the cluster is paused"),
    };
    world.tasks.unfinished().map(update).collect()
}

pub(super) fn advance(world: &World) -> (Vec<Update>, Option<TaskAction>) {
    let tasks = &world.tasks;
    let switch = tasks.binding.switch.as_ref();
    // Before any step that changes the data.
    let mut action = tasks.unfinished().find_map(|task| consent::record(world, task));
    action = action.or_else(|| switch::next_action(world));
    // A first member that never starts must not block the task that would mend this.
    let blocking = switch.filter(|switch| switch.stage != Stage::Starting || !tasks.is_switch_overdue);
    let mut active = tasks.unfinished().find(|task| task.status.phase == TaskPhase::Staging);
    let mut updates = Vec::new();
    for task in tasks.unfinished() {
        let obstacle = match (blocking, active) {
            (Some(switch), _) => Some(format!("waits until {} has ended", switch.title)),
            (None, Some(other)) if other.uid != task.uid => Some(format!(
                "waits until {0} has ended. `kubectl delete {0}` cancels it",
                other.title
            )),
            _ => None,
        };
        let mut status = task.status.clone();
        let step = step(world, task, &mut status, obstacle);
        status.phase = step.phase;
        if step.phase == TaskPhase::Staging || step.action.is_some() {
            active = active.or(Some(task));
        }
        action = action.or(step.action);
        updates.push(Update {
            task: task.uid.clone(),
            status,
            progress: step.progress,
        });
    }
    (updates, action)
}

/// `obstacle`: the other task that this one has to wait for.
fn step(world: &World, task: &Task, status: &mut TaskStatus, obstacle: Option<String>) -> Step {
    let own_switch = world
        .tasks
        .binding
        .switch
        .as_ref()
        .filter(|switch| switch.task == task.uid);
    match (status.phase, own_switch, &task.request) {
        (TaskPhase::Joining, ..) => join(world, status),
        (_, Some(switch), _) => {
            status.pod = Some(switch.first);
            status.goal = Some(switch.goal);
            let Step { phase, progress, .. } = switch::step(world, switch);
            Step::new(phase, progress)
        }
        (TaskPhase::Forcing | TaskPhase::Switching, None, _) => switch::adopt(world, task),
        _ if world.tasks.has_separate_log => Step::failed(
            Reason::SeparateLog,
            "members with --wal-dir can't set their data aside: follow the runbook's steps without the controller",
        ),
        (_, None, Request::Restore(restore)) => restore::step(world, task, restore, status, obstacle),
        (_, None, Request::Recovery { survivor, confirm }) => {
            recovery::step(world, task, survivor.as_deref(), confirm.as_deref(), status, obstacle)
        }
    }
}

fn join(world: &World, status: &TaskStatus) -> Step {
    let is_replaced = |cluster| world.records.cluster.is_some_and(|bound| bound != cluster);
    let text = match status.goal {
        Some(Goal::Restore(cluster)) if is_replaced(cluster) => return switch::interrupted(),
        Some(Goal::Restore(_)) => {
            let moment = status.time.as_ref().map(|time| format!(" of {time}"));
            format!(
                "all members serve the restored state{}. The volumes keep any earlier data until `kubectl quorate \
                 drop-previous {}`",
                moment.unwrap_or_default(),
                world.name
            )
        }
        _ => format!(
            "all members serve the data of {}",
            world.pod_name(status.pod.unwrap_or_default())
        ),
    };
    let voters = confirmed_voters(world);
    let desired = world.desired() as usize;
    let problems = member_problems(world);
    if voters < desired || !problems.is_empty() {
        let text = format!("{voters} of {desired} members have joined: {problems}");
        return Step::working(TaskPhase::Joining, Reason::Joining, text);
    }
    let is_restore = matches!(status.goal, Some(Goal::Restore(_)));
    let reason = if is_restore {
        Reason::Restored
    } else {
        Reason::Recovered
    };
    Step::new(TaskPhase::Completed, Progress::ready(reason, text))
}

fn confirmed_voters(world: &World) -> usize {
    match &world.table {
        Membership::Confirmed { members, .. } => members.iter().filter(|member| !member.is_learner).count(),
        _ => 0,
    }
}

/// Empty if all members serve.
fn member_problems(world: &World) -> String {
    summary(&problems(world, &State::of(world)))
}

fn pod(world: &World, ordinal: Ordinal) -> Option<&Pod> {
    world.slots.get(&ordinal)?.pod.as_ref()
}

/// The pod that a task needs although the user has scaled down.
pub(super) fn held_pod(world: &World) -> Option<Ordinal> {
    let tasks = &world.tasks;
    let staging = tasks
        .unfinished()
        .filter(|task| task.status.phase == TaskPhase::Staging);
    let first = tasks.binding.switch.as_ref().map(|switch| switch.first);
    let needed = staging.filter_map(|task| task.status.pod).chain(first).max()?;
    (1..=needed.0).contains(&world.desired()).then_some(needed)
}

/// Holds back a change of the members that would disturb a task.
pub(super) fn restrain(world: &World, action: Option<Action>) -> Option<Action> {
    let held = held_pod(world);
    if held.is_none() && world.tasks.binding.switch.is_none() {
        return action;
    }
    let is_harmless = |action: &Action| match action {
        Action::Scale { from, to, .. } => to > from || *to == 0,
        Action::DeletePod { ordinal, .. } => pod(world, *ordinal).is_some_and(Pod::is_down),
        _ => false,
    };
    let raise = held.and_then(|pod| quorum::raise_replicas(world, pod.0 + 1));
    raise.or(action.filter(is_harmless))
}

/// The steps that can wait until the members need nothing.
pub(super) fn clean_up(world: &World) -> Option<TaskAction> {
    let tasks = &world.tasks;
    let needs_job = |task: &Task| task.status.phase == TaskPhase::Staging;
    // Even a finished pod keeps Kubernetes from deleting the claims that it has mounted.
    let mut jobs = tasks.jobs.iter();
    let idle = jobs.find(|job| !tasks.all.iter().any(|task| task.uid == job.task && needs_job(task)));
    idle.map(|job| TaskAction::DeleteJob(job.uid.clone()))
        .or_else(|| tasks.all.iter().find_map(|task| consent::record(world, task)))
        .or_else(|| tasks.all.iter().find_map(|task| switch::record_use(world, task)))
}

/// What a switch waits for. `None` if there is none, or if the cluster's own conditions say more.
pub(super) fn describe_switch(world: &World) -> Option<String> {
    let switch = world.tasks.binding.switch.as_ref()?;
    if matches!(State::of(world), State::ScaledToZero | State::Split(_)) {
        return None;
    }
    let text = if world.is_paused {
        "the cluster is paused".to_owned()
    } else {
        switch::step(world, switch).progress.message
    };
    Some(format!("{} is restarting the members: {text}", switch.title))
}
