//! Confirms that this member still leads. After a partition or a pause, a deposed leader may still believe that it
//! leads.
//!
//! ```text
//!   a renewal arrives      a quorum has voted in no later term      another leader is elected
//!   ────┼──────────────────────────────┼─────────────────────────────────────┼──► every lease gets its TTL anew
//! ```
//!
//! The proof is that of a [linearizable read](crate::read_index): it needs no clock, and no message from before the
//! request. The next leader is elected after the request, and gives every lease its full TTL from then on. A remaining
//! time in the log can't end a lease earlier, because it is reset before the renewal is acknowledged.

use super::Shared;
use super::leases::LeaseError;
use crate::read_index::Arrival;
use openraft::async_runtime::WatchReceiver;

/// Where a request comes from, with what is known of the time at which it was made.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Caller {
    /// A client of this member, or one of its tasks.
    Local(Arrival),
    /// Another member. Its last vote was of the term `voted` when it forwarded the request.
    Peer { member: u64, voted: u64 },
}

impl Shared {
    /// Returns `Ok` if no leader after `term` had been elected when the caller made its request. The caller sets the
    /// time limit.
    pub(super) async fn confirm_leadership(&self, term: u64, caller: Caller) -> Result<(), LeaseError> {
        #[cfg(feature = "planted")]
        if quorate_store::planted_bugs::is(quorate_store::planted_bugs::Bug::LeaseRenewedByDeposed)
            || quorate_store::planted_bugs::is(quorate_store::planted_bugs::Bug::StaleLeaseRevoke)
        {
            return Ok(());
        }
        let confirmed = match caller {
            _ if self.sole_voter.is_active() => Ok(()),
            Caller::Local(arrival) if self.barrier.has_confirmed_since(arrival, term) => Ok(()),
            Caller::Local(_) => self.barrier.index().await.map(drop),
            Caller::Peer { member, voted } => self.barrier.index_for(&self.raft, member, voted).await.map(drop),
        };
        // The barrier also fails if this member learns of another leader while it asks. The caller should then query
        // that leader.
        if !self.leads_in(term) {
            return Err(LeaseError::NotLeader);
        }
        confirmed.map_err(|_| LeaseError::Stopped)
    }

    /// Whether this member leads `term`, according to openraft's last report.
    fn leads_in(&self, term: u64) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader == Some(self.identity.member);
        leader && metrics.vote.committed && metrics.vote.leader_id.term == term
    }
}
