//! Renewal and remaining time of leases. The leader responds from its deadlines, checked against the applied state.
//! Clients can query any member; one that does not lead queries the leader.
//!
//! ```text
//!   asked member ── applied position, id ──► leader ── applies as much ── lessor ── still leads? ──► response
//!        └── "gone": waits until its own state says so ◄────────────────────────────────────────────┘
//! ```
//!
//! An apply changes the store first, then notifies watchers, and updates the lessor last. In between, the lessor still
//! has a lease whose revocation clients have seen already, or lacks one whose grant they have seen. So each response of
//! the lessor is checked against the store.

use super::leadership_check::Caller;
use super::{Node, Shared};
use crate::lessor::{Renewal, TimeToLive};
use crate::peer::{Lane, Request, Response};
use crate::read_index::Arrival;
use crate::runtime::watch;
use quorate_types::LeaseId;
use quorate_types::proto::quorate::peer::{LeaseRequest, LeaseResponse, lease_response};
use std::future::Future;
use std::time::Duration;
use tokio::time::timeout;

/// Pause before the next attempt when no leader is known or the leader can't be reached.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Time limit for the leader's response. The leader may be paused, so after this time the then current leader is
/// queried. With more than three voters, the response takes two round trips.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// An undecided call tries again after the next apply, or after this time, because it may wait for something else than
/// an apply.
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Why a request about a lease has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseError {
    #[error("this member does not lead and keeps no deadlines")]
    NotLeader,
    #[error("the node is stopping")]
    Stopped,
}

impl Node {
    /// Renews a lease for its full TTL, which is returned in seconds. `None`: the lease does not exist. The caller sets
    /// the time limit.
    ///
    /// If the lease has expired, this waits until its revocation is applied, so that `None` is true when it is
    /// returned.
    pub async fn renew(&self, id: i64) -> Result<Option<i64>, LeaseError> {
        self.renew_arrived(id, self.barrier().arrival()).await
    }

    /// Like [`Node::renew`], for a request that has waited behind others. On the leader, all requests with one arrival
    /// share one round trip to the followers.
    pub async fn renew_arrived(&self, id: i64, arrival: Arrival) -> Result<Option<i64>, LeaseError> {
        let here = || self.shared.renew_here(id, Caller::Local(arrival));
        self.query_lease(id, here, Request::LeaseRenew).await
    }

    /// Returns the remaining time of a lease. `None`: the lease does not exist. The caller sets the time limit.
    pub async fn time_to_live(&self, id: i64) -> Result<Option<TimeToLive>, LeaseError> {
        let caller = Caller::Local(self.barrier().arrival());
        let here = || self.shared.time_to_live_here(id, caller);
        self.query_lease(id, here, Request::LeaseTimeToLive).await
    }

    /// Queries this member, and the leader if that is another member, until one of them has a response.
    async fn query_lease<T, F>(
        &self,
        id: i64,
        here: impl Fn() -> F,
        request: fn(LeaseRequest) -> Request,
    ) -> Result<Option<T>, LeaseError>
    where
        F: Future<Output = Result<Option<T>, LeaseError>>,
        T: FromLeader,
    {
        let shared = &self.shared;
        let mut leadership = self.leadership();
        loop {
            leadership.borrow_and_update();
            match here().await {
                Err(LeaseError::NotLeader) => {}
                response => return response,
            }
            let was_stored = shared.is_stored(id);
            let applied = *shared.applied.borrow();
            let voted = shared.voted.term();
            let query = request(LeaseRequest { id, applied, voted });
            let reply = tokio::select! {
                biased;
                response = timeout(LEADER_TIMEOUT, self.call_leader(query)) => response.ok().flatten(),
                // The new leader may be reachable.
                changed = leadership.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return Err(LeaseError::Stopped),
                },
            };
            match reply {
                Some(response) if response.state() == lease_response::State::Alive => {
                    // The leader had applied at least as much as this member at the time of the request. So if the
                    // lease was removed here since then, it is revoked, although the leader still had it.
                    let was_revoked = was_stored && !shared.is_stored(id);
                    return Ok((!was_revoked).then(|| T::from_leader(&response)));
                }
                Some(response) if response.state() == lease_response::State::Gone => {
                    if !shared.is_stored(id) {
                        return Ok(None);
                    }
                    shared.barrier.pass().await.map_err(|_| LeaseError::Stopped)?;
                    if !shared.is_stored(id) {
                        return Ok(None);
                    }
                    // The lease is still stored after the barrier, so it was granted anew: retry.
                    continue;
                }
                _ => {}
            }
            if matches!(timeout(RETRY_INTERVAL, leadership.changed()).await, Ok(Err(_))) {
                return Err(LeaseError::Stopped);
            }
        }
    }

    /// `None`: no other member leads, or the leader did not respond.
    async fn call_leader(&self, request: Request) -> Option<LeaseResponse> {
        let leader = self.leader().filter(|leader| *leader != self.member())?;
        match self.shared.network.call(leader, Lane::Control, request).await {
            Ok(Ok(Response::Lease(response))) => Some(response),
            _ => None,
        }
    }
}

