//! A restore up to its switch: a Job creates a member of a new cluster in one pod's volume, beside the present data.

use super::consent::{self, Verdict};
use super::{Step, member_problems, pod, switch};
use crate::facts::tasks::TaskPhase::{self, Pending, Staging};
use crate::facts::tasks::{Consent, Goal, JobState, Placement, Restore, Task, TaskStatus};
use crate::facts::{MemberState, Membership, Ordinal, Phase, Pod, Slot, World};
use crate::plan::TaskAction;
use crate::progress::Progress;
use crate::reason::Reason;

pub(super) fn step(
    world: &World,
    task: &Task,
    restore: &Restore,
    status: &mut TaskStatus,
    obstacle: Option<String>,
) -> Step {
    let mut step = match (consent::check(world, task, restore), obstacle) {
        (Verdict::NotRecorded, _) => {
            Step::working(status.phase, Reason::Starting, "recording which data it may replace")
        }
        (Verdict::Void { reason, cause }, _) => Step::failed(reason, cause),
        (Verdict::NeedsConsent, _) => {
            let text = format!(
                "{} is not waiting for a restore: set replaceData to true to replace its data",
                world.name
            );
            // If only the Job has seen the data, it stays as the evidence.
            let is_evident = world.records.cluster.is_some() || !world.tasks.awaits_restore;
            let phase = if is_evident { Pending } else { status.phase };
            Step::new(phase, Progress::stalled(Reason::ClusterHasData, text))
        }
        (_, Some(text)) => Step::working(status.phase, Reason::WaitsForTask, text),
        (verdict, None) => match status.pod.filter(|_| status.phase == Staging) {
            Some(pod) => stage(world, task, restore, status, pod, verdict),
            None => begin(world, restore, status),
        },
    };
    // The user takes an error for the end, and goes on writing.
    if step.progress.is_stalled() && restore.consent != Consent::None {
        step.phase = TaskPhase::Failed;
    }
    if step.phase == TaskPhase::Failed {
        let cause = step.progress.message.trim_end_matches('.');
        step.progress.message = format!("{cause}. The cluster's data have not changed");
    }
    if step.progress.is_stalled() && restore.fences_source && status.pod.is_some() {
        step.progress.message += ". If the old cluster rejects writes, run `etcdctl alarm disarm` there";
    }
    step
}

/// The pods whose volumes can take the data, the best first.
fn candidates(world: &World, placement: &Placement) -> Vec<Ordinal> {
    let is_placed = |pod: &Pod| pod.node.is_some() && pod.unready_node().is_none() && !pod.is_stopping();
    let mut ordinals: Vec<_> = (0..world.desired()).map(Ordinal).collect();
    ordinals.retain(|ordinal| {
        let is_allowed = !matches!(placement, Placement::Pod(name) if **name != world.pod_name(*ordinal));
        is_allowed && pod(world, *ordinal).is_some_and(is_placed) && !world.slots[ordinal].is_claim_deleted()
    });
    ordinals.sort_by_key(|ordinal| {
        let node = pod(world, *ordinal).and_then(|pod| pod.node.as_ref());
        let is_near = *placement == Placement::NearClaim(node.map(|node| node.name.clone()));
        // A pod that does not respond may be on a Node that is about to be reported as lost.
        let is_silent = world.slots[ordinal].member_state == MemberState::Unresponsive;
        // Only a pod with the newest template has shown that it fits on a Node.
        let is_old = pod(world, *ordinal).is_some_and(|pod| !pod.is_current);
        (!is_near, is_silent, is_old)
    });
    ordinals
}

/// Waits while the switch would restart running members with a template that may not work.
fn wait_for_rollout(world: &World, phase: TaskPhase) -> Option<Step> {
    let slots = world.slots.range(..Ordinal(world.desired()));
    let pods = slots.filter_map(|(_, slot)| Some((slot.pod.as_ref()?, &slot.member_state)));
    let has_old_pod = pods.clone().any(|(pod, _)| !pod.is_current && !pod.is_down());
    // One pod that serves does not prove that the Nodes have room for all.
    let is_unfinished = pods
        .clone()
        .any(|(pod, _)| !pod.is_current && !pod.is_down() && pod.unready_node().is_none());
    let mut current = pods.filter(|(pod, _)| pod.is_current);
    let is_doubtful = match world.table {
        Membership::Confirmed { .. } => {
            is_unfinished || !current.any(|(_, state)| matches!(state, MemberState::Serving(_)))
        }
        // Without a quorum, no rollout would try the template.
        _ => current.any(|(pod, _)| pod.has_crashed),
    };
    let text = "waits for the rollout, because all pods would restart with the newest template. If it is stuck, revert the \
                last change, or delete the old pods";
    (has_old_pod && is_doubtful).then(|| Step::working(phase, Reason::WaitsForPod, text))
}

