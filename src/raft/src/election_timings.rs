//! Measures elections: when this member last voted, and how long the others need to answer.
//!
//! A voter syncs its log before it answers, and a round trip may take hundreds of milliseconds. A member that campaigns
//! again before the votes can have arrived spoils its own chances and those of the others. So the time until the next
//! campaign depends on measured syncs and answers. With fast disks and links, that adds next to nothing.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Shared by the log, the network and the task that decides about the next campaign.
#[derive(Default)]
pub struct ElectionTimings(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// When this member last asked others for their votes.
    asked: Option<Instant>,
    /// When this member's last vote, for itself or another candidate, was synced.
    voted: Option<Instant>,
    /// A vote is being synced.
    is_voting: bool,
    /// Duration of the last sync of the log.
    sync: Duration,
    /// How long each member took for its last answer to a vote request or a heartbeat.
    answers: BTreeMap<u64, Duration>,
    /// For each member that has voted for this one: the term of the vote, and the index up to which it had this
    /// member's log.
    logs: BTreeMap<u64, (u64, u64)>,
    /// The first pre-vote that this member has granted since its last campaign began: when, and to which candidate.
    promised: Option<(Instant, u64)>,
    /// Voters that could not be asked for their vote and have not answered since.
    unasked: BTreeSet<u64>,
}

impl ElectionTimings {
    /// A vote is being written.
    pub(crate) fn votes(&self) {
        self.0.lock().is_voting = true;
    }

    pub(crate) fn voted(&self) {
        let mut known = self.0.lock();
        known.voted = Some(Instant::now());
        known.is_voting = false;
    }

    pub(crate) fn synced(&self, took: Duration) {
        self.0.lock().sync = took;
    }

    pub(crate) fn answered(&self, member: u64, took: Duration) {
        let mut known = self.0.lock();
        known.answers.insert(member, took);
        known.unasked.remove(&member);
    }

    /// Notes that `member` could not be asked for its vote. Returns false if that was known.
    pub(crate) fn unasked(&self, member: u64) -> bool {
        self.0.lock().unasked.insert(member)
    }

    pub(crate) fn answer_of(&self, member: u64) -> Option<Duration> {
        self.0.lock().answers.get(&member).copied()
    }

    /// Notes that `member` has voted for this one in `term`, and has its log up to `index`.
    pub(crate) fn has_log(&self, member: u64, term: u64, index: u64) {
        self.0.lock().logs.insert(member, (term, index));
    }

    /// Whether `member` is known to have the leader's log of `term` up to `index`.
    pub(crate) fn knows_log(&self, member: u64, term: u64, index: u64) -> bool {
        let known = self.0.lock().logs.get(&member).copied();
        known.is_some_and(|(of, upto)| of == term && index <= upto)
    }

    /// How long `target` needs to win an election after a leadership transfer: two syncs, its own and that of its
    /// voters, and two round trips.
    pub(crate) fn takes_over_within(&self, target: u64) -> Duration {
        let known = self.0.lock();
        2 * (known.sync + known.answers.get(&target).copied().unwrap_or_default())
    }

    /// Notes that this member has granted `candidate` a pre-vote.
    pub(crate) fn promise(&self, candidate: u64) {
        self.0.lock().promised.get_or_insert((Instant::now(), candidate));
    }

    /// Notes that this member begins a campaign.
    pub(crate) fn ask(&self) {
        let mut known = self.0.lock();
        known.asked = Some(Instant::now());
        known.promised = None;
    }

    /// Whether this member, `member`, gives up its campaign in favour of a candidate with a higher id. Two members that
    /// ask each other at the same time would both grant the pre-vote, and then each would vote for itself.
    pub(crate) fn gives_way(&self, member: u64) -> bool {
        self.0.lock().promised.is_some_and(|(_, candidate)| candidate > member)
    }

    /// The earliest time at which `member`, one of `voters`, may campaign again, because an election may be in
    /// progress. `patience` is added to the measured times. Ask again when the time has come, because it may have
    /// moved.
    pub(crate) fn over_at(&self, member: u64, voters: &BTreeSet<u64>, patience: Duration) -> Option<Instant> {
        let known = self.0.lock();
        // Besides its own vote, a candidate needs those of half of the other voters. The fastest ones decide how long
        // that takes.
        let mut answers: Vec<Duration> = voters
            .iter()
            .filter(|id| **id != member)
            .map(|id| known.answers.get(id).copied().unwrap_or_default())
            .collect();
        answers.sort_unstable();
        let needed = (voters.len() / 2).checked_sub(1).and_then(|at| answers.get(at));
        let takes = known.sync + needed.copied().unwrap_or_default();
        let voted = if known.is_voting {
            Some(Instant::now())
        } else {
            known.voted
        };
        let voted = voted.max(known.asked).map(|at| at + takes + patience);
        // The candidate syncs its own vote before it asks for this member's, so count the sync twice.
        let promised = known.promised.map(|(at, _)| at + takes + known.sync);
        voted.max(promised)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(400);
    const SYNC: Duration = Duration::from_millis(700);

    fn voters() -> BTreeSet<u64> {
        (1..=5).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_campaign_waits_for_what_disks_and_voters_take() {
        let ballots = ElectionTimings::default();
        assert_eq!(ballots.over_at(1, &voters(), PATIENCE), None);
        ballots.votes();
        tokio::time::sleep(SYNC).await;
        assert_eq!(ballots.over_at(1, &voters(), PATIENCE), Some(Instant::now() + PATIENCE));
        ballots.voted();
        let now = Instant::now();
        tokio::time::sleep(PATIENCE / 2).await;
        assert_eq!(ballots.over_at(1, &voters(), PATIENCE), Some(now + PATIENCE));
        ballots.synced(SYNC);
        assert_eq!(ballots.over_at(1, &voters(), PATIENCE), Some(now + SYNC + PATIENCE));
        for (member, millis) in [(2, 900), (3, 5), (4, 800), (5, 3000)] {
            ballots.answered(member, Duration::from_millis(millis));
        }
        let second = Duration::from_millis(800);
        assert_eq!(
            ballots.over_at(1, &voters(), PATIENCE),
            Some(now + SYNC + second + PATIENCE),
            "two of the other four are needed"
        );
        assert_eq!(ballots.over_at(1, &[1].into(), PATIENCE), Some(now + SYNC + PATIENCE));
    }

    #[tokio::test(start_paused = true)]
    async fn a_promise_delays_once() {
        let ballots = ElectionTimings::default();
        ballots.synced(SYNC);
        ballots.promise(2);
        let until = Some(Instant::now() + 2 * SYNC);
        tokio::time::sleep(SYNC).await;
        ballots.promise(3);
        assert_eq!(ballots.over_at(1, &voters(), PATIENCE), until);
        ballots.ask();
        let next = Some(Instant::now() + SYNC + PATIENCE);
        assert_eq!(ballots.over_at(1, &voters(), PATIENCE), next);
    }

    #[test]
    fn of_two_that_ask_each_other_one_gives_way() {
        let ballots = ElectionTimings::default();
        assert!(!ballots.gives_way(2));
        ballots.promise(3);
        assert!(ballots.gives_way(2));
        assert!(!ballots.gives_way(4));
    }
}
