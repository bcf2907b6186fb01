//! What the leader knows about the voters: their responses to its probes, and their lag. The
//! [policy](crate::leader_policy) decides by it.

use super::Shared;
use super::lag::Lag;
use super::large_probe::{self, LargeProbe};
use crate::leader_policy::{Facts, Link, LinkState, LogSpeed, Stalls, Trouble, Voter};
use crate::peer::{Lane, Reply, Request, Response};
use quorate_types::MemberId;
use quorate_types::proto::quorate::peer::{Reach, ReachResponse, SurveyedLink};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

/// A member whose pending changes take more than this share of their memory can't keep up with the writes.
const BEHIND_PERCENT: usize = 50;

/// A disk hangs when it has completed no sync for this many election timeouts. A leader waits out a shorter hang, because
/// it needs its disk to follow another leader, and its own clients would wait for that.
const HANG_ELECTIONS: u32 = 4;

/// No handover relies on a voter whose sync takes this many election timeouts. When all disks hang at once, the leader
/// thus knows that before it would hand over.
const VOTE_ELECTIONS: u32 = 2;

/// Empty unless this member leads.
pub(super) type Observations = BTreeMap<u64, Observation>;

pub(super) struct Observation {
    synced: Lag,
    applied: Lag,
    /// Its last synced entry, and since when it has lacked the next one or a large probe, although its disk is idle.
    stuck: Option<(u64, Instant)>,
    large_probe: Option<LargeProbe>,
    large_probed_at: Option<Instant>,
    probed_at: Option<Instant>,
    reply: Option<Reply>,
    /// The last one, unless the voter has stopped responding.
    response: Option<ReachResponse>,
}

impl Observation {
    fn new(committed: u64) -> Self {
        Self {
            synced: Lag::new(committed),
            applied: Lag::new(committed),
            stuck: None,
            large_probe: None,
            large_probed_at: None,
            probed_at: None,
            reply: None,
            response: None,
        }
    }

    fn record(&mut self, response: ReachResponse, committed: u64) {
        self.applied.update(response.applied(), committed);
        self.response = Some(response);
    }

    /// Takes the response to the probe in flight if it has come, and gives it up after `limit`.
    fn collect(&mut self, limit: Duration, committed: u64) {
        let Some(reply) = &mut self.reply else { return };
        match reply.try_recv() {
            Ok(Ok(Response::Reach(response))) => self.record(response, committed),
            Err(TryRecvError::Empty) if self.probed_at.is_some_and(|at| at.elapsed() < limit) => return,
            _ => self.response = None,
        }
        self.reply = None;
    }

    fn has_stalled_forwarding(&self) -> bool {
        self.response
            .as_ref()
            .is_some_and(|response| response.forwarding_stalls)
    }

    fn sync_time(&self) -> Duration {
        Duration::from_millis(self.response.as_ref().map_or(0, |response| response.sync_millis))
    }
}

impl Shared {
    /// Updates the observations, and sends the probes that are due. Waits for no voter.
    pub(super) fn observe_voters(&self, survey: bool) {
        let own = self.identity.member;
        let voters = self.voters();
        let committed = self.cluster_committed();
        let last = self.last_log().unwrap_or(0);
        let probe = Reach {
            survey,
            ..Default::default()
        };
        let period = self.election_timeout / if survey { 4 } else { 2 };
        let mut observations = self.observations.lock();
        observations.retain(|id, _| voters.contains(id));
        let does_forwarding_stall = observations.values().any(Observation::has_stalled_forwarding);
        for id in voters {
            let observed = observations.entry(id).or_insert_with(|| Observation::new(committed));
            let matched = self.matched(id);
            observed.synced.update(matched, committed);
            observed.collect(self.election_timeout, committed);
            let is_idle = observed.response.is_some() && observed.sync_time() < self.election_timeout;
            if is_idle && id != own {
                self.probe_large_packets(id, observed, does_forwarding_stall);
            } else {
                observed.large_probe = None;
            }
            // Each new connection passes small entries until the probe blocks it again, so those are no progress.
            let loses_probes = observed.large_probe.as_ref().is_some_and(|probe| probe.was_lost);
            let unchanged = observed.stuck.filter(|(at, _)| *at == matched || loses_probes);
            let lacks_message = matched < last || observed.large_probe.is_some();
            // A snapshot may take any time.
            let waits = is_idle && lacks_message && !self.transfers.has_target(id);
            observed.stuck = waits.then(|| unchanged.unwrap_or((matched, Instant::now())));
            if id == own {
                observed.record(self.reach(own, &probe), committed);
            } else if observed.reply.is_none() && observed.probed_at.is_none_or(|at| at.elapsed() >= period) {
                observed.probed_at = Some(Instant::now());
                observed.reply = Some(self.network.call(id, Lane::Control, Request::Reach(probe.clone())));
            }
        }
    }

