//! Transfers leadership: on request, and before the leader stops.
//!
//! openraft takes no writes and sends no heartbeats once a transfer has begun, so a target that can't take over costs
//! an election timeout. The target is therefore a voter that has responded lately and has the whole log. Meanwhile
//! writes wait in the proposer's queue; they are sent to the next leader.

use super::{Node, Shared};
use crate::handle::read_state;
use crate::leadership::LeadershipWatch;
use crate::types::{TypeConfig, Vote};
use openraft::async_runtime::WatchReceiver;
use openraft::error::Fatal;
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

/// A target that lacks at most this many committed entries keeps up, because those may be in flight.
const LAG_MAX: u64 = 16;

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

    /// Tries the candidates until this member no longer leads. Returns the new leader if it is known.
    ///
    /// Writes wait only while a candidate is being tried. When no candidate can be tried, they are proposed as usual.
    /// The caller must call [`Proposer::set_paused`](crate::proposer::Proposer::set_paused) with `false` afterwards,
    /// also when it drops the future.
    pub(super) async fn transfer_to_one_of(&self, candidates: &[u64]) -> Option<u64> {
        let mut leadership = self.view.leadership.subscribe();
        let mut tried = BTreeSet::new();
        loop {
            let connected = self.network.connected(Duration::ZERO);
            let mut untried = candidates.to_vec();
            untried.retain(|id| {
                !tried.contains(id) && connected.contains(id) && self.has_responded(*id, self.election_timeout)
            });
            untried.sort_by_cached_key(|id| self.preference(*id));
            let Some(target) = untried.pop() else {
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
            if !self.wait_for_whole_log(target, target_timeout).await && !untried.is_empty() {
                continue;
            }
            self.begin_transfer(target).await.ok()?;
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

    /// Orders the targets of a transfer: fit ones first, by priority among those that keep up, and then by the length of
    /// their logs.
    fn preference(&self, target: u64) -> (bool, Option<u32>, u64) {
        let matched = self.matched(target);
        let keeps_up = matched + LAG_MAX >= self.cluster_committed();
        let priority = keeps_up.then(|| self.priorities.rank_of(target).priority);
        (self.is_fit(target), priority, matched)
    }

    /// Makes one attempt at a transfer that is not needed, and returns whether another member leads afterwards. Gives up
    /// after a short pause of the writes if the target has not synced the whole log by then.
    pub(super) async fn transfer_if_caught_up(&self, target: u64) -> bool {
        let mut leadership = self.view.leadership.subscribe();
        self.proposer.set_paused(true);
        let limit = self.election_timeout / 2 + self.timings.takeover_time(target);
        let is_begun = self.wait_for_whole_log(target, limit).await && self.begin_transfer(target).await.is_ok();
        let elsewhere = wait_for_other_leader(&mut leadership, self.identity.member);
        let is_done = is_begun && timeout(self.election_timeout + limit, elsewhere).await.is_ok();
        self.proposer.set_paused(false);
        is_done
    }

    /// Returns false if `target` lacks entries after `limit`, or if this member no longer leads.
    async fn wait_for_whole_log(&self, target: u64, limit: Duration) -> bool {
        let begun = Instant::now();
        loop {
            // Batches that were handed over before the pause may not be in the log yet, so sleep first.
            sleep(POLL_INTERVAL).await;
            match self.last_log() {
                Some(last) if self.matched(target) >= last => return true,
                Some(_) if begun.elapsed() < limit => {}
                _ => return false,
            }
        }
    }

    async fn begin_transfer(&self, target: u64) -> Result<(), Fatal<TypeConfig>> {
        info!(target = format_args!("{target:x}"), "transferring leadership");
        let term = self.view.leadership.borrow().term;
        *self.last_transfer.lock() = Some(Transfer { term, target });
        self.raft.trigger().transfer_leader(target).await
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
