//! Paces the checks for clients that keep guessing the password of an account.
//!
//! A hash can't be interrupted, and even a thread of the lowest priority sometimes keeps its processor for a whole tick
//! of the scheduler. So only pauses between hashes keep a flood of guesses from delaying writes.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_edge::listen::limits::network;
use tokio::time::Instant;

/// This many wrong passwords from one address for one account count as guessing during a flood.
const FAILURES_MIN: u32 = 2;
/// How long failures are remembered after the last one.
const FAILURE_RETENTION: Duration = Duration::from_secs(60);
const CALLERS_MAX: usize = 4096;
/// Time between two paced checks, for each round of bcrypt. A round takes about a sixteenth of it.
const INTERVAL_PER_ROUND: Duration = Duration::from_millis(1);

/// While refusals follow each other within this time, the guesses come from a program, and the checks pause for
/// [`FLOOD_INTERVALS`] more.
const FLOOD_GAP: Duration = Duration::from_millis(100);
const FLOOD_INTERVALS: u32 = 5;

/// An address and an account.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Caller(u64);

pub struct BruteForceLimiter {
    interval: Duration,
    hasher: RandomState,
    /// The number of failures, and the time of the last one.
    failures: Mutex<HashMap<Caller, (u32, Instant)>>,
    next_check: Mutex<Instant>,
    last_refusal: Mutex<Option<Instant>>,
}

impl BruteForceLimiter {
    pub fn new(cost: u32) -> Self {
        Self {
            interval: INTERVAL_PER_ROUND * (1 << cost),
            hasher: RandomState::new(),
            failures: Mutex::default(),
            next_check: Mutex::new(Instant::now()),
            last_refusal: Mutex::default(),
        }
    }

    pub fn caller(&self, address: Option<IpAddr>, account: &str) -> Caller {
        Caller(self.hasher.hash_one((address.map(network), account)))
    }

    pub fn count_failure(&self, caller: Caller) {
        let count = self.recent_failures(caller).saturating_add(1);
        let mut failures = self.failures.lock();
        if failures.len() >= CALLERS_MAX {
            failures.clear();
        }
        failures.insert(caller, (count, Instant::now()));
    }

    pub fn is_guessing(&self, caller: Caller) -> bool {
        self.recent_failures(caller) >= FAILURES_MIN
    }

    fn recent_failures(&self, caller: Caller) -> u32 {
        let found = self.failures.lock().get(&caller).copied();
        found
            .filter(|(_, last)| last.elapsed() < FAILURE_RETENTION)
            .map_or(0, |(count, _)| count)
    }

    /// Reserves the time of the next check. `None`: that is more than one interval away.
    pub fn reserve_check(&self) -> Option<Instant> {
        let mut next = self.next_check.lock();
        let now = Instant::now();
        let mut last_refusal = self.last_refusal.lock();
        let is_flood = last_refusal.is_some_and(|at| now < at + FLOOD_GAP);
        let at = now.max(*next + self.interval * if is_flood { FLOOD_INTERVALS } else { 0 });
        if at > now + self.interval {
            *last_refusal = Some(now);
            return None;
        }
        *next = at + self.interval;
        Some(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_guessing_caller_is_paced_and_not_for_ever() {
        let guesses = BruteForceLimiter::new(10);
        let caller = |host, account| guesses.caller(Some([10, 0, 0, host].into()), account);
        (0..FAILURES_MIN).for_each(|_| guesses.count_failure(caller(1, "a")));
        let callers = [caller(1, "a"), caller(1, "b"), caller(2, "a")];
        assert_eq!(callers.map(|caller| guesses.is_guessing(caller)), [true, false, false]);
        let now = Instant::now();
        assert_eq!(
            [(); 3].map(|()| guesses.reserve_check()),
            [Some(now), Some(now + guesses.interval), None]
        );
        for _ in 0..60 {
            tokio::time::sleep(FLOOD_GAP / 2).await;
            assert_eq!(guesses.reserve_check(), None);
        }
        tokio::time::sleep(FLOOD_GAP).await;
        assert_eq!(guesses.reserve_check(), Some(Instant::now()), "the flood has ended");
        tokio::time::sleep(FAILURE_RETENTION).await;
        assert!(!guesses.is_guessing(caller(1, "a")));
    }
}
