//! Transfers leadership: on request, and before the leader stops.
//!
//! openraft takes no writes and sends no heartbeats once a transfer has begun, so a target that can't take over costs
//! an election timeout. The target is therefore a voter that has answered lately and has the whole log. Meanwhile
//! writes wait in the proposer's queue; they are sent to the next leader.

use super::{Node, Parts};
use crate::leadership::Led;
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

/// Time for a target to win its election, on top of what its disk and the network take. After that, another target is
/// tried.
const TARGET_TIMEOUT: Duration = Duration::from_millis(200);

/// How often the target's progress is checked while it catches up.
const POLL: Duration = Duration::from_millis(2);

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

impl Node {
    /// Transfers leadership to `target`, within `limit`. Returns at once if the target leads already.
    pub async fn transfer(&self, target: u64, limit: Duration) -> Result<(), TransferError> {
        let parts = &self.parts;
        if !parts.leads() {
            return Err(TransferError::NotLeader);
        }
        if target == parts.identity.member {
            return Ok(());
        }
        if !parts.voters().contains(&target) {
            return Err(TransferError::BadTarget);
        }
        let given = timeout(limit, parts.transfer_to_one_of(&[target])).await;
        parts.proposer.hold(false);
        // Another voter may have been elected because the target did not answer.
        match given {
            Ok(Some(leader)) if leader == target => Ok(()),
            _ => Err(TransferError::Timeout),
        }
    }

    /// Transfers leadership to any voter that can take it, within `limit`. Returns true if this member no longer leads.
    /// Commands that arrive from now on wait for the next leader.
    pub async fn hand_over(&self, limit: Duration) -> bool {
        let parts = &self.parts;
        let own = parts.identity.member;
        let others: Vec<u64> = parts.voters().into_iter().filter(|id| *id != own).collect();
        if !parts.leads() {
            return true;
        }
        if others.is_empty() {
            return false;
        }
        // Add the time that the slowest voter needs, so that distant voters can take over too.
        let slow = others.iter().map(|id| parts.ballots.takes_over_within(*id)).max();
        let given = timeout(limit + slow.unwrap_or_default(), parts.transfer_to_one_of(&others))
            .await
            .is_ok();
        parts.proposer.hold(false);
        if !given {
            warn!("no voter took over leadership in time");
        }
        given
    }
}

impl Parts {
    pub(super) fn voters(&self) -> BTreeSet<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.voter_ids().collect()
    }

    /// Tries the candidates, the one with the longest log first, until this member no longer leads. Returns the new
    /// leader if it is known.
    ///
    /// Writes wait only while a candidate is being tried. When no candidate can be tried, they are proposed as usual.
    /// The caller must call [`Proposer::hold`](crate::proposer::Proposer::hold) with `false` afterwards, also when it
    /// drops the future.
    pub(super) async fn transfer_to_one_of(&self, candidates: &[u64]) -> Option<u64> {
        let mut led = self.view.led.subscribe();
        let mut tried = BTreeSet::new();
        loop {
            let connected = self.network.connected(Duration::ZERO);
            let best = candidates
                .iter()
                .copied()
                .filter(|id| !tried.contains(id) && connected.contains(id) && self.has_answered(*id, self.election))
                .max_by_key(|id| self.matched(*id));
            let Some(target) = best else {
                // No candidate is left to try: start over, because some may be reachable again.
                tried.clear();
                self.proposer.hold(false);
                sleep(POLL).await;
                if !self.leads() {
                    return led.borrow().leader;
                }
                continue;
            };
            tried.insert(target);
            self.proposer.hold(true);
            let patience = TARGET_TIMEOUT + self.ballots.takes_over_within(target);
            let begun = Instant::now();
            while self.last_log().is_some_and(|last| self.matched(target) < last) && begun.elapsed() < patience {
                sleep(POLL).await;
            }
            info!(target = format_args!("{target:x}"), "transferring leadership");
            if self.raft.trigger().transfer_leader(target).await.is_err() {
                return None;
            }
            if let Ok(leader) = timeout(patience, led_elsewhere(&mut led, self.identity.member)).await {
                return leader;
            }
        }
    }
}

/// Returns when another member is known to lead.
async fn led_elsewhere(led: &mut Led, own: u64) -> Option<u64> {
    let elsewhere = led.wait_for(|now| now.leader.is_some_and(|leader| leader != own));
    let leader = elsewhere.await.map(|now| now.leader);
    match leader {
        Ok(leader) => leader,
        Err(_) => std::future::pending().await,
    }
}
