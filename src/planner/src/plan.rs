//! Decides what the controller does next: the facts of one round in, at most one action out.
//!
//! ```text
//!   paused ─► restore or recovery ─┐
//!             ┌────────────────────┘
//!             0 members wanted ─► no quorum ─► a quorum has confirmed the members:
//!                 │                  │           repair ─► scale down ─► promote ─► roll out ─► scale up ─► move
//!                 └ stop all pods    └ only give pods back that the quorum lacks
//! ```
//!
//! The first step in this order that has something to do decides. A step that has to wait for a pod or a member does
//! nothing, so it never holds up those after it.
//!
//! Invariants, which the search in `tests/model_check` checks:
//! * no action costs the cluster its quorum;
//! * a member is removed only if the user wants fewer members, if its data are certainly lost or corrupt, or to move it
//!   while all others serve;
//! * a volume is deleted only while a quorum serves, and only if it is lost or the controller has removed its member;
//! * two lineages never both accept writes, and no data are replaced without consent for those data;
//! * no state is kept between rounds. A crash after any action, old facts and lost responses cost only time.
//!
//! * [`cluster`] — the serving members, the leader, and the losses that the quorum survives;
//! * [`quorum`] — without a quorum; [`repair`], [`scale`], [`rollout`], [`moves`], [`disruption_budget`],
//!   [`pvc_deletion`] — with one;
//! * [`tasks`] — restores and recoveries;
//! * [`conditions`], [`problems`], [`outage`] — the texts of the status.

mod action;
mod cluster;
mod conditions;
mod disruption_budget;
mod moves;
mod outage;
mod problems;
mod pvc_deletion;
mod quorum;
mod repair;
mod rollout;
mod scale;
mod tasks;

pub use self::action::{Action, TaskAction};
pub use self::conditions::{Condition, ConditionType, conditions};
pub use self::moves::crowded_node;
pub use self::pvc_deletion::{is_complete, members_with_data};
pub use self::tasks::Update;

use self::cluster::{Cluster, State};
use crate::facts::World;

type Step = fn(&Cluster<'_>) -> Option<Action>;

/// In the order of their priority.
const STEPS: [Step; 13] = [
    bind,
    // Before the number of members changes.
    disruption_budget::tighten,
    pvc_deletion::unmark,
    repair::finish,
    repair::begin,
    scale::down,
    scale::promote,
    rollout::next,
    |cluster| scale::up(cluster.world),
    scale::add,
    moves::begin,
    disruption_budget::loosen,
    pvc_deletion::delete,
];

/// The caller writes the updates first, and skips the action if one fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The status of each restore and recovery that has not ended.
    pub updates: Vec<Update>,
    /// `None`: all is as wanted, or the controller has to wait; [`conditions`] says for what.
    pub action: Option<Action>,
}

pub fn plan(world: &World) -> Plan {
    if world.is_paused {
        let updates = tasks::paused(world);
        return Plan { updates, action: None };
    }
    let (updates, action) = tasks::advance(world);
    let action = action
        .map(Action::Task)
        .or_else(|| tasks::restrain(world, change_members(world)))
        .or_else(|| tasks::clean_up(world).map(Action::Task));
    Plan { updates, action }
}

/// The action of [`plan`].
pub fn decide(world: &World) -> Option<Action> {
    plan(world).action
}

fn change_members(world: &World) -> Option<Action> {
    match State::of(world) {
        State::ScaledToZero => scale::to(world, 0),
        State::NoQuorum => quorum::regain(world),
        State::Denied(_) => scale::up(world),
        State::OtherCluster { .. } | State::Split(_) => None,
        State::Running(cluster) => STEPS.iter().find_map(|step| step(&cluster)),
    }
}

/// The first confirmed response tells which cluster the pods have founded. From then on they may found no other.
fn bind(cluster: &Cluster<'_>) -> Option<Action> {
    let is_bound = cluster.world.records.cluster.is_some();
    (!is_bound).then_some(Action::Bind(cluster.id))
}

#[cfg(test)]
mod tests;
