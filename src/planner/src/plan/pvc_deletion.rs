//! Deletes the volumes that a scale-down leaves behind.
//!
//! ```text
//!   mark the claim ─► remove the member ─► lower replicas ─► delete the claim
//! ```
//!
//! A volume that the members table does not list may hold the only copy of another history. So the controller deletes a
//! claim only if the mark on it names the history that serves now: that history has committed the removal, and with it
//! every write that the member had.

use super::Action;
use super::cluster::{Cluster, State};
use crate::facts::{Member, MemberState, Ordinal, World};

/// Marks the claim of a member that is about to be removed. The volume of an unresponsive member stays, because its
/// contents are unknown.
pub(super) fn mark(cluster: &Cluster<'_>, member: &Member) -> Option<Action> {
    let world = cluster.world;
    let ordinal = member.ordinal.filter(|ordinal| ordinal.0 < world.deletes_below)?;
    let slot = cluster.slot(member)?;
    let claim = slot.claim.as_ref().filter(|claim| claim.leaves != world.history)?;
    let is_known = cluster.votes(member)
        || cluster.data_fault(member).is_some()
        || matches!(slot.member_state, MemberState::Waiting { .. });
    is_known.then(|| Action::MarkClaim {
        ordinal,
        uid: claim.uid.clone(),
        leaves: world.history.clone(),
    })
}

/// Removes the mark from a claim that the user wants again.
pub(super) fn unmark(cluster: &Cluster<'_>) -> Option<Action> {
    let mut desired = cluster.world.slots.range(..Ordinal(cluster.world.desired()));
    desired.find_map(|(ordinal, slot)| {
        let claim = slot
            .claim
            .as_ref()
            .filter(|claim| claim.leaves.is_some() && !claim.must_move)?;
        Some(Action::MarkClaim {
            ordinal: *ordinal,
            uid: claim.uid.clone(),
            leaves: None,
        })
    })
}

pub(super) fn delete(cluster: &Cluster<'_>) -> Option<Action> {
    let world = cluster.world;
    let history = world.history.as_ref()?;
    let (ordinal, claim) = world.idle_claims().find(|(ordinal, claim)| {
        ordinal.0 < world.deletes_below && claim.leaves.as_ref() == Some(history) && cluster.at(*ordinal).is_none()
    })?;
    cluster.has_lasting_copy().then(|| Action::DiscardClaim {
        ordinal,
        uid: claim.uid.clone(),
    })
}

/// The idle volumes that the user may not expect: those of an earlier installation, and those that a scale-down has
/// kept.
pub(super) fn kept(cluster: &Cluster<'_>) -> Vec<Ordinal> {
    let idle = cluster.world.idle_claims();
    let kept = idle.filter(|(_, claim)| claim.is_inherited || cluster.world.deletes_below > 0);
    kept.map(|(ordinal, _)| ordinal).collect()
}

/// Whether all desired members have all writes of the history that serves, so that a volume which has left it is needed no more.
pub fn is_complete(world: &World) -> bool {
    // The number alone may match while a member above the desired ones stands in for one that is being repaired.
    let is_desired = |member: &Member| member.ordinal < Some(Ordinal(world.desired()));
    let members = world.members();
    let is_whole = u32::try_from(members.len()) == Ok(world.desired()) && members.iter().all(is_desired);
    is_whole && matches!(State::of(world), State::Running(cluster) if cluster.are_all_steady())
}

/// The pods whose volumes hold the history that serves.
pub fn members_with_data(world: &World) -> Vec<Ordinal> {
    let State::Running(cluster) = State::of(world) else {
        return Vec::new();
    };
    let steady = cluster.members.iter().filter(|member| cluster.is_steady(member));
    steady.filter_map(|member| member.ordinal).collect()
}