/// Without a quorum, no rollout has tried the newest template, and the restored cluster depends on its first member. So that pod
/// tries it alone before the switch. If it fits on no Node, the next one gets the data.
fn try_template(world: &World, restore: &Restore, status: &mut TaskStatus, first: Ordinal) -> Option<Step> {
    let mut pods = world.slots.values().filter_map(|slot| slot.pod.as_ref());
    let is_placed = pod(world, first).is_some_and(|pod| pod.node.is_some() && !pod.is_stopping());
    let is_tried = is_placed && pods.all(|pod| pod.is_current || pod.is_down());
    if matches!(world.table, Membership::Confirmed { .. }) || is_tried {
        return None;
    }
    let text = format!(
        "waits until {} runs with the newest template. If it can't, revert the last change",
        world.pod_name(first)
    );
    let waiting = Step::working(Staging, Reason::WaitsForPod, text);
    match pod(world, first).filter(|pod| !pod.is_stopping()) {
        Some(pod) if !pod.is_current => Some(waiting.with(TaskAction::RestartPods(vec![(first, pod.uid.clone())]))),
        Some(pod) if pod.phase == Phase::Running => None,
        // The scheduler has refused it.
        Some(pod) if pod.node.is_none() && pod.problem.is_some() => {
            let Some(next) = candidates(world, &restore.placement).first().copied() else {
                return Some(waiting);
            };
            status.pod = Some(next);
            Some(staging(world, next, None))
        }
        _ => Some(waiting),
    }
}

fn begin(world: &World, restore: &Restore, status: &mut TaskStatus) -> Step {
    if let Some(waiting) = wait_for_rollout(world, Pending) {
        return waiting;
    }
    status.pod = candidates(world, &restore.placement).first().copied();
    let wanted = match (status.pod, &restore.placement) {
        (Some(pod), _) => return staging(world, pod, None),
        _ if world.desired() == 0 => {
            return Step::working(
                Pending,
                Reason::WaitsForPod,
                "the cluster is scaled to zero: scale it up",
            );
        }
        (None, Placement::Pod(name)) => name.to_string(),
        (None, _) => format!("a pod of {}", world.name),
    };
    Step::working(
        Pending,
        Reason::WaitsForPod,
        format!(
            "waits until {wanted} is on a Node that is ready, and has a claim that is not being deleted. If a volume is \
             lost for good, delete its pod and its claim"
        ),
    )
}

fn staging(world: &World, pod: Ordinal, error: Option<&str>) -> Step {
    let retry = error
        .map(|error| format!(", after this error: {error}"))
        .unwrap_or_default();
    Step::working(
        Staging,
        Reason::Staging,
        format!("restoring into the volume of {}{retry}", world.pod_name(pod)),
    )
}

fn stage(
    world: &World,
    task: &Task,
    restore: &Restore,
    status: &mut TaskStatus,
    pod: Ordinal,
    verdict: Verdict,
) -> Step {
    let mut jobs = world.tasks.jobs.iter();
    // Another Job would delete what this one stages.
    if let Some(other) = jobs.find(|job| job.task != task.uid || job.pod != Some(pod)) {
        return staging(world, pod, None).with(TaskAction::DeleteJob(other.uid.clone()));
    }
    let Some(job) = world.tasks.job_of(&task.uid) else {
        let task = task.uid.clone();
        return staging(world, pod, None).with(TaskAction::StartJob { task, pod });
    };
    let is_claim_deleted = world.slots.get(&pod).is_some_and(Slot::is_claim_deleted);
    if switch::is_claim_lost(world, pod, job.claim.as_ref()) || is_claim_deleted {
        let text = format!("the volume of {} was lost during the restore", world.pod_name(pod));
        return Step::failed(Reason::RestoreFailed, text);
    }
    if job.is_unschedulable {
        // Only the scheduler knows where the source's volume can be mounted, and which Node has room.
        let mut untried = candidates(world, &restore.placement)
            .into_iter()
            .skip_while(|other| *other != pod);
        if let Some(next) = untried.nth(1) {
            status.pod = Some(next);
            return staging(world, next, None);
        }
    }
    let cluster = match &job.state {
        JobState::Working(error) => return staging(world, pod, error.as_deref()),
        JobState::Stuck(cause) => return Step::new(Staging, Progress::stalled(Reason::PodNotRunning, &**cause)),
        JobState::Failed(error) => return Step::failed(Reason::RestoreFailed, &**error),
        JobState::Staged { cluster, time, .. } => {
            status.time.clone_from(time);
            *cluster
        }
    };
    let has_node = self::pod(world, pod).is_some_and(|pod| pod.node.is_some());
    let awaited = match verdict {
        Verdict::MayFill { unknown } if !unknown.is_empty() => {
            format!(
                "the pods {} report empty volumes. If one is not to run, delete its claim",
                world.pod_names(&unknown)
            )
        }
        Verdict::Unverified => "a pod reports the data that are to be replaced".to_owned(),
        // A rollout may have ended with this pod, and it is to be the first member.
        _ if matches!(world.table, Membership::Confirmed { .. }) && !has_node => {
            format!("{} has a Node", world.pod_name(pod))
        }
        _ => {
            // Again, because the template may have changed during the staging.
            let waiting = wait_for_rollout(world, Staging);
            let step = waiting.unwrap_or_else(|| switch::begin(world, task, Goal::Restore(cluster), pod));
            // Last, so that no pod restarts for a restore that can't switch anyway.
            if step.action.is_some() && matches!(verdict, Verdict::MayReplace) {
                return try_template(world, restore, status, pod).unwrap_or(step);
            }
            return step;
        }
    };
    Step::working(
        Staging,
        Reason::WaitsForPod,
        format!("waits until {awaited}. {}", member_problems(world)),
    )
}
