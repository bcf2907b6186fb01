//! Scales to the desired number of members: one change at a time, and pods before members on the way up, members
//! before pods on the way down.

use super::Action;
use super::cluster::Cluster;
use crate::facts::{MemberState, Ordinal, Owner, Phase, Slot, World};

/// Sets `replicas`. The user does that for a StatefulSet of the chart, unless the controller has raised the number.
pub(super) fn to(world: &World, to: u32) -> Option<Action> {
    let may_set = match world.owner {
        Owner::User { before_raise } => before_raise == Some(to),
        Owner::Controller { .. } => true,
    };
    (may_set && world.replicas != to).then_some(Action::Scale {
        from: world.replicas,
        to,
        note: None,
    })
}

/// Removes members that the user no longer wants, the highest ordinal first, and their pods last. A member whose pod is
/// already down goes first if the quorum needs the others.
pub(super) fn down(cluster: &Cluster<'_>) -> Option<Action> {
    let world = cluster.world;
    let desired = Ordinal(world.desired());
    let mut surplus: Vec<_> = cluster
        .members
        .iter()
        .filter(|member| member.ordinal >= Some(desired))
        .collect();
    if surplus.is_empty() {
        return (world.replicas > desired.0).then(|| to(world, desired.0)).flatten();
    }
    surplus.sort_by_key(|member| (!member.is_learner, std::cmp::Reverse(member.ordinal)));
    let member = surplus.into_iter().find(|member| cluster.may_scale_down(member))?;
    let remove = super::pvc_deletion::mark(cluster, member).unwrap_or(Action::Remove(member.id));
    if cluster.leader != Some(member.id) {
        return Some(remove);
    }
    cluster.hand_over(member, |_| true, remove)
}

/// Gives a learner its vote once it has caught up.
pub(super) fn promote(cluster: &Cluster<'_>) -> Option<Action> {
    let mut learners = cluster.desired().filter(|(member, ..)| member.is_learner);
    let (learner, ..) = learners.find(|(member, ..)| cluster.is_steady(member))?;
    Some(Action::Promote(learner.id))
}

/// Lets the StatefulSet create the pods of new members.
pub(super) fn up(world: &World) -> Option<Action> {
    (world.replicas < world.desired())
        .then(|| to(world, world.desired()))
        .flatten()
}

/// Adds the next member once its pod waits for that, so that no member is added which never starts.
pub(super) fn add(cluster: &Cluster<'_>) -> Option<Action> {
    // A node accepts one learner at a time.
    if cluster.members.iter().any(|member| member.is_learner) || !cluster.may_add() {
        return None;
    }
    let waits = |slot: &Slot| {
        let runs = slot.pod.as_ref().is_some_and(|pod| pod.phase == Phase::Running);
        runs && slot.member_state == MemberState::Waiting { lost_disk: false }
    };
    let mut slots = cluster.world.slots.range(..Ordinal(cluster.world.desired()));
    let (ordinal, _) = slots.find(|(ordinal, slot)| cluster.at(**ordinal).is_none() && waits(slot))?;
    Some(Action::AddLearner(*ordinal))
}
