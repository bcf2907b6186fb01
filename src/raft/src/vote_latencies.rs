//! Measures elections: when this member last voted, and how long the others need to respond.
//!
//! A voter syncs its log before it responds, and a round trip may take hundreds of milliseconds. A member that
//! campaigns again before the votes can have arrived spoils its own chances and those of the others. So the time until
//! the next campaign depends on measured syncs and responses. With fast disks and links, that adds next to nothing.

use crate::priorities::Rank;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// An older sync says nothing about the disk of an idle member.
const RECENT: Duration = Duration::from_secs(10);

/// Shared by the log, the network and the task that decides about the next campaign.
#[derive(Default)]
pub struct ElectionTimings(Mutex<Measurements>);

#[derive(Default)]
struct Measurements {
    /// When this member last asked others for their votes.
    campaigned_at: Option<Instant>,
    /// When this member's last vote, for itself or another candidate, was synced.
    voted: Option<Instant>,
    /// A vote is being synced.
    is_voting: bool,
    /// This member has begun to vote since its last campaign began.
    has_voted_since_campaign: bool,
    /// Duration of the last sync of the log.
    sync: Duration,
    synced_at: Option<Instant>,
    /// How long each member took for its last response to a vote request or a heartbeat.
    latencies: BTreeMap<u64, Duration>,
    /// The most by which one of them has exceeded the one before, since this was last taken.
    latency_rise: Duration,
    /// The pre-votes that this member has granted since its last campaign began: the time of the first one, and the
    /// greatest rank of their candidates.
    pre_vote_granted: Option<(Instant, Rank)>,
    /// Voters that could not be asked for their vote and have not responded since.
    unreachable: BTreeSet<u64>,
}

impl ElectionTimings {
    /// A vote is being written.
    pub(crate) fn vote_started(&self) {
        let mut measured = self.0.lock();
        measured.is_voting = true;
        measured.has_voted_since_campaign = true;
    }

    pub(crate) fn vote_synced(&self) {
        let mut measured = self.0.lock();
        measured.voted = Some(Instant::now());
        measured.is_voting = false;
    }

    /// Whether this member is syncing a vote, or has synced one within `period`.
    pub(crate) fn has_voted_within(&self, period: Duration) -> bool {
        let measured = self.0.lock();
        measured.is_voting || measured.voted.is_some_and(|at| at.elapsed() < period)
    }

    pub(crate) fn record_sync(&self, took: Duration) {
        let mut measured = self.0.lock();
        measured.sync = took;
        measured.synced_at = Some(Instant::now());
    }

    /// The duration of the last sync; zero if that was long ago.
    pub(crate) fn recent_sync(&self) -> Duration {
        let measured = self.0.lock();
        let is_recent = measured.synced_at.is_some_and(|at| at.elapsed() < RECENT);
        if is_recent { measured.sync } else { Duration::ZERO }
    }

    pub(crate) fn record_latency(&self, member: u64, took: Duration) {
        let mut measured = self.0.lock();
        let before = measured.latencies.insert(member, took).unwrap_or(took);
        measured.latency_rise = measured.latency_rise.max(took.saturating_sub(before));
        measured.unreachable.remove(&member);
    }

    pub(crate) fn take_latency_rise(&self) -> Duration {
        std::mem::take(&mut self.0.lock().latency_rise)
    }

    /// Records that `member` could not be asked for its vote. Returns false if that was known.
    pub(crate) fn mark_unreachable(&self, member: u64) -> bool {
        self.0.lock().unreachable.insert(member)
    }

    pub(crate) fn latency_of(&self, member: u64) -> Option<Duration> {
        self.0.lock().latencies.get(&member).copied()
    }

    /// How long `target` needs to win an election after a leadership transfer: two syncs, its own and that of its
    /// voters, and two round trips.
    pub(crate) fn takeover_time(&self, target: u64) -> Duration {
        let measured = self.0.lock();
        2 * (measured.sync + measured.latencies.get(&target).copied().unwrap_or_default())
    }

    /// Records that this member has granted `candidate` a pre-vote.
    pub(crate) fn record_pre_vote(&self, candidate: Rank) {
        let mut measured = self.0.lock();
        let (_, greatest) = measured.pre_vote_granted.get_or_insert((Instant::now(), candidate));
        *greatest = candidate.max(*greatest);
    }

    /// Forgets the pre-votes of earlier elections.
    pub(crate) fn forget_pre_votes(&self) {
        self.0.lock().pre_vote_granted = None;
    }

    /// Records that this member begins a campaign.
    pub(crate) fn campaign_started(&self) {
        let mut measured = self.0.lock();
        measured.campaigned_at = Some(Instant::now());
        measured.pre_vote_granted = None;
        measured.has_voted_since_campaign = false;
    }

