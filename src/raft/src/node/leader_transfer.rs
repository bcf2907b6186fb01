//! Transfers leadership: on request, and before the leader stops.
//!
//! openraft takes no writes and sends no heartbeats once a transfer has begun, so a target that can't take over costs
//! an election timeout. The target is therefore a voter that has responded lately and has the whole log. Meanwhile
//! writes wait in the proposer's queue; they are sent to the next leader.

use super::{Node, Shared};
use crate::handle::read_state;
use crate::leadership::LeadershipWatch;
use crate::types::Vote;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

/// Time for a target to win its election, on top of what its disk and the network take. After that, another target is
/// tried.
const TARGET_TIMEOUT: Duration = Duration::from_millis(200);

/// How often the target's progress is checked while it catches up.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Why leadership was not transferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    #[error("this member does not lead")]
    NotLeader,
    #[error("the target is not a voter of the cluster")]
    BadTarget,
    #[error("the target did not take over in time")]
    Timeout,
}

/// A transfer that this member has asked openraft for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transfer {
    term: u64,
    target: u64,
}

impl Node {
    /// Transfers leadership to `target`, within `limit`. Returns at once if the target leads already.
    pub async fn transfer(&self, target: u64, limit: Duration) -> Result<(), TransferError> {
        let shared = &self.shared;
        if !shared.leads() {
            return Err(TransferError::NotLeader);
        }
        if target == shared.identity.member {
            return Ok(());
        }
        if !shared.voters().contains(&target) {
            return Err(TransferError::BadTarget);
        }
        let next_leader = async {
            if let Some(leader) = shared.transfer_to_one_of(&[target]).await {
                return Some(leader);
            }
            // This member has voted, and the election goes on. A slow sync can delay it for any time.
            shared.proposer.set_paused(false);
            let mut leadership = self.leadership();
            let elected = leadership.wait_for(|now| now.leader.is_some()).await;
            elected.ok()?.leader
        };
        let transferred = timeout(limit, next_leader).await;
        shared.proposer.set_paused(false);
        // Another voter may have been elected because the target did not respond.
        match transferred {
            Ok(Some(leader)) if leader == target => Ok(()),
            _ => Err(TransferError::Timeout),
        }
    }

    /// Transfers leadership to any voter that can take it, within `limit`. Returns true if this member no longer leads.
    /// Commands that arrive from now on wait for the next leader.
    pub async fn step_down(&self, limit: Duration) -> bool {
        let shared = &self.shared;
        let own = shared.identity.member;
        let others: Vec<u64> = shared.voters().into_iter().filter(|id| *id != own).collect();
        if !shared.leads() {
            return true;
        }
        if others.is_empty() {
            return false;
        }
        // Add the time that the slowest voter needs, so that distant voters can take over too.
        let slow = others.iter().map(|id| shared.timings.takeover_time(*id)).max();
        let transferred = timeout(limit + slow.unwrap_or_default(), shared.transfer_to_one_of(&others))
            .await
            .is_ok();
        shared.proposer.set_paused(false);
        if !transferred {
            warn!("no voter took over leadership in time");
        }
        transferred
    }
}

impl Shared {
    pub(super) fn voters(&self) -> BTreeSet<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.voter_ids().collect()
    }

    /// Tries the candidates, the one with the longest log first, until this member no longer leads. Returns the new
    /// leader if it is known.
    ///
    /// Writes wait only while a candidate is being tried. When no candidate can be tried, they are proposed as usual.
    /// The caller must call [`Proposer::set_paused`](crate::proposer::Proposer::set_paused) with `false` afterwards,
    /// also when it drops the future.
    pub(super) async fn transfer_to_one_of(&self, candidates: &[u64]) -> Option<u64> {
        let mut leadership = self.view.leadership.subscribe();
        let mut tried = BTreeSet::new();
        loop {
            let connected = self.network.connected(Duration::ZERO);
            let best = candidates
                .iter()
                .copied()
                .filter(|id| {
                    !tried.contains(id) && connected.contains(id) && self.has_responded(*id, self.election_timeout)
                })
                .max_by_key(|id| self.matched(*id));
            let Some(target) = best else {
                // No candidate is left to try: start over, because some may be reachable again.
                tried.clear();
                self.proposer.set_paused(false);
                sleep(POLL_INTERVAL).await;
                if !self.leads() {
                    return leadership.borrow().leader;
                }
                continue;
            };
            tried.insert(target);
            self.proposer.set_paused(true);
            let target_timeout = TARGET_TIMEOUT + self.timings.takeover_time(target);
            let begun = Instant::now();
            while self.last_log().is_some_and(|last| self.matched(target) < last) && begun.elapsed() < target_timeout {
                sleep(POLL_INTERVAL).await;
            }
            info!(target = format_args!("{target:x}"), "transferring leadership");
            let term = leadership.borrow().term;
            *self.last_transfer.lock() = Some(Transfer { term, target });
            if self.raft.trigger().transfer_leader(target).await.is_err() {
                return None;
            }
            if let Ok(leader) = timeout(
                target_timeout,
                wait_for_other_leader(&mut leadership, self.identity.member),
            )
            .await
            {
                return leader;
            }
        }
    }

    /// Ends this leader's term if it has begun a transfer and is the only voter. That happens when the target's removal
    /// is appended just before the transfer begins. No other member would ever campaign, so writes would fail for good.
    ///
    /// openraft can't cancel a transfer, and a leader can't campaign. So this member votes for the target in the next
    /// term, which is always safe, and then wins the term after it.
    pub(super) async fn end_transfer_without_successor(&self) {
        let Some(Transfer { term, target }) = *self.last_transfer.lock() else {
            return;
        };
        let is_same_term = self.view.leadership.borrow().term == term;
        if !is_same_term || !self.voters().iter().eq([&self.identity.member]) {
            return;
        }
        let Ok(last_log_id) = read_state(&self.raft, |state| state.log_ids.last().copied()).await else {
            return;
        };
        warn!("no other voter is left to take over leadership; starting a new term");
        let mut request = VoteRequest::new(Vote::new(term + 1, target), last_log_id);
        request.leadership_transfer = true;
        // This fails only if consensus has ended.
        let _ = self.raft.vote(request).await;
    }
}

/// Returns when another member is known to lead.
async fn wait_for_other_leader(leadership: &mut LeadershipWatch, own: u64) -> Option<u64> {
    let elsewhere = leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != own));
    let leader = elsewhere.await.map(|now| now.leader);
    match leader {
        Ok(leader) => leader,
        Err(_) => std::future::pending().await,
    }
}
