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
use openraft::async_runtime::WatchReceiver;
use quorate_store::planted;

/// Where a request comes from, with what is known of the time at which it was made.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Caller {
    /// A client of this member, or one of its tasks.
    Local,
    /// Another member. Its last vote was of the term `voted` when it forwarded the request.
    Peer { member: u64, voted: u64 },
}

impl Shared {
    /// Returns `Ok` if no leader after `term` had been elected when the caller made its request, with a committed
    /// position that covers every entry acknowledged by then. The caller sets the time limit.
    pub(super) async fn confirm_leadership(&self, term: u64, caller: Caller) -> Result<u64, LeaseError> {
        if planted!(LeaseRenewedByDeposed) || planted!(StaleLeaseRevoke) {
            return Ok(self.cluster_committed().max(*self.applied.borrow()));
        }
        let confirmed = match caller {
            Caller::Local if self.barrier.is_open() => Ok(*self.applied.borrow()),
            Caller::Local => self.barrier.index().await,
            Caller::Peer { member, voted } => self.barrier.index_for(&self.raft, member, voted).await,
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
