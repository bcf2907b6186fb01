//! Replaces the data of a broken member, in place: it keeps its pod name and its peer URL.
//!
//! ```text
//!   record ─► remove the member ─► new volume, if the old one is lost ─► add a learner ─► promote it
//!   record ─► disarm CORRUPT, if the data only differ: the member takes a copy of the leader's
//! ```
//!
//! The record comes first, so that a crash can't hide a repair from the limit for an hour. Some fault that breaks one
//! member after another thus stops early.

use super::cluster::{Cluster, DataFault};
use super::{Action, moves, scale};
use crate::facts::{Ordinal, World};

/// Goes on with members that have been removed.
pub(super) fn finish(cluster: &Cluster<'_>) -> Option<Action> {
    let is_listed = |id| cluster.members.iter().any(|member| member.id == id);
    let is_under_way = cluster.world.records.repairs.iter().any(|id| !is_listed(*id));
    renew_volume(cluster).or_else(|| is_under_way.then(|| scale::add(cluster)).flatten())
}

/// Deletes the claim of a lost or vacated volume that no member needs, so that the StatefulSet creates a new one.
fn renew_volume(cluster: &Cluster<'_>) -> Option<Action> {
    let world = cluster.world;
    let is_free = |ordinal: Ordinal| world.members().iter().all(|member| member.ordinal != Some(ordinal));
    let slots = world.slots.range(..Ordinal(world.replicas));
    let mut lost = slots.filter_map(|(ordinal, slot)| {
        let claim = slot
            .claim
            .as_ref()
            .filter(|claim| claim.is_lost || moves::is_vacated(cluster, claim))?;
        is_free(*ordinal).then_some((*ordinal, claim, slot.pod.as_ref()))
    });
    lost.find_map(|(ordinal, claim, pod)| {
        if !claim.is_deleting {
            let uid = claim.uid.clone();
            return Some(Action::DeleteClaim { ordinal, uid });
        }
        // Kubernetes keeps a claim while a pod with a Node uses it.
        let pod = pod.filter(|pod| pod.node.is_some() && !pod.is_stopping())?;
        let uid = pod.uid.clone();
        Some(Action::DeletePod { ordinal, uid })
    })
}

pub(super) fn begin(cluster: &Cluster<'_>) -> Option<Action> {
    let records = &cluster.world.records.repairs;
    cluster.desired().find_map(|(member, ..)| {
        let data_fault = cluster.data_fault(member)?;
        let is_recorded = records.contains(&member.id);
        let (is_safe, repair) = match data_fault {
            // The member restarts with its copy.
            DataFault::Differs => (cluster.may_restart(member, Cluster::votes), Action::Disarm(member.id)),
            DataFault::LostDisk | DataFault::LostVolume | DataFault::Unreadable => {
                (cluster.may_remove(member), Action::Remove(member.id))
            }
        };
        match is_safe && (is_recorded || has_budget(cluster.world)) {
            true if is_recorded => Some(repair),
            true => Some(Action::RecordRepair(member.id)),
            false => None,
        }
    })
}

pub(super) fn has_budget(world: &World) -> bool {
    world.records.repairs.len() < usize::try_from(world.repairs_max).unwrap_or(usize::MAX)
}
