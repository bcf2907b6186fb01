//! Makes sure that this member still leads, with requests to as few other members as possible.
//!
//! Each member knows the newest term in which it has voted. Suppose that at some moment after a read began, a quorum
//! had voted in no later term than the leader's. Then no later leader had been elected before that read, because it
//! would have needed one of those votes. So the leader has committed all that the read may ask for. This does not
//! depend on any clock.
//!
//! ```text
//!   read at a follower:  follower ── "my last vote is of term 7" ──► leader of 7: with mine that is a quorum of three
//!   read at the leader:  leader ───── "and yours?" ──► a follower ── "of term 7" ──► leader
//! ```
//!
//! In a cluster of five the leader queries two followers, and so on. If they don't respond soon, it queries all voters.
//!
//! Only responses to these queries count. The acknowledgement of an append may have been under way since before an
//! election.

use super::future_set::FutureSet;
use crate::handle::{RaftHandle, read_state};
use crate::peer::{Lane, Network, Request, Response};
use crate::types::{TypeConfig, position};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use parking_lot::Mutex;
use quorate_store::planted;
use quorate_types::proto::quorate::peer::ReadIndex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// If a follower has not responded after this time, it may be slow, and all voters are queried.
const FOLLOWER_TIMEOUT: Duration = Duration::from_millis(10);

/// Pause before a voter is queried again, if it was unreachable or has voted in another term.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

pub(super) enum ReadIndexResult {
    Position(u64),
    /// No leader is known, or the leader could not make sure that it still leads.
    Unconfirmed,
    Stopped,
}

/// What the votes of some members prove.
pub(super) enum Tally {
    /// This member still leads, and has committed the log up to this position.
    Committed(u64),
    /// The members are no quorum of these voters.
    NoQuorum { voters: Vec<u64> },
    /// This member does not lead the term, or does not know yet what is committed.
    NotLeading,
}

/// Counts this member and `others` as votes for the leader of `term`. The last votes of `others` must be of that term.
pub(super) async fn tally(raft: &RaftHandle, term: u64, others: Vec<u64>) -> Result<Tally, Fatal<TypeConfig>> {
    let tally = read_state(raft, move |state| {
        let vote = state.vote_ref();
        let leader = vote.leader_id.voted_for;
        // The vote alone does not suffice. It is stored and still there after a restart, when the committed position
        // may be unknown.
        if state.server_state != ServerState::Leader || !vote.committed || vote.leader_id.term != term {
            return Tally::NotLeading;
        }
        // Until a leader has committed an entry of its own term, it does not know which earlier entries are committed.
        let Some(last) = state.local_committed().filter(|last| last.leader_id.term == term) else {
            return Tally::NotLeading;
        };
        let has_voted = |member: &&u64| **member == leader || others.contains(*member);
        let membership = state.membership_state.effective().membership();
        let is_quorum = membership
            .get_joint_config()
            .iter()
            .all(|voters| voters.iter().filter(has_voted).count() > voters.len() / 2);
        if is_quorum {
            return Tally::Committed(position(last.index));
        }
        let voters = membership.voter_ids().collect();
        Tally::NoQuorum { voters }
    });
    tally.await
}

/// The handles with which the leader reaches the other voters.
pub(super) struct Quorum {
    pub member: u64,
    pub raft: RaftHandle,
    pub network: Arc<dyn Network>,
    /// The followers that confirmed the last round. The next round queries them first.
    pub responsive: Mutex<Vec<u64>>,
}

impl Quorum {
    /// Queries voters until a quorum has confirmed that this member leads `term`. The caller sets the time limit.
    pub async fn read_index(&self, term: u64) -> ReadIndexResult {
        let mut queried = self.fewest_followers();
        let query = |voter| wait_for_vote(&*self.network, voter, term);
        let mut responses = FutureSet::new();
        for voter in &queried {
            responses.push(query(*voter));
        }
        let mut confirmed = Vec::new();
        let first_responses = async {
            while let Some(voter) = responses.next().await {
                confirmed.push(voter);
            }
        };
        // After the timeout, the loop below queries the other voters.
        let _ = timeout(FOLLOWER_TIMEOUT, first_responses).await;
        loop {
            let voters = match tally(&self.raft, term, confirmed.clone()).await {
                Ok(Tally::Committed(upto)) => {
                    *self.responsive.lock() = confirmed;
                    return ReadIndexResult::Position(upto);
                }
                Ok(Tally::NoQuorum { voters }) => voters,
                Ok(Tally::NotLeading) => return ReadIndexResult::Unconfirmed,
                Err(_) => return ReadIndexResult::Stopped,
            };
            if planted!(OldAckCounted) {
                return self.read_index_by_any_acknowledgement().await;
            }
            for voter in voters {
                if voter != self.member && !queried.contains(&voter) {
                    queried.push(voter);
                    responses.push(query(voter));
                }
            }
            match responses.next().await {
                Some(voter) => confirmed.push(voter),
                None => return ReadIndexResult::Unconfirmed,
            }
        }
    }

    /// Just enough followers to form a quorum with this member.
    fn fewest_followers(&self) -> Vec<u64> {
        let mut voters = self.voters();
        let needed = voters.len() / 2;
        voters.retain(|voter| *voter != self.member);
        let responsive = self.responsive.lock();
        voters.sort_by_key(|voter| !responsive.contains(voter));
        voters.truncate(needed);
        voters
    }

    /// Like openraft's `voter_ids`, whose temporary sets would cost each round about 2,000 instructions.
    fn voters(&self) -> Vec<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let configs = metrics.membership_config.membership().get_joint_config();
        let mut voters: Vec<u64> = configs.iter().flatten().copied().collect();
        voters.sort_unstable();
        voters.dedup();
        voters
    }

    /// Only for the planted bug `OldAckCounted`.
    async fn read_index_by_any_acknowledgement(&self) -> ReadIndexResult {
        let mut metrics = self.raft.data_metrics();
        let before = metrics.borrow_watched().last_quorum_acked;
        while metrics.changed().await.is_ok() {
            let now = metrics.borrow_watched();
            if now.last_quorum_acked != before {
                let committed = now.last_quorum_acked.and(now.cluster_committed);
                return committed.map_or(ReadIndexResult::Unconfirmed, |id| {
                    ReadIndexResult::Position(position(id.index))
                });
            }
        }
        ReadIndexResult::Stopped
    }
}

/// Returns `voter` when it has responded that its last vote is of `term`.
async fn wait_for_vote(network: &dyn Network, voter: u64, term: u64) -> u64 {
    loop {
        let request = Request::ReadIndex(ReadIndex::default());
        match network.call(voter, Lane::Control, request).await {
            Ok(Ok(Response::ReadIndex(response))) if response.voted == term => return voter,
            Ok(Ok(Response::ReadIndex(_))) if planted!(OtherVoteCounted) => return voter,
            _ => sleep(RETRY_INTERVAL).await,
        }
    }
}
