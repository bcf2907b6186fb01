//! Explains why a cluster is not available, and what the user can do.

use super::cluster::majority;
use super::problems::{MANUAL, Problem, summary};
use crate::facts::{LastEntry, MemberState, Ordinal, Slot, World};

pub(super) fn quorum_lost(world: &World, problems: &[Problem]) -> String {
    if let Some((pod, _)) = world.slots.iter().find(|(_, slot)| slot.may_be_copy) {
        return format!(
            "the volume of {} may be a copy, because its data list the members at other addresses. To make the copy a \
             cluster of its own, run 'kubectl quorate recover {}' or create a QuorateRecovery: see 'Lost quorum' {MANUAL}",
            world.pod_name(*pod),
            world.name
        );
    }
    let voters: Vec<_> = world.members().iter().filter(|member| !member.is_learner).collect();
    // A member that starts without a quorum gives no members table. Then each volume may be that of a voter.
    let is_known = !voters.is_empty();
    let may_vote = |ordinal: &Ordinal| !is_known || voters.iter().any(|voter| voter.ordinal == Some(*ordinal));
    let candidates = world.slots.keys().copied().filter(may_vote);
    let (lost, left): (Vec<_>, Vec<_>) = candidates.partition(|ordinal| has_no_data(&world.slots[ordinal]));
    let size = if is_known { voters.len() } else { world.slots.len() };
    let text = if lost.is_empty() || size - lost.len() >= majority(size) {
        members_missing(world, voters.len(), problems)
    } else if lost.len() == size {
        all_lost(world, &lost)
    } else {
        majority_lost(world, &lost, &left, is_known)
    };
    match world.idle_claims().next_back().filter(|_| !is_known) {
        Some((last, _)) => format!(
            "{text}. Volumes are kept up to that of {}: if they hold members, scale to {}",
            world.pod_name(last),
            last.0 + 1
        ),
        None => text,
    }
}

pub(super) fn has_no_data(slot: &Slot) -> bool {
    matches!(slot.member_state, MemberState::Waiting { .. } | MemberState::Corrupt)
        || slot.claim.as_ref().is_some_and(|claim| claim.is_lost)
}

fn members_missing(world: &World, voters: usize, problems: &[Problem]) -> String {
    let mut slots = world.slots.range(..Ordinal(world.desired()));
    let all_respond = slots.all(|(_, slot)| slot.member_state != MemberState::Unresponsive);
    let cause = match voters {
        0 if world
            .slots
            .values()
            .all(|slot| slot.member_state == MemberState::Unresponsive) =>
        {
            "no member responds".to_owned()
        }
        0 => "no member serves".to_owned(),
        _ => format!("fewer than {} of {voters} voters are connected", majority(voters)),
    };
    let advice = if all_respond {
        "All wanted pods run"
    } else {
        "Get their pods to run"
    };
    let text = format!("{cause}. The controller removes and replaces nothing until they are back. {advice}");
    if problems.is_empty() {
        text
    } else {
        format!("{text}: {}", summary(problems))
    }
}

fn all_lost(world: &World, lost: &[Ordinal]) -> String {
    format!(
        "the data of all members ({}) are lost or corrupt. Restore a backup with a QuorateRestore, or start again \
         with an empty cluster: see 'Lost quorum' {MANUAL}",
        world.pod_names(lost)
    )
}

fn majority_lost(world: &World, lost: &[Ordinal], left: &[Ordinal], is_known: bool) -> String {
    let survivor = |ordinal: &Ordinal| match world.slots[ordinal].last_entry {
        Some(LastEntry { term, index }) => format!("{} (term {term}, index {index})", world.pod_name(*ordinal)),
        None => world.pod_name(*ordinal),
    };
    let survivors: Vec<_> = left.iter().map(survivor).collect();
    let conclusion = if is_known {
        "So"
    } else {
        "If these volumes held voters,"
    };
    format!(
        "the volumes of {} are empty, corrupt or lost. {conclusion} the majority is lost, and the quorum can't return \
         by itself. Data may be left on {}. Run 'kubectl quorate recover {}' or create a QuorateRecovery: see \
         'Lost quorum' {MANUAL}",
        world.pod_names(lost),
        survivors.join(", "),
        world.name
    )
}
