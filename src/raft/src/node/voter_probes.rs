//! What the leader knows about the voters: their [health](super::health), and their lag. The
//! [policy](crate::leader_policy) decides by it.

use super::Shared;
use super::lag::Lag;
use super::link_survey::get_link;
use crate::leader_policy::{Facts, Link, LinkState, LogSpeed, Stalls, Trouble, Voter};
use quorate_types::MemberId;
use quorate_types::proto::quorate::peer::Health;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The policy gives up on a sync after this many election timeouts. A leader waits out a shorter one, because it needs
/// its disk to follow another leader, and its own clients would wait for that.
const HANG_ELECTIONS: u32 = 4;

/// No handover relies on a voter whose sync takes this many election timeouts. When all disks hang at once, the leader
/// thus knows that before it would hand over.
const VOTE_ELECTIONS: u32 = 2;

/// Empty unless this member leads.
pub(super) type Observations = BTreeMap<u64, Observation>;

pub(super) struct Observation {
    synced: Lag,
    applied: Lag,
    probed_at: Option<Instant>,
    /// The voter's record at the last review, and when it came.
    health: Option<(Instant, Health)>,
}

impl Observation {
    fn health(&self) -> Option<&Health> {
        self.health.as_ref().map(|(_, health)| health)
    }

    fn sync_time(&self) -> Duration {
        Duration::from_millis(self.health().map_or(0, |health| health.sync_millis))
    }
}

impl Shared {
    /// Updates the observations, and sends the probes that are due, because pings may be too rare for the election
    /// timeout. Waits for no voter.
    pub(super) fn observe_voters(&self, survey: bool) {
        let voters = self.voters();
        let committed = self.cluster_committed();
        let period = self.election_timeout / if survey { 4 } else { 2 };
        if survey {
            self.survey.request();
        }
        let mut observations = self.observations.lock();
        observations.retain(|id, _| voters.contains(id));
        for id in voters {
            let observed = observations.entry(id).or_insert_with(|| Observation {
                synced: Lag::new(committed),
                applied: Lag::new(committed),
                probed_at: None,
                health: None,
            });
            observed.synced.update(self.matched(id), committed);
            let before = std::mem::replace(&mut observed.health, self.health_of(id));
            // A record that is read again would look like a voter that has stopped applying.
            if let Some((at, health)) = &observed.health
                && before.is_none_or(|(earlier, _)| earlier != *at)
            {
                observed.applied.update(health.applied(), committed);
            }
            if id != self.identity.member && observed.probed_at.is_none_or(|at| at.elapsed() >= period) {
                observed.probed_at = Some(Instant::now());
                self.probe(id, survey);
            }
        }
    }

    /// Whether the quorum needs a follower whose disk is full. Further writes would use up its log, and deletes
    /// would then find no quorum.
    pub(super) fn needs_full_follower(&self) -> bool {
        let own = self.identity.member;
        let is_full = |id: u64| {
            self.is_observed(id, |observed| {
                observed.health().is_some_and(|health| health.disk_is_full)
            })
        };
        let has_space = |id: u64| !is_full(id) && (id == own || self.responds(id));
        self.voters().into_iter().any(|id| id != own && is_full(id)) && !self.is_quorum(has_space)
    }

    pub(super) fn facts(&self, trouble: Option<Trouble>) -> Facts {
        Facts {
            leader: self.identity.member,
            trouble,
            stalls_follow_leader: false,
            voters: self.voters().into_iter().map(|id| (id, self.voter(id))).collect(),
        }
    }

    /// A voter that was not probed yet gets the benefit of the doubt.
    fn voter(&self, id: u64) -> Voter {
        let own = self.identity.member;
        let is_leaving = self.is_stopping(id) || self.store.is_removed(MemberId(id));
        let responds = id == own || self.responds(id);
        let observations = self.observations.lock();
        let observed = observations.get(&id);
        let health = observed.and_then(Observation::health);
        let links = health.map(|health| links_of(health, own)).unwrap_or_default();
        Voter {
            priority: self.priorities.rank_of(id).priority,
            responds,
            is_leaving,
            log: observed.map_or(LogSpeed::Prompt, |observed| self.log_speed(observed)),
            applies: observed.is_none_or(|observed| !observed.applied.exceeds(self.election_timeout * 3 / 4)),
            is_unfit: health.is_some_and(|health| health.unfit || !health.reaches_quorum),
            matched: self.matched(id),
            links,
        }
    }

    fn log_speed(&self, observed: &Observation) -> LogSpeed {
        // A new leader syncs twice before it commits, and all writes wait for that.
        let prompt_max = (self.election_timeout / 10).max(2 * self.timings.recent_sync());
        let sync_time = observed.sync_time();
        if sync_time > self.election_timeout * VOTE_ELECTIONS {
            LogSpeed::Hanging
        } else if sync_time > prompt_max || observed.synced.exceeds(self.election_timeout / 2 + prompt_max) {
            LogSpeed::Slow
        } else {
            LogSpeed::Prompt
        }
    }

    pub(super) fn hang_time(&self) -> Duration {
        self.election_timeout * HANG_ELECTIONS
    }

    /// Whether a voter's disk hangs, by its last record.
    pub(super) fn has_hanging_disk(&self, voter: u64) -> bool {
        self.is_observed(voter, |observed| observed.sync_time() > self.hang_time())
    }

    /// Whether writes would wait for long if the quorum needed this voter: its disk hangs, or it is still catching up.
    pub(super) fn has_lagging_log(&self, voter: u64) -> bool {
        self.has_hanging_disk(voter) || self.is_observed(voter, |observed| !observed.synced.is_within(self.hang_time()))
    }

    /// How long a voter needs to sync what it has been sent, or to win an election.
    pub(super) fn takeover_time(&self, voter: u64) -> Duration {
        let sync_time = self.observations.lock().get(&voter).map(Observation::sync_time);
        self.timings.takeover_time(voter) + 2 * sync_time.unwrap_or_default().min(self.election_timeout)
    }

    pub(super) fn own_apply_lags(&self, limit: Duration) -> bool {
        self.is_observed(self.identity.member, |observed| observed.applied.exceeds(limit))
    }

    fn is_observed(&self, voter: u64, holds: impl FnOnce(&Observation) -> bool) -> bool {
        self.observations.lock().get(&voter).is_some_and(holds)
    }
}

/// The links of a voter, by its record for `leader`.
fn links_of(health: &Health, leader: u64) -> BTreeMap<u64, Link> {
    let mut links: BTreeMap<u64, Link> = health.links.iter().map(get_link).collect();
    if health.reaches_receiver {
        return links;
    }
    let down = Link {
        state: LinkState::Down,
        stalls: Stalls::default(),
    };
    links.insert(leader, down);
    links
}
