//! Without a quorum, the controller removes and deletes nothing that could be needed. It only lets pods start.

use super::cluster::majority;
use super::{Action, scale};
use crate::facts::{Member, MemberState, Membership, Ordinal, Owner, Pod, Slot, World};

pub(super) fn regain(world: &World) -> Option<Action> {
    // All pods that the user wants start first, because the quorum may need their volumes. This also ends a
    // hibernation.
    scale::up(world)
        .or_else(|| replace_stuck(world))
        .or_else(|| restore_replicas(world))
}

/// A pod that can't start from an old template would never see the one that fixes it, because a rolling update waits
/// for ready pods. It runs no process, so no member is lost with it, unless its claim goes too.
fn replace_stuck(world: &World) -> Option<Action> {
    let is_stuck = |pod: &Pod| !pod.is_current && pod.is_down() && (world.rolls_out || pod.is_stuck);
    let mut pods = world
        .slots
        .iter()
        .filter(|(_, slot)| !slot.is_claim_deleted())
        .filter_map(|(ordinal, slot)| Some((*ordinal, slot.pod.as_ref()?)));
    let (ordinal, pod) = pods.find(|(_, pod)| is_stuck(pod))?;
    Some(Action::DeletePod {
        ordinal,
        uid: pod.uid.clone(),
    })
}

/// The user has scaled down while the controller was unavailable, and the pods took the quorum with them. Their volumes
/// are still there, so the controller raises `replicas` until they are a quorum again. Then it removes the members, and
/// lowers the number to what the user wants.
fn restore_replicas(world: &World) -> Option<Action> {
    let needed = match &world.table {
        Membership::Unconfirmed(members) => replicas_for_quorum(world, members)?,
        // The founders found the cluster only together.
        _ if is_being_founded(world) => world.founders,
        _ => return None,
    };
    raise_replicas(world, needed)
}

pub(super) fn raise_replicas(world: &World, needed: u32) -> Option<Action> {
    (needed > world.replicas).then(|| Action::Scale {
        from: world.replicas,
        to: needed,
        note: match world.owner {
            Owner::User { .. } => Some(world.desired()),
            Owner::Controller { .. } => None,
        },
    })
}

/// The smallest number of pods with a quorum. `None` if the volumes that are left are not enough for one.
fn replicas_for_quorum(world: &World, members: &[Member]) -> Option<u32> {
    let voters = members.iter().filter(|member| !member.is_learner);
    let needed = majority(voters.clone().count());
    let mut missing = Vec::new();
    let mut present = 0;
    for ordinal in voters.filter_map(|voter| voter.ordinal) {
        let slot = world.slots.get(&ordinal);
        let has_pod = slot.is_some_and(|slot| slot.pod.is_some());
        if !slot.is_some_and(has_data) {
            continue;
        }
        if ordinal < Ordinal(world.replicas) || has_pod {
            present += 1;
        } else {
            missing.push(ordinal);
        }
    }
    missing.sort_unstable();
    match needed.checked_sub(present) {
        None | Some(0) => Some(world.replicas),
        Some(lacking) => missing.get(lacking - 1).map(|ordinal| ordinal.0 + 1),
    }
}

/// Whether a member may still have its data. Without a claim, they live as long as the pod.
fn has_data(slot: &Slot) -> bool {
    let is_kept = match &slot.claim {
        Some(claim) => !claim.is_lost && !claim.is_deleting,
        None => slot.pod.is_some(),
    };
    is_kept && !matches!(slot.member_state, MemberState::Waiting { .. } | MemberState::Corrupt)
}

/// Whether a founder waits for others that have no pod.
fn is_being_founded(world: &World) -> bool {
    let waits = |slot: &Slot| slot.member_state == MemberState::Waiting { lost_disk: false };
    world.records.cluster.is_none() && world.table == Membership::Unknown && world.slots.values().any(waits)
}
