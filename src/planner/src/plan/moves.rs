//! Gives a healthy member a new volume, with which its pod may go to another Node.
//!
//! ```text
//!   record a repair ─► mark the claim ─► remove the member ─► as for a lost volume, see `repair`
//! ```

use std::collections::BTreeMap;

use super::Action;
use super::cluster::{Cluster, majority};
use crate::facts::{Claim, Ordinal, World};

/// With fewer, one member would have the only copy during the move.
const VOTERS_MIN: usize = 3;

pub(super) fn begin(cluster: &Cluster<'_>) -> Option<Action> {
    let world = cluster.world;
    let (member, ordinal, claim) = cluster.desired().find_map(|(member, ordinal, slot)| {
        let claim = slot.claim.as_ref().filter(|claim| claim.must_move)?;
        Some((member, ordinal, claim))
    })?;
    let voters = cluster.voters().count();
    let is_whole = voters >= VOTERS_MIN && u32::try_from(voters) == Ok(world.desired());
    if !is_whole || !cluster.are_all_steady() {
        return None;
    }
    if !world.records.repairs.contains(&member.id) {
        return super::repair::has_budget(world).then_some(Action::RecordRepair(member.id));
    }
    if claim.leaves != world.history {
        return Some(Action::MarkClaim {
            ordinal,
            uid: claim.uid.clone(),
            leaves: world.history.clone(),
        });
    }
    if cluster.leader == Some(member.id) {
        return cluster.hand_over(member, |_| true, Action::Remove(member.id));
    }
    Some(Action::Remove(member.id))
}

/// For a claim without a member: whether the history that serves has removed that member, and so has all its writes.
pub(super) fn is_vacated(cluster: &Cluster<'_>, claim: &Claim) -> bool {
    claim.must_move && claim.leaves.is_some() && claim.leaves == cluster.world.history && cluster.has_lasting_copy()
}

/// Why a move has not begun.
pub(super) fn waits_for(cluster: &Cluster<'_>) -> Option<String> {
    let mut members = cluster.desired();
    let (_, ordinal, _) = members.find(|(.., slot)| slot.claim.as_ref().is_some_and(|claim| claim.must_move))?;
    Some(format!(
        "{} moves once there are at least {VOTERS_MIN} members, all of them serve, and the limit of repairs allows it",
        cluster.world.pod_name(ordinal)
    ))
}

/// A Node with several voters whose loss would cost the quorum, and its pods.
pub fn crowded_node(world: &World) -> Option<(&str, Vec<Ordinal>)> {
    let voters = world.members().iter().filter(|member| !member.is_learner);
    let count = voters.clone().count();
    let mut nodes: BTreeMap<&str, Vec<Ordinal>> = BTreeMap::new();
    for (ordinal, slot) in &world.slots {
        let node = slot.pod.as_ref().and_then(|pod| pod.node.as_ref());
        if let Some(node) = node.filter(|_| voters.clone().any(|voter| voter.ordinal == Some(*ordinal))) {
            nodes.entry(&node.name).or_default().push(*ordinal);
        }
    }
    nodes
        .into_iter()
        .find(|(_, pods)| pods.len() > 1 && count - pods.len() < majority(count))
}

/// Says so if the quorum depends on one Node without need.
pub(super) fn needless_crowd(cluster: &Cluster<'_>) -> Option<String> {
    let world = cluster.world;
    let could_spread = world.has_free_node && cluster.voters().count() >= VOTERS_MIN;
    let (node, pods) = could_spread.then(|| crowded_node(world))??;
    Some(format!(
        "{} share Node {node}, so its loss costs the quorum, although another Node could take a member. If none moves by \
         itself, make room there, and annotate one of their claims with quorate.io/move=true",
        world.pod_names(&pods)
    ))
}