    /// Whether a vote has overtaken the last campaign. Its pre-vote would be for the term after that vote, and could
    /// depose the winner at once.
    pub(crate) fn has_voted_since_campaign(&self) -> bool {
        self.0.lock().has_voted_since_campaign
    }

    /// Whether this member gives up its campaign in favour of a candidate with a greater rank. Two members that ask each
    /// other at the same time would both grant the pre-vote, and then each would vote for itself.
    pub(crate) fn should_yield(&self, own: Rank) -> bool {
        self.0
            .lock()
            .pre_vote_granted
            .is_some_and(|(_, candidate)| candidate > own)
    }

    /// The earliest time at which `member`, one of `voters`, may campaign again, because an election may be in
    /// progress. `margin` is added to the measured times. Call again when the time has come, because it may have moved.
    pub(crate) fn next_campaign_at(&self, member: u64, voters: &BTreeSet<u64>, margin: Duration) -> Option<Instant> {
        let measured = self.0.lock();
        // Besides its own vote, a candidate needs those of half of the other voters. The fastest ones decide how long
        // that takes.
        let mut latencies: Vec<Duration> = voters
            .iter()
            .filter(|id| **id != member)
            .map(|id| measured.latencies.get(id).copied().unwrap_or_default())
            .collect();
        latencies.sort_unstable();
        let needed = (voters.len() / 2).checked_sub(1).and_then(|at| latencies.get(at));
        let takes = measured.sync + needed.copied().unwrap_or_default();
        let voted = if measured.is_voting {
            Some(Instant::now())
        } else {
            measured.voted
        };
        let voted = voted.max(measured.campaigned_at).map(|at| at + takes + margin);
        // The candidate syncs its own vote before it asks for this member's, so count the sync twice.
        let pre_vote_granted = measured.pre_vote_granted.map(|(at, _)| at + takes + measured.sync);
        voted.max(pre_vote_granted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARGIN: Duration = Duration::from_millis(400);
    const SYNC: Duration = Duration::from_millis(700);

    fn rank(member: u64) -> Rank {
        Rank { priority: 1, member }
    }

    fn voters() -> BTreeSet<u64> {
        (1..=5).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_campaign_waits_for_what_disks_and_voters_take() {
        let timings = ElectionTimings::default();
        assert_eq!(timings.next_campaign_at(1, &voters(), MARGIN), None);
        timings.vote_started();
        tokio::time::sleep(SYNC).await;
        assert_eq!(
            timings.next_campaign_at(1, &voters(), MARGIN),
            Some(Instant::now() + MARGIN)
        );
        timings.vote_synced();
        let now = Instant::now();
        tokio::time::sleep(MARGIN / 2).await;
        assert_eq!(timings.next_campaign_at(1, &voters(), MARGIN), Some(now + MARGIN));
        timings.record_sync(SYNC);
        assert_eq!(
            timings.next_campaign_at(1, &voters(), MARGIN),
            Some(now + SYNC + MARGIN)
        );
        for (member, millis) in [(2, 900), (3, 5), (4, 800), (5, 3000)] {
            timings.record_latency(member, Duration::from_millis(millis));
        }
        let second = Duration::from_millis(800);
        assert_eq!(
            timings.next_campaign_at(1, &voters(), MARGIN),
            Some(now + SYNC + second + MARGIN),
            "two of the other four are needed"
        );
        assert_eq!(
            timings.next_campaign_at(1, &[1].into(), MARGIN),
            Some(now + SYNC + MARGIN)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_granted_pre_vote_delays_once() {
        let timings = ElectionTimings::default();
        timings.record_sync(SYNC);
        timings.record_pre_vote(rank(2));
        let until = Some(Instant::now() + 2 * SYNC);
        tokio::time::sleep(SYNC).await;
        timings.record_pre_vote(rank(3));
        assert_eq!(timings.next_campaign_at(1, &voters(), MARGIN), until);
        timings.campaign_started();
        let next = Some(Instant::now() + SYNC + MARGIN);
        assert_eq!(timings.next_campaign_at(1, &voters(), MARGIN), next);
    }

    #[test]
    fn the_lower_of_two_simultaneous_candidates_yields() {
        let timings = ElectionTimings::default();
        assert!(!timings.should_yield(rank(2)));
        timings.record_pre_vote(rank(1));
        timings.record_pre_vote(rank(3));
        assert!(timings.should_yield(rank(2)));
        assert!(!timings.should_yield(rank(4)));
        assert!(!timings.should_yield(Rank { priority: 2, member: 2 }));
    }
}
