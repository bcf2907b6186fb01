//! Limits the rate at which a leader appends batches that grow the store.
//!
//! A limit ends by itself unless it is renewed, so a caller that fails leaves nothing behind.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How long a limit holds.
const LIMIT_LIFETIME: Duration = Duration::from_secs(1);

/// How much unused time later batches may make up for.
const BURST: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(crate) struct WriteThrottle {
    /// Spares the lock while there is no limit.
    is_limited: AtomicBool,
    limit: Mutex<Option<Limit>>,
}

struct Limit {
    bytes_per_sec: u64,
    ends: Instant,
    /// When the next batch may be appended.
    due: Instant,
}

impl WriteThrottle {
    /// Sets or renews the limit.
    pub fn limit(&self, bytes_per_sec: u64) {
        let now = Instant::now();
        let mut limit = self.limit.lock();
        *limit = Some(Limit {
            bytes_per_sec: bytes_per_sec.max(1),
            ends: now + LIMIT_LIFETIME,
            due: limit.as_ref().map_or(now, |before| before.due),
        });
        self.is_limited.store(true, Ordering::Relaxed);
    }

    /// Waits until a batch of this size may be appended, and counts it.
    pub async fn admit(&self, bytes: usize) {
        while let Some(retry) = self.try_admit(bytes) {
            sleep_until(retry).await;
        }
    }

    /// `None`: the batch is admitted. Otherwise the time for the next attempt.
    fn try_admit(&self, bytes: usize) -> Option<Instant> {
        if !self.is_limited.load(Ordering::Relaxed) {
            return None;
        }
        let now = Instant::now();
        let mut guard = self.limit.lock();
        let Some(limit) = guard.as_mut().filter(|limit| limit.ends > now) else {
            *guard = None;
            self.is_limited.store(false, Ordering::Relaxed);
            return None;
        };
        if limit.due > now {
            return Some(limit.due.min(limit.ends));
        }
        // A timer fires only once a millisecond. Without a burst, that would be the limit for small batches.
        let earliest = now.checked_sub(BURST).unwrap_or(now);
        let duration = Duration::from_secs_f64(bytes as f64 / limit.bytes_per_sec as f64);
        limit.due = limit.due.max(earliest) + duration;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batches_keep_to_a_limit_until_it_ends() {
        let throttle = WriteThrottle::default();
        let begun = Instant::now();
        throttle.admit(1 << 30).await;
        assert_eq!(begun.elapsed(), Duration::ZERO, "without a limit");
        for _ in 0..30_000 {
            throttle.limit(1_000_000);
            throttle.admit(100).await;
        }
        assert!(begun.elapsed().abs_diff(Duration::from_secs(3)) < BURST);
        let last_renewal = Instant::now();
        for _ in 0..10 {
            throttle.admit(1 << 30).await;
        }
        assert!(last_renewal.elapsed() <= LIMIT_LIFETIME + BURST);
    }
}
