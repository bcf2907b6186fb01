//! How far other members' logs are, as the leader sees it.

use super::{Node, Shared};
use crate::peer::{Lane, Request, Response};
use crate::proposer::ProposeError;
use crate::types::position;
use openraft::async_runtime::{Instant, WatchReceiver};
use quorate_types::proto::quorate::peer::{InSync, in_sync_response};
use std::collections::BTreeSet;
use std::time::Duration;

/// A learner may be promoted if it syncs the committed entries within this many election timeouts.
const PROMOTION_LAG_ELECTIONS: u32 = 2;

/// How often the learner's progress is checked meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Pause before the next attempt when no leader is known or the leader can't be reached.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

impl Node {
    /// Members that have been connected to this one for at least `since` without a break, and this member itself.
    pub fn connected(&self, since: Duration) -> BTreeSet<u64> {
        let mut connected = self.shared.network.connected(since);
        connected.insert(self.member());
        connected
    }

    /// Whether these members include a majority of the voters, of each half of a joint membership.
    pub fn is_quorum(&self, includes: impl Fn(u64) -> bool) -> bool {
        self.shared.is_quorum(includes)
    }

    /// True if this member has no leader, and reaches too few voters to elect one.
    pub fn has_lost_quorum(&self) -> bool {
        self.leader().is_none() && {
            let connected = self.connected(Duration::ZERO);
            !self.is_quorum(|id| connected.contains(&id))
        }
    }

    /// The last committed entry that a member has acknowledged to this leader; 0 if unknown. No later leader truncates
    /// it, so a member that lacks it has lost data.
    pub fn acknowledged_by(&self, member: u64) -> u64 {
        // Read first, so that it is not of a later term than the acknowledgement.
        let committed = self.status().committed;
        self.shared.matched(member).min(committed)
    }

    /// Whether a learner's log is close enough to the leader's for a promotion. Works on every member. The caller sets
    /// the time limit.
    pub async fn is_in_sync(&self, learner: u64) -> Result<bool, ProposeError> {
        let shared = &self.shared;
        let mut leadership = self.leadership();
        loop {
            let leader = leadership.borrow_and_update().leader;
            if let Some(known) = shared.is_in_sync_here(learner).await {
                return Ok(known);
            }
            if let Some(leader) = leader {
                let reply = shared
                    .network
                    .call(leader, Lane::Control, Request::InSync(InSync { id: learner }));
                if let Ok(Ok(Response::InSync(response))) = reply.await {
                    match response.state() {
                        in_sync_response::State::Yes => return Ok(true),
                        in_sync_response::State::No => return Ok(false),
                        in_sync_response::State::NotLeader => {}
                    }
                }
            }
            if matches!(
                tokio::time::timeout(RETRY_INTERVAL, leadership.changed()).await,
                Ok(Err(_))
            ) {
                return Err(ProposeError::Stopped);
            }
        }
    }
}

impl Shared {
    /// `None`: this member does not lead.
    pub(crate) async fn is_in_sync_here(&self, learner: u64) -> Option<bool> {
        let committed = self.cluster_committed();
        let deadline = tokio::time::Instant::now() + self.election_timeout * PROMOTION_LAG_ELECTIONS;
        loop {
            self.last_log()?;
            let is_connected = self.network.connected(Duration::ZERO).contains(&learner);
            let responds = self.has_responded(learner, self.election_timeout);
            if responds && self.matched(learner) >= committed.max(1) {
                return Some(true);
            }
            if !(is_connected || responds) || tokio::time::Instant::now() >= deadline {
                return Some(false);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a quorum has responded to this member, if it has just been elected. openraft takes no writes before
    /// that. A follower's first batch arrives at about the same time, and a refusal would cost it a round trip.
    pub(super) async fn wait_until_followed(&self) {
        let mut metrics = self.raft.data_metrics();
        let followed = async {
            while self.leads() && metrics.borrow_and_update().last_quorum_acked.is_none() {
                if metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(self.election_timeout / 2, followed).await;
    }

    /// The position of this leader's last entry. `None`: this member does not lead.
    pub(super) fn last_log(&self) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.replication.as_ref()?;
        Some(metrics.last_log_index.map_or(0, position))
    }

    /// The position of the last entry that this member knows to be committed.
    pub(super) fn cluster_committed(&self) -> u64 {
        let metrics = self.raft.data_metrics();
        let committed = metrics.borrow_watched().cluster_committed;
        committed.map_or(0, |committed| position(committed.index))
    }

    /// The position up to which a member is known to have this leader's log; 0 if unknown.
    pub(super) fn matched(&self, member: u64) -> u64 {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref();
        let matched = replication.and_then(|all| all.get(&member).copied().flatten());
        matched.map_or(0, |id| position(id.index))
    }

    /// Whether a member has responded to a heartbeat of this leader within the last `within`.
    pub(super) fn has_responded(&self, member: u64, within: Duration) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let heartbeat = metrics.heartbeat.as_ref();
        let last = heartbeat.and_then(|all| all.get(&member).cloned().flatten());
        last.is_some_and(|at| at.elapsed() <= within)
    }
}
