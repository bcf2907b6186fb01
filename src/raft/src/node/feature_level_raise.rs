//! Raises the cluster's feature level, see [`crate::feature_levels`].

use super::{Node, Shared};
use crate::proposer::ProposeError;
use quorate_store::command::Command;
use quorate_types::proto::quorate::LevelRaise;

impl Node {
    /// Whether commands of this feature level may be proposed, now or after [`Node::reach_level`].
    pub fn can_reach_level(&self, level: u32) -> bool {
        let Shared { store, levels, .. } = &*self.shared;
        store.level() >= level || levels.all_have(level, self.shared.identity.member)
    }

    /// Whether a present member has reported a lower level. A member that has not reported yet does not count.
    pub fn has_member_below(&self, level: u32) -> bool {
        self.shared.levels.has_member_below(level)
    }

    /// Raises the cluster's feature level if necessary. Returns false if a member can't apply such commands, or has not
    /// reported yet that it can. The caller sets the time limit.
    pub async fn reach_level(&self, level: u32) -> Result<bool, ProposeError> {
        if self.shared.store.level() >= level {
            return Ok(true);
        }
        if !self.can_reach_level(level) {
            return Ok(false);
        }
        self.propose(&Command::LevelRaise(LevelRaise { level })).await?;
        Ok(self.shared.store.level() >= level)
    }
}
