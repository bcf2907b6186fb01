//! A recovery up to its switch: it shows the survivors and the loss, and waits for the confirmation.

use std::cmp::Reverse;

use super::{Step, member_problems, switch};
use crate::facts::tasks::TaskPhase::Pending;
use crate::facts::tasks::{Backup, CONSENT_MINUTES, Contents, Goal, Task, TaskStatus};
use crate::facts::{LastEntry, MemberState, Membership, Ordinal, Slot, World};
use crate::plan::outage::has_no_data;
use crate::plan::problems::{CLAIM_DELETED, access_denied};
use crate::progress::Progress;
use crate::reason::Reason;

pub(super) fn step(
    world: &World,
    task: &Task,
    named: Option<&str>,
    confirm: Option<&str>,
    status: &mut TaskStatus,
    obstacle: Option<String>,
) -> Step {
    status.confirm_with = None;
    let refuse = |reason, text: String| match confirm {
        Some(_) => Step::failed(reason, text),
        None => Step::new(Pending, Progress::stalled(reason, text)),
    };
    match (&world.table, obstacle) {
        (Membership::Confirmed { .. }, _) => return switch::not_needed(),
        (Membership::Split(_), _) => {
            return refuse(Reason::SplitBrain, "several clusters serve under this name".to_owned());
        }
        (Membership::Denied(error), _) => return refuse(Reason::AccessDenied, access_denied(error)),
        _ if task.is_expired && confirm.is_some() => {
            let text =
                format!("the confirmation was not used within {CONSENT_MINUTES} minutes: start another recovery");
            return refuse(Reason::ConsentExpired, text);
        }
        (_, Some(text)) => return Step::working(Pending, Reason::WaitsForTask, text),
        (_, None) => {}
    }
    status.survivors = survivors(world);
    let is_allowed = |(pod, _): &&(Ordinal, LastEntry)| named.is_none_or(|name| name == world.pod_name(*pod));
    let mut candidates = status.survivors.iter().filter(is_allowed);
    // The switch restarts the survivor.
    let chosen = candidates.clone().find(|(pod, _)| !world.slots[pod].is_claim_deleted());
    if let (None, Some((pod, _))) = (chosen, candidates.next()) {
        return refuse(
            Reason::ClaimDeleted,
            format!("{} {CLAIM_DELETED}", world.pod_name(*pod)),
        );
    }
    let chosen = chosen.map(|(pod, end)| (*pod, *end, world.slots[pod].contents));
    let Some((pod, end, Contents::Data { id, revision })) = chosen else {
        let text = no_survivor(world, named, &status.survivors);
        let may_report =
            |(pod, slot): (&Ordinal, &Slot)| named == Some(&world.pod_name(*pod)) && slot.contents == Contents::Unknown;
        if is_all_lost(world) || named.is_some() && !world.slots.iter().any(may_report) {
            return refuse(Reason::NoSurvivor, text);
        }
        return Step::working(Pending, Reason::NoSurvivor, text);
    };
    let lineage = id.lineage.map(|lineage| format!(":{lineage}")).unwrap_or_default();
    let token = format!("{}:{}:{}{lineage}", world.pod_name(pod), end.term, end.index);
    status.confirm_with = Some(token.as_str().into());
    if confirm == Some(&token) {
        return switch::begin(world, task, Goal::Recovery(id.lineage.unwrap_or_default()), pod);
    }
    let backup = world
        .tasks
        .backup
        .as_ref()
        .and_then(|backup| newer_backup(world, backup, revision));
    let text = format!(
        "{}. {}To go on, set spec.confirm to {token}",
        loss(world, pod, end, &status.survivors),
        backup.unwrap_or_default()
    );
    Step::working(Pending, Reason::AwaitsConfirmation, text)
}

fn is_all_lost(world: &World) -> bool {
    world.desired() > 0 && !world.slots.is_empty() && world.slots.values().all(has_no_data)
}

fn no_survivor(world: &World, named: Option<&str>, survivors: &[(Ordinal, LastEntry)]) -> String {
    let problems = match world.desired() {
        0 => "the cluster is scaled to zero".to_owned(),
        _ => member_problems(world),
    };
    let who = named.map_or("no pod reports".to_owned(), |pod| format!("{pod} does not report"));
    let pods: Vec<_> = survivors.iter().map(|(pod, _)| *pod).collect();
    if pods.is_empty() {
        format!("{who} any data: {problems}. If no volume is left, create a QuorateRestore")
    } else {
        format!("{who} any data. Choose a pod with data: {}", world.pod_names(&pods))
    }
}

fn survivors(world: &World) -> Vec<(Ordinal, LastEntry)> {
    let slots = world.slots.range(..Ordinal(world.desired()));
    let ours = slots.filter(|(_, slot)| match (slot.contents, &slot.member_state) {
        (_, MemberState::Serving(serving)) if serving.differs => false,
        (Contents::Data { id, .. }, _) => {
            let is_superseded = world.tasks.binding.superseded.contains(&id.lineage.unwrap_or_default());
            !is_superseded && world.records.cluster.is_none_or(|ours| ours == id.cluster)
        }
        _ => false,
    });
    let mut survivors: Vec<_> = ours.filter_map(|(pod, slot)| Some((*pod, slot.last_entry?))).collect();
    survivors.retain(|(_, end)| end.index > 0);
    survivors.sort_by_key(|(_, end)| Reverse(*end));
    survivors
}

/// What the user gives up by continuing from `chosen`.
fn loss(world: &World, chosen: Ordinal, end: LastEntry, survivors: &[(Ordinal, LastEntry)]) -> String {
    let position = |end: &LastEntry| format!("term {}, index {}", end.term, end.index);
    let others = world.slots.iter().filter(|(ordinal, _)| **ordinal != chosen);
    let others = others.map(|(ordinal, slot)| {
        let pod = world.pod_name(*ordinal);
        match (survivors.iter().find(|(other, _)| other == ordinal), &slot.member_state) {
            (Some((_, other)), _) if *other > end => format!("{pod} has later writes, up to {}", position(other)),
            (Some((_, other)), _) => format!("{pod} has a log up to {}", position(other)),
            (None, MemberState::Waiting { .. }) => format!("{pod} has no data"),
            (None, MemberState::Corrupt) => format!("{pod} can't read its data"),
            (None, MemberState::Unresponsive) if slot.claim.as_ref().is_some_and(|claim| claim.is_lost) => {
                format!("{pod} is on a lost Node, and may have later writes. Its claim will be deleted")
            }
            (None, MemberState::Unresponsive) => format!("{pod} does not respond, and may have later writes"),
            (None, _) => format!("{pod} has not reported its log, and may have later writes"),
        }
    });
    format!(
        "the cluster would continue from {}, whose log ends at {}. Any later write is lost, even if it was \
         acknowledged. {}",
        world.pod_name(chosen),
        position(&end),
        others.collect::<Vec<_>>().join("; ")
    )
}

/// `applied`: the survivor's revision. It is unknown if its disk hangs.
fn newer_backup(world: &World, backup: &Backup, applied: Option<i64>) -> Option<String> {
    let Backup { name, time, revision } = backup;
    let comparison = match applied {
        Some(applied) if applied >= *revision => return None,
        Some(applied) => format!("has later writes than the survivor, which is at revision {applied}"),
        None => "may have later writes than the survivor".to_owned(),
    };
    // The time selects the old lineage, also for a user who reads this after the recovery.
    Some(format!(
        "The backup {name} {comparison}: it reaches revision {revision} at {time}. To keep them, run `kubectl quorate \
         restore {} --like={name} --time={time}` instead. ",
        world.name
    ))
}
