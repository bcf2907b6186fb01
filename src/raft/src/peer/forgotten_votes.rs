//! Keeps a member on an older disk from resuming an election that it has forgotten.
//!
//! A peer that rejects a request responds with its own vote, and openraft adopts a higher one. If that vote is for this
//! member, openraft takes it for its own. It then stays the candidate or leader of an earlier term under the later vote,
//! and panics when it wins.

use crate::log_store::VotedTerm;
use crate::types::{TypeConfig, Vote};
use openraft::raft::{AppendError, AppendResult};
use quorate_store::planted;

/// Corrects the votes in the responses of one peer.
#[derive(Clone)]
pub(super) struct ForgottenVotes {
    pub own: u64,
    pub peer: u64,
    pub voted: VotedTerm,
}

impl ForgottenVotes {
    /// Replaces a vote for this member in a term that it has never begun. A vote for the peer makes it a follower in
    /// that term. It counts in no election, because the peer has voted for this member and is no candidate.
    pub fn disown(&self, vote: Vote) -> Vote {
        let term = vote.leader_id.term;
        let is_forgotten = vote.leader_id.voted_for == self.own && term > self.voted.term();
        if is_forgotten && !planted!(ForgottenVoteResumed) {
            return Vote::new(term, self.peer);
        }
        vote
    }

    pub fn disown_in(&self, result: AppendResult<TypeConfig>) -> AppendResult<TypeConfig> {
        match result {
            Err(AppendError::HigherVote(vote)) => Err(AppendError::HigherVote(self.disown(vote))),
            other => other,
        }
    }
}
