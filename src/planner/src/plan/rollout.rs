//! Replaces pods that have an old revision: those that serve nothing first, then followers, the leader last. The next
//! one follows only when the last has caught up.
//!
//! A StatefulSet would begin with the highest ordinal, even if another member is down.

use super::Action;
use super::cluster::Cluster;
use crate::facts::{Member, Ordinal, Pod, Slot, World};

pub(super) fn next(cluster: &Cluster<'_>) -> Option<Action> {
    let world = cluster.world;
    if !world.rolls_out {
        return None;
    }
    // A pod on a Node that is not ready can't be replaced before the Node is back.
    let is_within_reach = |pod: &Pod| pod.unready_node().is_none();
    // Only the user may end a pod that takes its member's data along.
    let keeps_data = |ordinal: Ordinal| {
        cluster
            .at(ordinal)
            .is_none_or(|member| !cluster.is_claim_deleted(member))
    };
    let pods = old_pods(world).filter(|(ordinal, pod)| is_within_reach(pod) && keeps_data(*ordinal));
    let pods: Vec<_> = pods.collect();
    let serves_nothing = |(ordinal, pod): &&(Ordinal, &Pod)| cluster.at(*ordinal).is_none() || pod.is_down();
    if let Some((ordinal, pod)) = pods.iter().find(serves_nothing) {
        return Some(delete(*ordinal, pod));
    }
    if !last_has_caught_up(cluster) {
        return None;
    }
    let voters = pods.iter().rev().filter_map(|(ordinal, pod)| {
        let member = cluster.at(*ordinal).filter(|member| !member.is_learner)?;
        Some((member, delete(*ordinal, pod)))
    });
    // Without knowing who leads, the wrong one could be next.
    let leader = cluster.leader?;
    let is_whole = |member: &Member| cluster.is_steady(member) && cluster.slot(member).is_none_or(sidecars_are_ready);
    let order = |member: &Member| (member.id == leader, is_whole(member));
    let (member, delete) = voters.min_by_key(|(member, _)| order(member))?;
    if !cluster.is_full(member) && full_with_new_template(cluster).is_some() {
        return None;
    }
    let others_are_steady = || {
        let mut others = cluster
            .voters()
            .filter(|other| other.id != member.id && other.ordinal.is_some());
        others.all(|other| cluster.is_steady(other))
    };
    // The broken member may be the one that the new template fixes, so it does not wait for others.
    if !cluster.may_restart(member, Cluster::is_steady) || cluster.is_steady(member) && !others_are_steady() {
        return None;
    }
    if member.id != leader || cluster.voters().count() == 1 {
        return Some(delete);
    }
    let is_current = |slot: &Slot| slot.pod.as_ref().is_some_and(|pod| pod.is_current);
    cluster.hand_over(member, is_current, delete)
}

/// Pods that were created from an older template. Those that are being deleted come back with the newest.
pub(super) fn old_pods(world: &World) -> impl Iterator<Item = (Ordinal, &Pod)> {
    let slots = world.slots.range(..Ordinal(world.desired()));
    let pods = slots.filter_map(|(ordinal, slot)| Some((*ordinal, slot.pod.as_ref()?)));
    pods.filter(|(_, pod)| !pod.is_current && !pod.is_stopping())
}

/// A pod that refuses writes since it has the newest template, as with a quota below the data.
pub(super) fn full_with_new_template(cluster: &Cluster<'_>) -> Option<Ordinal> {
    let is_current = |slot: &Slot| slot.pod.as_ref().is_some_and(|pod| pod.is_current);
    let mut members = cluster.desired();
    let (_, ordinal, _) = members.find(|(member, _, slot)| is_current(slot) && cluster.is_full(member))?;
    Some(ordinal)
}

/// Whether all voters that already run with the newest template serve and stay.
fn last_has_caught_up(cluster: &Cluster<'_>) -> bool {
    let is_old = |slot: &Slot| {
        slot.pod
            .as_ref()
            .is_some_and(|pod| !pod.is_current && !pod.is_stopping())
    };
    let mut voters = cluster.desired().filter(|(member, ..)| !member.is_learner);
    voters.all(|(member, _, slot)| is_old(slot) || cluster.is_steady(member) && sidecars_are_ready(slot))
}

fn sidecars_are_ready(slot: &Slot) -> bool {
    slot.pod.as_ref().is_none_or(|pod| pod.unready_sidecar.is_none())
}

fn delete(ordinal: Ordinal, pod: &Pod) -> Action {
    let uid = pod.uid.clone();
    Action::DeletePod { ordinal, uid }
}
