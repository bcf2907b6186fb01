//! Asks the [policy](crate::leader_policy) at each heartbeat whether this member should go on leading, and hands over
//! if not.
//!
//! ```text
//!   a doubt ─► link_survey ─► voter_probes ─► leader_policy ─► handover_delay ─► leader_transfer
//! ```

use super::Shared;
use super::handover_delay::HandoverDelay;
use crate::leader_policy::{Facts, Handover, LinkState, Reason, Trouble, successors};
use crate::link_meter::stall_min;
use quorate_types::MemberId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::{info, warn};

/// The leader asks for a survey until this many election timeouts after its last doubt.
const DOUBT_ELECTIONS: u32 = 2;

/// Stalls that last within this many election timeouts of a takeover have come with it.
const TAKEOVER_ELECTIONS: u32 = 8;

/// The leader's apply lags if it is this many election timeouts behind the commits.
const APPLY_LAG_ELECTIONS: u32 = 2;

/// Apply is about to wait for the store's commits when the pending changes take this share of their memory.
const BACKLOG_PERCENT: usize = 75;

pub(super) async fn run(shared: Arc<Shared>, heartbeat: Duration) {
    let own = Some(shared.identity.member);
    let mut leadership = shared.view.leadership.subscribe();
    let mut delay = HandoverDelay::new(shared.election_timeout);
    while leadership.wait_for(|now| now.leader == own).await.is_ok() {
        shared.review_term(heartbeat, &mut delay).await;
        shared.observations.lock().clear();
        shared.proposer.set_quorum_full(false);
        delay.restart();
    }
}

impl Shared {
    /// Returns when this member no longer leads.
    async fn review_term(&self, heartbeat: Duration, delay: &mut HandoverDelay) {
        let own = self.identity.member;
        let leadership = *self.view.leadership.borrow();
        let elected = Instant::now();
        let follows_stalled_leader = self.sees_stalling_peer();
        let mut stalls_follow_leader = false;
        let mut doubted_at: Option<Instant> = None;
        let mut ticks = interval(heartbeat.min(self.election_timeout / 5));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let lateness = ticks.tick().await.elapsed();
            if !self.leads() || *self.view.leadership.borrow() != leadership {
                return;
            }
            self.proposer.set_quorum_full(self.needs_full_follower());
            if self.sole_voter.is_active() {
                continue;
            }
            self.observe_voters(doubted_at.is_some_and(|at| at.elapsed() < self.election_timeout * DOUBT_ELECTIONS));
            let mut facts = self.facts(self.trouble(heartbeat));
            if self.has_doubt(&facts, lateness) {
                doubted_at = Some(Instant::now());
            }
            // The last leader handed over because its links stalled. If this member's links stall as soon as it leads, the
            // cause is the load of leading, and another handover would only move it. That holds until these stalls end.
            let is_takeover = follows_stalled_leader && elected.elapsed() < self.election_timeout * TAKEOVER_ELECTIONS;
            stalls_follow_leader = facts.keeps_stalling(own) && (stalls_follow_leader || is_takeover);
            facts.stalls_follow_leader = stalls_follow_leader;
            if let Some(handover) = delay.due(&successors(&facts)) {
                self.hand_over(handover, leadership.term).await;
                delay.restart();
            }
        }
    }

    /// Whether some of this member's links keep stalling, but not all, which would be its own fault.
    fn sees_stalling_peer(&self) -> bool {
        let links = self.survey.links();
        links.values().any(|link| link.stalls.are_lasting()) && !links.values().all(|link| link.stalls.periods > 1)
    }

    /// Whether another voter might do better, so that the policy needs to know the links. `lateness` is that of this
    /// member's own timer.
    fn has_doubt(&self, facts: &Facts, lateness: Duration) -> bool {
        let has_stalled = self.timings.take_latency_rise().max(lateness) >= stall_min(self.election_timeout);
        let is_doubtful = |id: &u64| {
            let voter = &facts.voters[id];
            let link = voter.links.get(&facts.leader);
            !voter.responds
                || !self.has_responded(*id, self.election_timeout / 2)
                || link.is_some_and(|link| link.state == LinkState::Down || link.stalls.periods > 1)
                || self.priorities.is_preferred(*id)
        };
        let mut others = facts.voters.keys().filter(|id| **id != facts.leader);
        // Two voters have only one link.
        facts.voters.len() > 2 && (has_stalled || facts.trouble.is_some() || others.any(is_doubtful))
    }

    /// The followers commit without the leader's disk, so a slow one delays no write at first. But the leader holds the
    /// entries in memory until they are synced, and their changes until the store has committed them.
    fn trouble(&self, period: Duration) -> Option<Trouble> {
        if self.log.stuck_for() > self.hang_time() {
            return Some(Trouble::LogHangs);
        }
        // All keepalives wait until a new leader has applied its first entry, and have waited for the election already.
        let apply_lag_max = if *self.leading.borrow() {
            self.election_timeout * APPLY_LAG_ELECTIONS
        } else {
            self.election_timeout / 2
        };
        if self.own_apply_lags(apply_lag_max) {
            return Some(Trouble::ApplyLags);
        }
        if !self.proposer.log_grows() {
            return Some(Trouble::DiskFull);
        }
        let is_log_behind = self.proposer.was_held_up(period) && !self.flushed.holds(self.cluster_committed());
        let is_store_behind = self.store.pending_percent() > BACKLOG_PERCENT;
        (is_log_behind || is_store_behind).then_some(Trouble::DiskTooSlow)
    }

    async fn hand_over(&self, Handover { target, reason }: Handover, term: u64) {
        let member = MemberId(target);
        if reason == Reason::HigherPriority {
            info!(%member, "{reason}; transferring leadership");
        } else {
            warn!(%member, "{reason}; transferring leadership");
        }
        self.transfer_if_caught_up(target).await;
        // With a hanging disk, this member does not learn who has won. But it has begun to vote.
        if self.voted.term() == term {
            warn!(%member, "the voter did not take over leadership; retrying later");
        }
    }
}