/// Reads the result of a call from the leader's response about an existing lease.
trait FromLeader {
    fn from_leader(response: &LeaseResponse) -> Self;
}

/// Granted TTL in seconds.
impl FromLeader for i64 {
    fn from_leader(response: &LeaseResponse) -> Self {
        response.granted_secs
    }
}

impl FromLeader for TimeToLive {
    fn from_leader(response: &LeaseResponse) -> Self {
        Self {
            granted_secs: response.granted_secs,
            remaining_secs: response.remaining_secs,
        }
    }
}

impl Shared {
    /// Responds to a peer's request. Waits until this member has applied as much as the peer, and gives up after
    /// [`LEADER_TIMEOUT`].
    pub(crate) async fn serve_lease_request<'s, T, F>(
        &'s self,
        member: u64,
        query: LeaseRequest,
        here: impl FnOnce(&'s Self, i64, Caller) -> F,
    ) -> Result<Option<T>, LeaseError>
    where
        F: Future<Output = Result<Option<T>, LeaseError>>,
    {
        let LeaseRequest { id, applied, voted } = query;
        let response = async {
            let mut own = self.applied.clone();
            own.wait_for(|own| *own >= applied)
                .await
                .map_err(|_| LeaseError::Stopped)?;
            here(self, id, Caller::Peer { member, voted }).await
        };
        timeout(LEADER_TIMEOUT, response)
            .await
            .unwrap_or(Err(LeaseError::NotLeader))
    }

    /// [`Node::renew`], where this member leads.
    pub(crate) async fn renew_here(&self, id: i64, caller: Caller) -> Result<Option<i64>, LeaseError> {
        let mut applied = self.applied.clone();
        loop {
            applied.borrow_and_update();
            match self.lessor.renew(id) {
                Renewal::Renewed { ttl_secs, term } => {
                    self.confirm_leadership(term, caller).await?;
                    self.wait_committed_applied().await?;
                    if !self.is_stored(id) {
                        return Ok(None);
                    }
                    self.observer.lease_renewed();
                    return Ok(Some(ttl_secs));
                }
                Renewal::NotLeader => return Err(LeaseError::NotLeader),
                Renewal::Unknown if !self.is_stored(id) => {
                    if self.is_missing_everywhere(id).await? {
                        return Ok(None);
                    }
                }
                Renewal::Reset { term } => {
                    self.reset_checkpoint(term, id);
                    wait_for_apply(&mut applied).await?;
                }
                Renewal::Unknown | Renewal::Expired | Renewal::CheckpointPending => {
                    wait_for_apply(&mut applied).await?
                }
            }
        }
    }

    /// [`Node::time_to_live`], where this member leads.
    pub(crate) async fn time_to_live_here(&self, id: i64, caller: Caller) -> Result<Option<TimeToLive>, LeaseError> {
        let mut applied = self.applied.clone();
        loop {
            applied.borrow_and_update();
            let term = self.lessor.term().ok_or(LeaseError::NotLeader)?;
            let left = self.lessor.time_to_live(id).map_err(|_| LeaseError::NotLeader)?;
            match (left, self.is_stored(id)) {
                (_, false) => {
                    if self.is_missing_everywhere(id).await? {
                        return Ok(None);
                    }
                }
                (Some(left), true) => {
                    self.confirm_leadership(term, caller).await?;
                    self.wait_committed_applied().await?;
                    return Ok(self.is_stored(id).then_some(left));
                }
                (None, true) => wait_for_apply(&mut applied).await?,
            }
        }
    }

    /// Waits until everything that is committed now is applied here, because other members may already have
    /// applied and acknowledged it.
    async fn wait_committed_applied(&self) -> Result<(), LeaseError> {
        let committed = self.cluster_committed();
        if *self.applied.borrow() >= committed {
            return Ok(());
        }
        let mut applied = self.applied.clone();
        let mut leadership = self.view.leadership.subscribe();
        tokio::select! {
            biased;
            applied = applied.wait_for(|applied| *applied >= committed) => applied.map(drop).map_err(|_| LeaseError::Stopped),
            _ = leadership.changed() => Err(LeaseError::NotLeader),
        }
    }

    /// Whether a lease that this member does not have is missing everywhere. Its grant may have been acknowledged by a
    /// member that has applied more, or in a term that this member does not know yet.
    async fn is_missing_everywhere(&self, id: i64) -> Result<bool, LeaseError> {
        self.barrier.pass().await.map_err(|_| LeaseError::Stopped)?;
        Ok(!self.is_stored(id))
    }

    fn is_stored(&self, id: i64) -> bool {
        self.store.lease(LeaseId(id)).is_some()
    }
}

/// Waits for the next apply, but not longer than [`RECHECK_INTERVAL`].
async fn wait_for_apply(applied: &mut watch::Receiver<u64>) -> Result<(), LeaseError> {
    match timeout(RECHECK_INTERVAL, applied.changed()).await {
        Ok(Err(_)) => Err(LeaseError::Stopped),
        _ => Ok(()),
    }
}
