//! Confirms that this member still leads. After a partition or a pause, a deposed leader may still believe that it
//! leads.
//!
//! ```text
//!   a quorum acked a message sent at s             elected at e > s             deadlines from e + election timeout on
//!   ────┼──────────────────┼───────────────────────────┼─────────────────────────────────┼──►
//!       s ◄─ certain_for ─►                             another leader
//! ```
//!
//! The next leader needs the vote of a member that has responded to this leader, and gets it after that response. So a
//! renewal at t < s + [`certain_for`], by this member's clock, was made before e + [`certain_for`]. The next leader
//! gives every lease its TTL from e + election timeout on. That is at least half an election timeout later, which
//! covers errors of both clocks and different settings of the members. This holds even if voters don't wait for the old
//! leader's lease to end, have restarted meanwhile, or have voted because of a leadership transfer. A remaining time in
//! the log can't end a lease earlier, because it is reset before the renewal is acknowledged.

use super::Shared;
use super::leases::LeaseError;
use openraft::async_runtime::{Instant, WatchReceiver};
use std::time::Duration;

/// How long leadership is certain, counted from the sending of a message that a quorum has acknowledged.
fn certain_for(election_timeout: Duration) -> Duration {
    election_timeout / 2
}

impl Shared {
    /// Returns `Ok` if this member led `term` at some moment after the call, or if no leader elected since can shorten
    /// what this member promised before the call. Usually this is known without a message to other members. The caller
    /// sets the time limit.
    pub(super) async fn confirm_leadership(&self, term: u64) -> Result<(), LeaseError> {
        #[cfg(feature = "planted")]
        if quorate_store::planted_bugs::is(quorate_store::planted_bugs::Bug::LeaseRenewedByDeposed)
            || quorate_store::planted_bugs::is(quorate_store::planted_bugs::Bug::StaleLeaseRevoke)
        {
            return Ok(());
        }
        if self.has_recent_quorum(term) {
            return Ok(());
        }
        // The barrier sends its ReadIndex request after this call began. So a quorum that responds to it has elected no
        // later leader until now.
        let response = self.barrier.index().await;
        // Another leader may have responded. The barrier also fails if this member learns of another leader while it
        // asks. In both cases the caller should query that leader.
        if !self.leads_in(term) {
            return Err(LeaseError::NotLeader);
        }
        response.map(drop).map_err(|_| LeaseError::Stopped)
    }

    fn has_recent_quorum(&self, term: u64) -> bool {
        if !self.leads_in(term) {
            return false;
        }
        if self.sole_voter.is_active() {
            return true;
        }
        let metrics = self.raft.metrics();
        let acknowledged = metrics.borrow_watched().last_quorum_acked;
        acknowledged.is_some_and(|at| at.into_inner().elapsed() < certain_for(self.election_timeout))
    }

    /// Whether this member leads `term`, according to openraft's last report.
    fn leads_in(&self, term: u64) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader == Some(self.identity.member);
        leader && metrics.vote.committed && metrics.vote.leader_id.term == term
    }
}
