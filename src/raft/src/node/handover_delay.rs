//! Delays a handover until its reason has lasted for a while.
//!
//! Each transfer pauses the writes for some round trips. So if a voter soon loses leadership again, or fails to take it,
//! the same reason has to last twice as long before the next attempt.

use crate::leader_policy::{Handover, Reason, Trouble};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The delay doubles at most this often.
const DOUBLINGS_MAX: u32 = 6;

/// A handover that was not tried for this many times its delay starts over with the shortest one.
const FORGET_FACTOR: u32 = 6;

pub(super) struct HandoverDelay {
    election_timeout: Duration,
    advised_since: BTreeMap<Handover, Instant>,
    attempts: BTreeMap<Handover, Attempts>,
}

#[derive(Clone, Copy)]
struct Attempts {
    count: u32,
    last: Instant,
}

impl HandoverDelay {
    pub fn new(election_timeout: Duration) -> Self {
        Self {
            election_timeout,
            advised_since: BTreeMap::new(),
            attempts: BTreeMap::new(),
        }
    }

    /// Forgets how long the reasons have lasted, but not the attempts.
    pub fn restart(&mut self) {
        self.advised_since.clear();
    }

    /// `advised` are the handovers that the policy names now, the best one first. Returns the best one that is due.
    pub fn due(&mut self, advised: &[Handover]) -> Option<Handover> {
        let election_timeout = self.election_timeout;
        let delay = |handover: &Handover, count: u32| {
            first_delay(handover.reason, election_timeout) * (1 << count.min(DOUBLINGS_MAX))
        };
        let now = Instant::now();
        self.attempts.retain(|handover, attempts| {
            now - attempts.last < delay(handover, attempts.count).max(election_timeout) * FORGET_FACTOR
        });
        self.advised_since.retain(|handover, _| advised.contains(handover));
        let mut due = None;
        for handover in advised.iter().rev() {
            let since = *self.advised_since.entry(*handover).or_insert(now);
            let count = self.attempts.get(handover).map_or(0, |attempts| attempts.count);
            if now - since >= delay(handover, count) {
                due = Some((*handover, count + 1));
            } else if count == 0 && handover.reason == Reason::HigherPriority {
                // This better one is due soon, which saves a second transfer.
                due.take_if(|(worse, _)| worse.reason == Reason::HigherPriority);
            }
        }
        let (handover, count) = due?;
        self.attempts.insert(handover, Attempts { count, last: now });
        Some(handover)
    }
}

fn first_delay(reason: Reason, election_timeout: Duration) -> Duration {
    match reason {
        Reason::Trouble(Trouble::Leaving | Trouble::LogHangs) => election_timeout / 10,
        Reason::Trouble(Trouble::DiskTooSlow) => election_timeout / 2,
        // The voters notice a lost member, or finish a long apply, at slightly different times.
        Reason::Trouble(Trouble::ApplyLags) | Reason::ServesMore => election_timeout,
        // By then the others have reported whether their disks are full too.
        Reason::Trouble(Trouble::DiskFull) => election_timeout,
        Reason::StallsLess => election_timeout * 2,
        // No client waits, and a member in a crash loop should get no leadership.
        Reason::HigherPriority => election_timeout * 5,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    const SECOND: Duration = Duration::from_secs(1);

    impl HandoverDelay {
        fn choose(&mut self, preferred: &[u64]) -> Option<u64> {
            let handover = |target: &u64| Handover {
                target: *target,
                reason: Reason::HigherPriority,
            };
            let advised: Vec<_> = preferred.iter().map(handover).collect();
            self.due(&advised).map(|due| due.target)
        }
    }

    /// The seconds until one of `candidates` is chosen, and which.
    async fn next_choice(delay: &mut HandoverDelay, candidates: &[u64]) -> (u64, u64) {
        delay.restart();
        let begun = Instant::now();
        loop {
            if let Some(target) = delay.choose(candidates) {
                return (begun.elapsed().as_secs(), target);
            }
            sleep(SECOND).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_voter_that_keeps_losing_leadership_waits_longer() {
        let mut delay = HandoverDelay::new(SECOND);
        for seconds in [5, 10, 20, 40, 80, 160, 320, 320] {
            assert_eq!(next_choice(&mut delay, &[2]).await, (seconds, 2));
        }
        assert_eq!(next_choice(&mut delay, &[2, 3]).await, (5, 3), "the next best");
        sleep(3600 * SECOND).await;
        assert_eq!(next_choice(&mut delay, &[2, 3]).await, (5, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_better_voter_that_is_due_soon_is_waited_for() {
        let mut delay = HandoverDelay::new(SECOND);
        delay.choose(&[3]);
        sleep(2 * SECOND).await;
        delay.choose(&[2, 3]);
        sleep(3 * SECOND).await;
        assert_eq!(delay.choose(&[2, 3]), None);
        sleep(2 * SECOND).await;
        assert_eq!(delay.choose(&[2, 3]), Some(2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_missed_probe_restarts_the_delay() {
        let mut delay = HandoverDelay::new(SECOND);
        for _ in 0..3 {
            assert_eq!(delay.choose(&[2]), None);
            sleep(4 * SECOND).await;
            assert_eq!(delay.choose(&[]), None);
        }
    }
}
