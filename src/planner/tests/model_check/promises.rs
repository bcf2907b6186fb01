//! What must be true of the cluster whenever the controller calls it ready, or releases a volume.

use quorate_planner::facts::{Alarm, World};

use crate::model::Model;
use crate::observer::id;
use crate::rules::Rules;

/// `is_idle`: the controller has decided on no action for this world.
pub fn check(rules: &Rules, model: &Model, world: &World, is_idle: bool) -> Result<(), &'static str> {
    let is_whole = model.has_quorum() && (0..model.desired()).all(|ordinal| model.has_all_writes(ordinal));
    if !is_whole && (rules.may_release)(world) {
        return Err("a volume is released while a member lacks writes");
    }
    if !is_idle || !(rules.is_ready)(world) {
        return Ok(());
    }
    if !is_whole {
        return Err("it is ready while a member does not serve");
    }
    // Neither changes what the model does next, so they need no states of their own.
    for alarm in (0..model.desired()).flat_map(|ordinal| [Alarm::Full(id(ordinal)), Alarm::NoSpace(id(ordinal))]) {
        let mut full = world.clone();
        full.alarms.insert(alarm);
        if (rules.is_ready)(&full) {
            return Err("it is ready while a member refuses writes");
        }
    }
    // All pods of the model share one Node.
    let spreadable = World {
        has_free_node: true,
        ..world.clone()
    };
    if model.voters() >= 3 && (rules.is_ready)(&spreadable) {
        return Err("it is ready while one Node holds the quorum without need");
    }
    Ok(())
}
