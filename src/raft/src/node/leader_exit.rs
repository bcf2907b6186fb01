//! Replaces a leader whose process has ended, without waiting for the election timeout.
//!
//! ```text
//!   its connections close, a dial is refused ─► this member ends the leader's lease ─► pre-votes, in the order of rank
//!   a message from that leader ───────────────► the lease counts again
//! ```
//!
//! A member that has not seen the exit itself still refuses the pre-vote. So a quorum must agree, and one member's
//! broken link causes no election. If the leader runs after all, it is deposed as by any other election. That is safe,
//! because reads and lease renewals rely on votes and not on the lease (see [`crate::read_index`]).

use super::{LastLeaderContact, Shared};
use crate::handle::read_state;
use crate::runtime::random_up_to;
use crate::types::{TypeConfig, Vote};
use openraft::errors::Fatal;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::info;

/// A voter waits this long for each voter with a greater rank, so that they don't split the vote.
const RANK_DELAY: Duration = Duration::from_millis(20);

/// A pre-vote is repeated after one to two times this long, because the others may learn of the exit later.
const RETRY_INTERVAL: Duration = Duration::from_millis(30);

/// A voter waits up to this long for its own slow disk, so that a faster one goes first. It does not campaign during a
/// longer sync, because it could not vote for itself.
const SLOW_SYNC: Duration = Duration::from_millis(100);

pub(super) async fn run(shared: Arc<Shared>) {
    let mut exits = shared.exits.subscribe();
    while exits.changed().await.is_ok() {
        exits.mark_unchanged();
        let Some(contact) = shared.exited_leader() else {
            continue;
        };
        if shared.replace(contact).await.is_err() {
            return;
        }
    }
}

impl Shared {
    /// The last message of the leader, if it has exited since, and no election has begun. After the contact timeout,
    /// `election_timer` alone goes on.
    fn exited_leader(&self) -> Option<LastLeaderContact> {
        let contact = (*self.last_contact.lock())?;
        let is_current = contact.term == self.voted.term() && contact.at.elapsed() < self.contact_timeout();
        (is_current && self.has_exited(contact)).then_some(contact)
    }

    fn has_exited(&self, contact: LastLeaderContact) -> bool {
        let exits = self.exits.subscribe();
        let exited_at = exits.borrow().get(&contact.leader).copied();
        exited_at.is_some_and(|at| at >= contact.at)
    }

    /// Campaigns until an election begins, or until the leader sends a message.
    async fn replace(&self, contact: LastLeaderContact) -> Result<(), Fatal<TypeConfig>> {
        self.end_lease(contact).await?;
        let own = self.priorities.own_rank();
        let goes_first = |id: &u64| *id != contact.leader && self.priorities.rank_of(*id) > own;
        let ahead = self.voters().into_iter().filter(goes_first).count();
        sleep(RANK_DELAY * ahead as u32 + self.log.sync_time().min(SLOW_SYNC)).await;
        let mut yields_since = None;
        while self.exited_leader().is_some_and(|now| now.term == contact.term) {
            let should_yield = self.timings.should_yield(own);
            yields_since = should_yield.then(|| yields_since.unwrap_or_else(Instant::now));
            // The disk of the other candidate may hang at its own vote.
            let yields = yields_since.is_some_and(|since| since.elapsed() < self.election_timeout / 4);
            if !yields && self.log.stuck_for() < SLOW_SYNC {
                yields_since = None;
                self.campaign(true).await?;
            }
            sleep(RETRY_INTERVAL + random_up_to(RETRY_INTERVAL)).await;
        }
        Ok(())
    }

    /// Ends the lease of a leader that has exited, once in its term.
    async fn end_lease(&self, contact: LastLeaderContact) -> Result<(), Fatal<TypeConfig>> {
        let LastLeaderContact { term, leader, .. } = contact;
        if self.exited_term.swap(term, Ordering::Relaxed) == term {
            return Ok(());
        }
        info!(
            term,
            leader = format_args!("{leader:x}"),
            "the leader seems to have exited; not waiting for the election timeout"
        );
        self.timings.forget_pre_votes();
        self.disable_lease(Vote::new_committed(term, leader)).await
    }

    /// Lets openraft ask for pre-votes and grant them. It ends the lease for a leadership transfer, and no member
    /// campaigns because of a transfer whose target is the leader itself.
    pub(super) async fn disable_lease(&self, leader: Vote) -> Result<(), Fatal<TypeConfig>> {
        self.ended_lease_term.store(leader.leader_id.term, Ordering::Relaxed);
        let transfer = TransferLeaderRequest::new(leader, leader.leader_id.voted_for, None);
        self.raft.handle_transfer_leader(transfer).await.map(drop)
    }

    /// Responds to a pre-vote of `candidate`.
    pub(super) async fn pre_vote(
        &self,
        candidate: u64,
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, Fatal<TypeConfig>> {
        let contact = *self.last_contact.lock();
        let leader_term = contact.map(|contact| contact.term);
        let contact = contact.filter(|contact| contact.term == self.voted.term());
        match contact {
            // A leader does not campaign, so this one has restarted before a dial could be refused.
            Some(contact) if contact.leader == candidate && request.vote.leader_id.term > contact.term => {
                self.exits.report(candidate);
                self.end_lease(contact).await?;
            }
            Some(contact) if self.is_back(contact) => {
                let refusal = |state: &openraft::RaftState<TypeConfig>| {
                    VoteResponse::new(*state.vote_ref(), state.log_ids.last().copied(), false)
                };
                return read_state(&self.raft, refusal).await;
            }
            _ => {}
        }
        let response = self.raft.pre_vote(request).await;
        let mut response = response.map_err(|error| error.into_fatal().unwrap_or(Fatal::Stopped))?;
        // Checked last, because the request may have waited in openraft's queue for the sync of a vote. The winner's
        // first message may be behind it in that queue, so openraft does not know of the new leader yet.
        let has_new_leader = self.last_contact.lock().map(|contact| contact.term) > leader_term;
        response.vote_granted &= !self.awaits_winner() && !has_new_leader;
        if response.vote_granted {
            self.timings.record_pre_vote(self.priorities.rank_of(candidate));
        }
        Ok(response)
    }

    /// Whether the leader's lease counts again. openraft does not renew a lease in the term in which it was ended.
    fn is_back(&self, contact: LastLeaderContact) -> bool {
        self.ended_lease_term.load(Ordering::Relaxed) == contact.term
            && !self.has_exited(contact)
            && contact.at.elapsed() < super::start::lease(self.election_timeout)
    }
}
