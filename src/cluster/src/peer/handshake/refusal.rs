//! Decides whether a peer's refusal stops this member. The peer may belong to another history with the same ids, so its
//! refusal alone never stops a member that is part of a majority.

/// The state of this member when a peer refuses it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Facts {
    /// This member has served or was restored, so it has data to lose.
    pub has_data: bool,
    pub is_restored: bool,
    /// This member's own log has its removal.
    pub has_applied_removal: bool,
    /// This member has a leader, and that is not the peer.
    pub has_other_leader: bool,
    /// The voters that do not refuse this member are too few for a quorum.
    pub is_outvoted: bool,
    /// The peer has refused for longer than an election takes.
    pub persists: bool,
    /// Whether the peer has shown that it is of this history. `None`: it runs an earlier release, which can't.
    pub shares_history: Option<bool>,
}

impl Facts {
    /// Whether to believe that the cluster has removed this member.
    pub fn prove_removal(self) -> bool {
        let is_credible = self
            .shares_history
            .unwrap_or(!self.is_restored && (self.is_outvoted || self.persists));
        self.has_applied_removal || !self.has_other_leader && (is_credible || !self.has_data)
    }

    /// Whether to believe that this member has lost the data directory that the cluster knows.
    pub fn prove_lost_disk(self) -> bool {
        !self.has_data || self.is_outvoted && !self.is_restored
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(change: impl FnOnce(&mut Facts)) -> Facts {
        let mut facts = Facts {
            has_data: true,
            ..Facts::default()
        };
        change(&mut facts);
        facts
    }

    #[test]
    fn one_peer_does_not_stop_a_member_of_a_majority() {
        for shares in [None, Some(false), Some(true)] {
            let facts = with(|facts| {
                facts.has_other_leader = true;
                facts.persists = true;
                facts.shares_history = shares;
            });
            assert!(!facts.prove_removal() && !facts.prove_lost_disk());
        }
    }

    #[test]
    fn the_old_cluster_does_not_stop_a_restored_member() {
        for shares in [None, Some(false)] {
            let facts = with(|facts| {
                facts.is_restored = true;
                facts.is_outvoted = true;
                facts.shares_history = shares;
            });
            assert!(!facts.prove_removal() && !facts.prove_lost_disk());
        }
    }

    #[test]
    fn a_member_that_was_down_learns_of_its_removal() {
        assert!(with(|facts| facts.shares_history = Some(true)).prove_removal());
        assert!(
            with(|facts| facts.persists = true).prove_removal(),
            "from an earlier release"
        );
        assert!(
            !with(|_| {}).prove_removal(),
            "its majority may still be electing a leader"
        );
    }
}