    /// Follows the large probe in flight, or sends one if there is a reason and the last one is long enough ago.
    fn probe_large_packets(&self, voter: u64, observed: &mut Observation, has_reason: bool) {
        let pause = self.election_timeout * large_probe::PAUSE_ELECTIONS;
        if let Some(probe) = observed.large_probe.take() {
            // A handover is due after one TTL, and needs some time itself.
            observed.large_probe = probe.advance(&*self.network, voter, 2 * self.clocks.proposal_ttl());
        } else if has_reason && observed.large_probed_at.is_none_or(|at| at.elapsed() > pause) {
            observed.large_probed_at = Some(Instant::now());
            observed.large_probe = Some(LargeProbe::start(&*self.network, voter));
        }
    }

    /// Responds to a probe.
    pub(crate) fn reach(&self, caller: u64, probe: &Reach) -> ReachResponse {
        let mut links = Vec::new();
        if probe.survey {
            self.survey.request();
            links.extend(self.survey.links().into_iter().map(put_link));
        }
        let connected = self.connected();
        let is_full = !self.proposer.log_grows() || self.store.is_full();
        let is_behind = self.store.pending_percent() > BEHIND_PERCENT;
        ReachResponse {
            caller: connected.contains(&caller),
            quorum: self.is_quorum(|id| connected.contains(&id)),
            unfit: self.doubts_data() || *self.has_abdicated.borrow() || is_full || is_behind,
            applied: Some(*self.applied.borrow()),
            sync_millis: u64::try_from(self.log.sync_time().as_millis()).unwrap_or(u64::MAX),
            links,
            forwarding_stalls: self.proposer.forwarding_stalls.load(Ordering::Relaxed),
            padding: probe.padding.clone(),
            disk_is_full: is_full,
        }
    }

    /// Whether the quorum needs a follower whose disk is full. Further writes would use up its log, and it would exit.
    pub(super) fn needs_full_follower(&self) -> bool {
        let own = self.identity.member;
        let is_full = |id: u64| {
            self.is_observed(id, |observed| {
                observed.response.as_ref().is_some_and(|response| response.disk_is_full)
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
        let response = observed.and_then(|observed| observed.response.as_ref());
        let links = response.map(|response| links_of(response, own)).unwrap_or_default();
        Voter {
            priority: self.priorities.rank_of(id).priority,
            responds,
            is_leaving,
            log: observed.map_or(LogSpeed::Prompt, |observed| self.log_speed(observed)),
            applies: observed.is_none_or(|observed| !observed.applied.exceeds(self.election_timeout * 3 / 4)),
            is_unfit: response.is_some_and(|response| response.unfit || !response.quorum),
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

    /// Whether a voter's disk hangs, by the last probe.
    pub(super) fn has_hanging_disk(&self, voter: u64) -> bool {
        self.is_observed(voter, |observed| observed.sync_time() > self.hang_time())
    }

    /// Whether writes would wait for long if the quorum needed this voter: its disk hangs, or it is still catching up.
    pub(super) fn has_lagging_log(&self, voter: u64) -> bool {
        self.has_hanging_disk(voter) || self.is_observed(voter, |observed| !observed.synced.is_within(self.hang_time()))
    }

    /// Whether the quorum needs a voter that has waited for its next entry, or for a large probe, for longer than any
    /// caller does. A large entry on a slow link may take that long.
    pub(super) fn do_entries_fail_to_arrive(&self) -> bool {
        let is_long = |(_, since): (u64, Instant)| since.elapsed() > self.clocks.proposal_ttl();
        let is_stuck = |id: u64| self.is_observed(id, |observed| observed.stuck.is_some_and(is_long));
        let acknowledges = |id: u64| !is_stuck(id) && self.responds(id) && !self.has_hanging_disk(id);
        self.voters().into_iter().any(is_stuck) && !self.is_quorum(|id| id == self.identity.member || acknowledges(id))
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

/// The links of a voter, by its response to `leader`.
fn links_of(response: &ReachResponse, leader: u64) -> BTreeMap<u64, Link> {
    let mut links: BTreeMap<u64, Link> = response.links.iter().map(get_link).collect();
    if response.caller {
        return links;
    }
    let down = Link {
        state: LinkState::Down,
        stalls: Stalls::default(),
    };
    links.insert(leader, down);
    links
}

fn put_link((to, link): (u64, Link)) -> SurveyedLink {
    SurveyedLink {
        to,
        state: link.state as i32,
        stalled_permille: link.stalls.permille,
        stalled_periods: link.stalls.periods,
    }
}

fn get_link(surveyed: &SurveyedLink) -> (u64, Link) {
    let stalls = Stalls {
        permille: surveyed.stalled_permille,
        periods: surveyed.stalled_periods,
    };
    let state = surveyed.state();
    (surveyed.to, Link { state, stalls })
}
