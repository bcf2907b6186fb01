//! Transfers leadership, to the voter that the operator or the [policy](crate::leader_policy) has chosen.
//!
//! openraft takes no writes and sends no heartbeats once a transfer has begun, so a target that can't take over costs
//! an election timeout. The target is therefore a voter that has responded lately and has the whole log. Meanwhile
//! writes wait in the proposer's queue; they are sent to the next leader.

use super::{Node, Shared};
use crate::handle::Role;
use crate::leader_policy::{Trouble, Voter, successors};
use crate::leadership::{Leadership, LeadershipWatch};
use crate::proposer::Proposer;
use crate::types::TypeConfig;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::MutexGuard;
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
    /// When it counts as failed.
    deadline: Instant,
}

/// Holds back the writes, and other attempts at a transfer, until it is dropped.
struct Attempt<'a> {
    proposer: &'a Proposer,
    _only_one: MutexGuard<'a, ()>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.proposer.set_paused(false);
    }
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
            let mut leadership = self.leadership();
            let mut has_failed = false;
            loop {
                // Each attempt costs an election, so only a target without trouble gets another.
                let keeps_up = || shared.facts(None).voters.get(&target).is_some_and(Voter::keeps_up);
                let is_ready = || {
                    if has_failed {
                        keeps_up()
                    } else {
                        shared.responds(target)
                    }
                };
                shared
                    .transfer_to_one_of(|| Vec::from_iter(is_ready().then_some(target)))
                    .await;
                // This member has voted, but a slow sync can delay the end of the election for any time.
                let own = Some(shared.identity.member);
                let mut elected = None;
                let is_elected = |now: &Leadership| {
                    elected = now.leader;
                    elected.is_some() && (elected != own || shared.leads())
                };
                leadership.wait_for(is_elected).await.ok()?;
                if elected != own {
                    return elected;
                }
                // A disk has stalled for longer than this member waits for the target, so it has campaigned and won.
                has_failed = true;
            }
        };
        let transferred = timeout(limit, next_leader).await;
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
        let transferred = shared.resign(limit + slow.unwrap_or_default()).await;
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

    /// Whether a voter is connected, and has lately responded to this leader.
    pub(super) fn responds(&self, voter: u64) -> bool {
        self.connected().contains(&voter) && self.has_responded(voter, self.election_timeout)
    }

    /// Hands over because this member is leaving. Returns false if it still leads after `limit`.
    pub(super) async fn resign(&self, limit: Duration) -> bool {
        let candidates = || {
            let successors = successors(&self.facts(Some(Trouble::Leaving)));
            successors.iter().map(|handover| handover.target).collect()
        };
        timeout(limit, self.transfer_to_one_of(candidates)).await.is_ok()
    }

    /// Tries the candidates in their order until this member no longer leads. Writes wait only while a candidate is
    /// being tried.
    async fn transfer_to_one_of(&self, candidates: impl Fn() -> Vec<u64>) {
        let mut leadership = self.view.leadership.subscribe();
        let mut tried = BTreeSet::new();
        while self.leads() {
            let mut untried = candidates();
            untried.retain(|id| !tried.contains(id));
            let Some((&target, later)) = untried.split_first() else {
                // No candidate is left to try: start over, because some may be reachable again.
                tried.clear();
                sleep(POLL_INTERVAL).await;
                continue;
            };
            tried.insert(target);
            let _attempt = self.begin_attempt().await;
            // A second target would split the vote while the first one still syncs its own.
            let target_timeout = TARGET_TIMEOUT + self.takeover_time(target);
            if !self.wait_for_whole_log(target, target_timeout).await && !later.is_empty() {
                continue;
            }
            if self.begin_transfer(target).await.is_err() {
                return;
            }
            let _ = timeout(
                target_timeout,
                wait_for_other_leader(&mut leadership, self.identity.member),
            )
            .await;
        }
    }

    /// Makes one attempt at a transfer. Gives up after a short pause of the writes if the target has not synced the whole
    /// log by then.
    pub(super) async fn transfer_if_caught_up(&self, target: u64) {
        let mut leadership = self.view.leadership.subscribe();
        let _attempt = self.begin_attempt().await;
        let limit = self.election_timeout / 2 + self.takeover_time(target);
        if self.wait_for_whole_log(target, limit).await && self.begin_transfer(target).await.is_ok() {
            let elsewhere = wait_for_other_leader(&mut leadership, self.identity.member);
            let _ = timeout(self.election_timeout + limit, elsewhere).await;
        }
    }

    async fn begin_attempt(&self) -> Attempt<'_> {
        let _only_one = self.transferring.lock().await;
        let proposer = &self.proposer;
        proposer.set_paused(true);
        Attempt { proposer, _only_one }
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

    /// This member campaigns itself if the others have begun no election after an election timeout.
    async fn begin_transfer(&self, target: u64) -> Result<(), Fatal<TypeConfig>> {
        info!(target = format_args!("{target:x}"), "transferring leadership");
        let term = self.view.leadership.borrow().term;
        let deadline = Instant::now() + self.election_timeout + self.takeover_time(target);
        self.last_transfer.lock().get_or_insert(Transfer { term, deadline });
        self.raft.trigger().transfer_leader(target).await
    }

    /// Lets this leader campaign if no other member has taken over in time. openraft can't cancel a transfer, and this
    /// member may be the only one that can win. Only openraft's own election timer makes a leader campaign, so that
    /// timer runs until the term has ended.
    pub(super) fn end_failed_transfer(&self, role: &Role) {
        let mut last_transfer = self.last_transfer.lock();
        let Some(transfer) = last_transfer.as_mut() else {
            return;
        };
        if !role.leads || role.vote.leader_id.term != transfer.term {
            *last_transfer = None;
            self.raft.runtime_config().elect(false);
        } else if transfer.deadline <= Instant::now() {
            // At each call, because this member would otherwise yield for good to a candidate that can't win.
            self.timings.campaign_started();
            self.raft.runtime_config().elect(true);
        }
    }
}

/// Returns when another member is known to lead.
async fn wait_for_other_leader(leadership: &mut LeadershipWatch, own: u64) {
    // This can't fail, because the node owns the sender.
    let _ = leadership
        .wait_for(|now| now.leader.is_some_and(|leader| leader != own))
        .await;
}
