//! Transfers leadership to a voter with a higher priority, once that voter has kept up for a while.
//!
//! Each transfer pauses the writes for some round trips. So a voter that soon loses leadership again, or fails to take
//! it, has to keep up twice as long before the next attempt.

use super::Shared;
use quorate_types::MemberId;
use quorate_types::proto::quorate::peer::ReachResponse;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};

/// A voter must keep up for this many election timeouts before the first attempt.
const HOLD_ELECTIONS: u32 = 5;

/// The hold time doubles at most this often.
const DOUBLINGS_MAX: u32 = 6;

/// A voter that was not tried for this many times its hold time starts over with the shortest one.
const FORGET_FACTOR: u32 = 6;

#[derive(Default)]
pub(super) struct PreferredLeader {
    /// The last committed entry at the previous probe. A voter keeps up if it has that entry at the next one.
    committed_before: u64,
    keeps_up_since: BTreeMap<u64, Instant>,
    attempts: BTreeMap<u64, Attempts>,
}

#[derive(Clone, Copy)]
struct Attempts {
    count: u32,
    last: Instant,
}

impl PreferredLeader {
    /// Forgets who has kept up, but not the attempts.
    pub fn reset(&mut self) {
        self.keeps_up_since.clear();
    }

    pub async fn check(&mut self, shared: &Shared, responses: &BTreeMap<u64, ReachResponse>) {
        let needed = std::mem::replace(&mut self.committed_before, shared.cluster_committed());
        let keeps_up = |(id, response): &(&u64, &ReachResponse)| shared.could_take_over(**id, response, needed);
        let mut candidates: Vec<u64> = responses.iter().filter(keeps_up).map(|(id, _)| *id).collect();
        candidates.sort_by_key(|id| shared.priorities.rank_of(*id));
        let Some(target) = self.choose(&candidates, shared.election_timeout * HOLD_ELECTIONS) else {
            return;
        };
        let member = MemberId(target);
        let priority = shared.priorities.rank_of(target).priority;
        info!(%member, priority, "a voter with a higher priority has caught up");
        if !shared.transfer_if_caught_up(target).await {
            warn!(%member, "the voter with a higher priority did not take over leadership; retrying later");
        }
        self.reset();
    }

    /// `candidates` keep up at this probe, and the best one is the last. Returns the best one that is due.
    fn choose(&mut self, candidates: &[u64], first_hold: Duration) -> Option<u64> {
        let hold = |count: u32| first_hold * (1 << count.min(DOUBLINGS_MAX));
        let now = Instant::now();
        self.attempts
            .retain(|_, attempts| now - attempts.last < hold(attempts.count) * FORGET_FACTOR);
        self.keeps_up_since.retain(|id, _| candidates.contains(id));
        let mut target = None;
        for id in candidates {
            let since = *self.keeps_up_since.entry(*id).or_insert(now);
            let count = self.attempts.get(id).map_or(0, |attempts| attempts.count);
            if now - since >= hold(count) {
                target = Some((*id, count + 1));
            } else if count == 0 {
                // This better one is due soon, which saves a second transfer.
                target = None;
            }
        }
        let (target, count) = target?;
        self.attempts.insert(target, Attempts { count, last: now });
        Some(target)
    }
}

impl Shared {
    /// Whether a voter has a higher priority, is healthy, and has synced and applied the entries up to `needed`.
    fn could_take_over(&self, voter: u64, response: &ReachResponse, needed: u64) -> bool {
        self.priorities.is_preferred(voter)
            && response.caller
            && response.quorum
            && self.is_fit(voter)
            && response.applied.is_none_or(|applied| applied >= needed)
            && self.matched(voter) >= needed
            && self.network.connected(Duration::ZERO).contains(&voter)
            && !self.is_stopping(voter)
            && !self.store.is_removed(MemberId(voter))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    const SECOND: Duration = Duration::from_secs(1);

    /// The seconds until one of `candidates` is chosen, and which.
    async fn next_choice(preferred: &mut PreferredLeader, candidates: &[u64]) -> (u64, u64) {
        preferred.reset();
        let begun = Instant::now();
        loop {
            if let Some(target) = preferred.choose(candidates, 5 * SECOND) {
                return (begun.elapsed().as_secs(), target);
            }
            sleep(SECOND).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_voter_that_keeps_losing_leadership_waits_longer() {
        let mut preferred = PreferredLeader::default();
        for seconds in [5, 10, 20, 40, 80, 160, 320, 320] {
            assert_eq!(next_choice(&mut preferred, &[2]).await, (seconds, 2));
        }
        assert_eq!(next_choice(&mut preferred, &[3, 2]).await, (5, 3), "the next best");
        sleep(3600 * SECOND).await;
        assert_eq!(next_choice(&mut preferred, &[3, 2]).await, (5, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_better_voter_that_is_due_soon_is_waited_for() {
        let mut preferred = PreferredLeader::default();
        preferred.choose(&[3], 5 * SECOND);
        sleep(2 * SECOND).await;
        preferred.choose(&[3, 2], 5 * SECOND);
        sleep(3 * SECOND).await;
        assert_eq!(preferred.choose(&[3, 2], 5 * SECOND), None);
        sleep(2 * SECOND).await;
        assert_eq!(preferred.choose(&[3, 2], 5 * SECOND), Some(2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_missed_probe_restarts_the_hold_time() {
        let mut preferred = PreferredLeader::default();
        for _ in 0..3 {
            assert_eq!(preferred.choose(&[2], 5 * SECOND), None);
            sleep(4 * SECOND).await;
            assert_eq!(preferred.choose(&[], 5 * SECOND), None);
        }
    }
}
