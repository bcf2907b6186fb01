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
//! In a cluster of five the leader queries two followers, and so on. If their responses don't suffice, openraft queries
//! all voters.

use crate::handle::{RaftHandle, read_state};
use crate::peer::{Lane, Network, Request, Response};
use crate::types::{TypeConfig, position};
use openraft::async_runtime::WatchReceiver;
use openraft::error::{Fatal, RaftError};
use openraft::{ReadPolicy, ServerState};
#[cfg(feature = "planted")]
use quorate_store::planted_bugs::{self, Bug};
use quorate_types::proto::quorate::peer::ReadIndex;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// If a follower has not responded after this time, it may be slow, and all voters are queried.
const FOLLOWER_TIMEOUT: Duration = Duration::from_millis(10);

pub(super) enum ReadIndexResult {
    Position(u64),
    /// No leader is known, or the leader could not make sure that it still leads.
    Unconfirmed,
    Stopped,
}

/// The position of the last committed entry, if this member leads `term` and is a quorum together with `others`. Their
/// last votes must be of that term as well.
pub async fn committed(raft: &RaftHandle, term: u64, others: Vec<u64>) -> Result<Option<u64>, Fatal<TypeConfig>> {
    let found = read_state(raft, move |state| {
        let vote = state.vote_ref();
        let leader = vote.leader_id.voted_for;
        // The vote alone does not suffice. It is stored and still there after a restart, when the committed position
        // may be unknown.
        if state.server_state != ServerState::Leader || !vote.committed || vote.leader_id.term != term {
            return None;
        }
        // Until a leader has committed an entry of its own term, it does not know which earlier entries are committed.
        let last = state.local_committed().filter(|last| last.leader_id.term == term)?;
        let has_voted = |member: &&u64| **member == leader || others.contains(*member);
        let voters = state.membership_state.effective().membership().get_joint_config();
        let is_quorum = voters
            .iter()
            .all(|voters| voters.iter().filter(has_voted).count() > voters.len() / 2);
        is_quorum.then(|| position(last.index))
    });
    found.await
}

/// The handles with which the leader reaches the other voters.
pub(super) struct Quorum {
    pub member: u64,
    pub raft: RaftHandle,
    pub network: Arc<dyn Network>,
    /// The follower that is queried first. It changes after each round in which the first followers did not suffice.
    pub rotation: usize,
}

impl Quorum {
    pub async fn read_index(&mut self, term: u64) -> ReadIndexResult {
        let result = {
            let mut some = pin!(self.confirm_with_majority(term));
            match tokio::time::timeout(FOLLOWER_TIMEOUT, &mut some).await {
                Ok(Some(result)) => return result,
                Ok(None) => self.confirm_with_all().await,
                Err(_) => tokio::select! {
                    Some(result) = some => result,
                    result = self.confirm_with_all() => result,
                },
            }
        };
        self.rotation = self.rotation.wrapping_add(1);
        result
    }

    async fn confirm_with_all(&self) -> ReadIndexResult {
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => ReadIndexResult::Position(position(linearizer.read_log_id().index())),
            Err(RaftError::Fatal(_)) => ReadIndexResult::Stopped,
            Err(RaftError::APIError(_)) => ReadIndexResult::Unconfirmed,
        }
    }

    /// `None`: their responses don't suffice, and all voters have to be queried.
    async fn confirm_with_majority(&self, term: u64) -> Option<ReadIndexResult> {
        let mut others: Vec<u64> = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.voter_ids().collect()
        };
        let needed = others.len() / 2;
        others.retain(|voter| *voter != self.member);
        let first = self.rotation % others.len().max(1);
        others.rotate_left(first);
        others.truncate(needed);
        let replies: Vec<_> = others
            .iter()
            .map(|to| {
                let request = Request::ReadIndex(ReadIndex::default());
                self.network.call(*to, Lane::Control, request)
            })
            .collect();
        for reply in replies {
            match reply.await {
                Ok(Ok(Response::ReadIndex(response))) if response.voted == term => {}
                #[cfg(feature = "planted")]
                Ok(Ok(Response::ReadIndex(_))) if planted_bugs::is(Bug::OtherVoteCounted) => {}
                _ => return None,
            }
        }
        match committed(&self.raft, term, others).await {
            Ok(upto) => upto.map(ReadIndexResult::Position),
            Err(_) => Some(ReadIndexResult::Stopped),
        }
    }
}
