//! The disruption budget: how many members must stay when Nodes are drained.
//!
//! `minAvailable` is a number, because Kubernetes would compute a share from the pods that are left. It is raised
//! before members are added, and lowered after they are removed.

use super::Action;
use super::cluster::{Cluster, majority};

pub(super) fn tighten(cluster: &Cluster<'_>) -> Option<Action> {
    change(cluster).filter(|(now, needed)| needed > now).map(set)
}

pub(super) fn loosen(cluster: &Cluster<'_>) -> Option<Action> {
    change(cluster).filter(|(now, needed)| needed < now).map(set)
}

fn set((_, needed): (u32, u32)) -> Action {
    Action::SetMinAvailable(needed)
}

/// `minAvailable` as it is and as it should be. `None` if the user wants no budget.
fn change(cluster: &Cluster<'_>) -> Option<(u32, u32)> {
    let now = cluster.world.min_available?;
    let desired = usize::try_from(cluster.world.desired()).unwrap_or(usize::MAX);
    let members = cluster.voters().count().max(desired);
    // One or two members can't lose any, so a budget would only block the drain for good. But a pod whose claim is deleted
    // would not come back with its data.
    let may_pause = members < 3 && !cluster.voters().any(|voter| cluster.is_claim_deleted(voter));
    let needed = if may_pause { 0 } else { majority(members) };
    Some((now, u32::try_from(needed).unwrap_or(u32::MAX)))
}
