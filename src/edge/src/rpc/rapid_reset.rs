//! Limits how many calls a client may reset before they get a response.
//!
//! Clients reset calls all the time: a watcher of etcd's lock recipe ends its stream when it has seen the event it
//! waited for, deadlines pass, users give up. These calls cost no more than others. But a client that starts calls only
//! to reset them at once makes handlers run for the price of two small frames each (CVE-2023-44487). So each call that
//! is reset early counts, and each served call compensates for one. HTTP/2's library limits the resets of calls that it
//! has not passed to us yet.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Limits;

/// Calls that a client may reset early before any call was served.
const BURST: f64 = 1000.0;
/// The rate at which that allowance refills, in calls per second.
const PER_SEC: f64 = 200.0;
/// The maximum of served calls that are remembered as compensation: as many as a connection can have open.
const EARNED_MAX: f64 = Limits::STREAMS_MAX as f64;
/// A call that waited this long was reset because we are slow, so it does not count.
const EARLY_RESET_WINDOW: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Resets {
    /// Calls that were served since the last early reset.
    served: AtomicU64,
    bucket: Mutex<Bucket>,
    spent: AtomicBool,
}

#[derive(Debug)]
struct Bucket {
    left: f64,
    earned: f64,
    at: Instant,
}

impl Resets {
    pub(crate) fn new() -> Self {
        Self {
            served: AtomicU64::new(0),
            bucket: Mutex::new(Bucket::new(Instant::now())),
            spent: AtomicBool::new(false),
        }
    }

    /// Counts a call that was served, or partly served if it streams.
    pub(crate) fn served(&self) {
        self.served.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a call that the client reset without a response after `lived`. `allowed` is the time from the call's
    /// start to its deadline. Clients reset calls at their deadline themselves, usually a moment before we do, so a
    /// reset in the second half of that time does not count.
    pub(crate) fn count_reset(&self, lived: Duration, allowed: Option<Duration>) {
        if lived >= EARLY_RESET_WINDOW || allowed.is_some_and(|allowed| lived >= allowed / 2) {
            return;
        }
        let served = self.served.swap(0, Ordering::Relaxed);
        if !self.bucket.lock().take(Instant::now(), served) {
            self.spent.store(true, Ordering::Relaxed);
        }
    }

    /// Whether there were too many early resets. The connection then ends.
    pub(crate) fn is_spent(&self) -> bool {
        self.spent.load(Ordering::Relaxed)
    }
}

impl Bucket {
    fn new(now: Instant) -> Self {
        Self {
            left: BURST,
            earned: 0.0,
            at: now,
        }
    }

    fn take(&mut self, now: Instant, served: u64) -> bool {
        let since = now.saturating_duration_since(self.at).as_secs_f64();
        self.at = now;
        self.left = (self.left + since * PER_SEC).min(BURST);
        self.earned = (self.earned + served as f64).min(EARNED_MAX);
        let from = if self.earned >= 1.0 {
            &mut self.earned
        } else {
            &mut self.left
        };
        *from -= 1.0;
        *from >= 0.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// HTTP/2 rapid reset (CVE-2023-44487).
    #[test]
    fn a_burst_is_forgiven_and_a_flood_is_not() {
        let start = Instant::now();
        let mut bucket = Bucket::new(start);
        assert!((0..1000).all(|_| bucket.take(start, 0)));
        assert!(!bucket.take(start, 0));
        // A steady rate within the limit is allowed for ever, but it saves up no more than one burst.
        let mut bucket = Bucket::new(start);
        assert!((0..10_000).all(|n| bucket.take(start + Duration::from_millis(5 * n), 0)));
        let later = start + Duration::from_secs(3600);
        assert!((0..1000).all(|_| bucket.take(later, 0)));
        assert!(!bucket.take(later, 0));
    }

    #[test]
    fn served_calls_make_up_for_others() {
        let start = Instant::now();
        let mut bucket = Bucket::new(start);
        assert!(bucket.take(start, 5000));
        assert!((0..5999).all(|_| bucket.take(start, 0)));
        assert!(!bucket.take(start, 0));
        let mut bucket = Bucket::new(start);
        assert!((0..100_000).all(|_| bucket.take(start, 1)));
    }

    #[test]
    fn a_late_reset_is_allowed() {
        let resets = Resets::new();
        let moment = Duration::from_millis(1);
        let second = Duration::from_secs(1);
        for _ in 0..5000 {
            resets.count_reset(second, None);
            resets.count_reset(49 * moment, Some(50 * moment));
        }
        assert!(!resets.is_spent());
        for _ in 0..5000 {
            resets.count_reset(moment, Some(50 * moment));
        }
        assert!(resets.is_spent());
    }
}
