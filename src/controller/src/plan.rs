//! Decides what the controller does next: the facts of one round in, at most one action out.
//!
//! ```text
//!   paused ─► 0 members wanted ─► no quorum ─► a quorum has confirmed the members:
//!                 │                  │           repair ─► scale down ─► promote ─► roll out ─► scale up
//!                 └ stop all pods    └ only give pods back that the quorum lacks
//! ```
//!
//! The first step in this order that has something to do decides. A step that has to wait for a pod or a member does
//! nothing, so it never holds up those after it.
//!
//! Invariants, which the search in `tests/worlds` checks:
//! * no action costs the cluster its quorum;
//! * a member is removed only if the user wants fewer members, or if its data are certainly lost or damaged;
//! * a volume is deleted only while a quorum serves, and only if it is lost or the controller has removed its member;
//! * no state is kept between rounds. A crash after any action, old facts and lost answers cost only time.
//!
//! * [`cluster`] — who serves, who leads, and what the quorum survives;
//! * [`quorum`] — without a quorum; [`repair`], [`scale`], [`rollout`], [`budget`], [`claims`] — with one;
//! * [`conditions`], [`trouble`], [`outage`] — what the user reads.

mod action;
mod budget;
mod claims;
mod cluster;
mod conditions;
mod outage;
mod quorum;
mod repair;
mod rollout;
mod scale;
mod trouble;

pub use self::action::Action;
pub use self::conditions::{Condition, Kind, conditions};

use self::cluster::{Cluster, State};
use crate::world::World;

type Step = fn(&Cluster<'_>) -> Option<Action>;

/// In the order of their priority.
const STEPS: [Step; 12] = [
    bind,
    // Before the number of members changes.
    budget::tighten,
    claims::unmark,
    repair::finish,
    repair::begin,
    scale::down,
    scale::promote,
    rollout::next,
    scale::up,
    scale::add,
    budget::loosen,
    claims::delete,
];

/// The next action. `None`: all is as wanted, or the controller has to wait; [`conditions`] says for what.
pub fn decide(world: &World) -> Option<Action> {
    if world.is_paused {
        return None;
    }
    match State::of(world) {
        State::Hibernates => scale::to(world, 0),
        State::NoQuorum => quorum::regain(world),
        State::OtherCluster { .. } | State::Split(_) => None,
        State::Runs(cluster) => STEPS.iter().find_map(|step| step(&cluster)),
    }
}

/// The first confirmed answer tells which cluster the pods have founded. From then on they may found no other.
fn bind(cluster: &Cluster<'_>) -> Option<Action> {
    let is_bound = cluster.world.notes.cluster.is_some();
    (!is_bound).then_some(Action::Bind(cluster.id))
}

#[cfg(test)]
mod tests;
