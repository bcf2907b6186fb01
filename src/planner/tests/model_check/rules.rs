//! The decisions under test: everything in the controller that deletes a volume or lets pods found a cluster.

use std::time::Duration;

use quorate_planner::facts::{Ordinal, World};
use quorate_planner::plan::{self, Action, ConditionType};
use quorate_planner::volumes;

#[derive(Clone, Copy)]
pub struct Rules {
    pub decide: fn(&World) -> Option<Action>,
    /// The founders of a new StatefulSet, from the requested number and the claims that exist.
    pub founders: fn(u32, &[Ordinal]) -> u32,
    /// Whether a Node that has been missing for this long counts as lost.
    pub is_node_lost: fn(Duration) -> bool,
    /// The claims own the binding. The tests against the API check that the controller makes it so.
    pub claims_own_binding: bool,
    /// For a cluster in which the controller has nothing to do.
    pub is_ready: fn(&World) -> bool,
    /// Whether a retained volume without a claim may be deleted.
    pub may_release: fn(&World) -> bool,
}

pub const REAL: Rules = Rules {
    decide: plan::decide,
    founders: volumes::founders,
    is_node_lost: volumes::is_node_lost,
    claims_own_binding: true,
    is_ready,
    may_release: plan::is_complete,
};

/// The planner's part of the condition `Ready`.
fn is_ready(world: &World) -> bool {
    plan::conditions(world, None)
        .iter()
        .all(|condition| match condition.kind {
            ConditionType::Available => condition.is_true,
            ConditionType::Progressing | ConditionType::Degraded => !condition.is_true,
            ConditionType::AtRisk => true,
        })
}
