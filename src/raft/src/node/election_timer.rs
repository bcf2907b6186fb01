//! Decides when this member stands for election. openraft's own election timer is off: it draws one random timeout for
//! everything, and starts the next campaign when that is over, even if the responses to the last one can't have arrived
//! yet.
//!
//! ```text
//!   last message of a leader ─── 1 to 1¼ election timeouts ────► campaign
//!   a vote given or requested ── measured time of an election, plus 3/8 to 5/8 of a timeout ──► the next campaign
//! ```
//!
//! A voter waits another quarter of a timeout if one with a higher priority can campaign. [`leader_exit`] campaigns
//! earlier if the leader's process has ended.
//!
//! [`leader_exit`]: super::leader_exit
//!
//! A campaign begins with a pre-vote: this member asks the others whether they would vote for it. While they have
//! contact with a leader, or have just voted, they refuse, and no term changes.

use super::Shared;
use crate::handle::RoleWatch;
use crate::runtime::random_up_to;
use crate::types::TypeConfig;
use openraft::errors::Fatal;
use quorate_store::planted;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// After a restart, the first campaign waits for one to two times this long, at random, so that members that start
/// together don't campaign together.
const START_JITTER: Duration = Duration::from_millis(20);

/// Campaigns while no member leads, until consensus ends. `founds`: this start creates the cluster, so its other
/// members may not be running yet.
pub(super) async fn run(shared: Arc<Shared>, mut roles: RoleWatch, founds: bool) {
    let mut jitter = random_up_to(shared.election_timeout / 4);
    let first = if founds {
        retry_delay(shared.election_timeout, jitter)
    } else {
        START_JITTER + random_up_to(START_JITTER)
    };
    let first = Instant::now() + first;
    loop {
        let role = roles.current();
        let voters: BTreeSet<u64> = role.membership.voter_ids().collect();
        let at = shared.next_campaign(&voters, jitter);
        let is_only_voter = voters.iter().eq([&shared.identity.member]);
        let at = if is_only_voter { at } else { at.max(Some(first)) };
        if role.leads || at.is_some_and(|at| at > Instant::now()) {
            tokio::select! {
                biased;
                changed = roles.changed(&role) => if changed.is_err() { return },
                // Compute the time again before a campaign, because the leader may have sent a message meanwhile.
                () = sleep_until(at.unwrap_or(first)), if !role.leads => {}
            }
            continue;
        }
        jitter = random_up_to(shared.election_timeout / 4);
        if shared.campaign(!is_only_voter).await.is_err() {
            return;
        }
    }
}

/// The shortest pause between two campaigns, without the measured time of an election.
fn retry_delay(election_timeout: Duration, jitter: Duration) -> Duration {
    election_timeout * 3 / 8 + jitter
}

impl Shared {
    /// The earliest time of the next campaign. `None` if this member knows of no leader and no election.
    fn next_campaign(&self, voters: &BTreeSet<u64>, jitter: Duration) -> Option<Instant> {
        let own = self.identity.member;
        let over = self
            .timings
            .next_campaign_at(own, voters, retry_delay(self.election_timeout, jitter));
        if voters.iter().eq([&own]) {
            // No other member can lead.
            return over;
        }
        let Some(contact) = *self.last_contact.lock() else {
            return over;
        };
        let goes_first = |id: &u64| *id != contact.leader && self.priorities.is_preferred(*id);
        let precedence = if voters.iter().any(goes_first) {
            self.election_timeout / 4
        } else {
            Duration::ZERO
        };
        Some(contact.at + self.election_timeout + precedence + jitter).max(over)
    }

    /// Whether this member has just voted, and has not heard of a winner yet. It grants no pre-vote meanwhile. Members
    /// with fast disks can't know that an election still waits for the sync of a slow one. They would start the next
    /// term just as its vote decides this one, and depose every winner.
    pub(super) fn awaits_winner(&self) -> bool {
        let contact = *self.last_contact.lock();
        let has_winner = contact.is_some_and(|contact| contact.term >= self.voted.term());
        !has_winner && self.timings.has_voted_within(self.election_timeout / 4)
    }

    pub(super) async fn campaign(&self, pre_vote: bool) -> Result<(), Fatal<TypeConfig>> {
        self.timings.campaign_started();
        // Only a sole voter needs no pre-vote, and it has no peer that could confirm its files.
        if (pre_vote || self.store.is_stand_in()) && self.check_may_campaign().is_err() {
            return Ok(());
        }
        let pre_vote = pre_vote && !planted!(NoPreVote);
        self.raft.trigger().elect(pre_vote).await
    }
}
