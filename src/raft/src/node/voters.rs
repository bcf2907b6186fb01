//! Who votes. The members table says who should, and raft's membership follows it later. Everything that shows or
//! counts voters asks here.
//!
//! The answers come from the applied membership. So they are committed, and a read barrier makes them current.

use super::Node;
use crate::types::Membership;
use quorate_store::tables::members::quorum_checks::is_started;
use quorate_types::MemberId;
use quorate_types::proto::etcdserverpb::Member;

impl Node {
    /// The members, as clients see them.
    pub fn members(&self) -> Vec<Member> {
        self.with_true_roles(self.shared.store.members())
    }

    /// Turns the rows of voters that have started and still wait for their vote into those of learners. A member that
    /// has never started keeps the role that it was added with, because clients of etcd expect that.
    pub fn with_true_roles(&self, mut members: Vec<Member>) -> Vec<Member> {
        for member in &mut members {
            member.is_learner |= is_started(member) && !self.has_vote(member.id);
        }
        members
    }

    /// Whether a member is a learner, or still waits for its vote.
    pub fn is_learner(&self, member: u64) -> bool {
        !self.has_vote(member) && self.shared.store.member(MemberId(member)).is_some()
    }

    pub fn has_vote(&self, member: u64) -> bool {
        has_vote(&self.shared.applied_membership.borrow(), member)
    }

    /// Returns false if the node stops first. The caller sets the time limit.
    pub async fn wait_for_vote(&self, member: u64) -> bool {
        let mut membership = self.shared.applied_membership.clone();
        membership.wait_for(|now| has_vote(now, member)).await.is_ok()
    }
}

/// A joint membership still needs a majority of the old voters, so a new one can't stand in for any of them yet.
fn has_vote(membership: &Membership, member: u64) -> bool {
    membership
        .get_joint_config()
        .iter()
        .all(|voters| voters.contains(&member))
}
