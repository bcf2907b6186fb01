//! Limits the rate at which a leader appends batches that grow the store.
//!
//! All writes wait in one queue. If writers offer more than a limit allows, the queue would grow until every write times
//! out, also the small ones. So no batch waits long: an old one passes a *soft* limit, and fails at a *hard* one.
//!
//! A limit ends by itself unless it is renewed, so a caller that fails leaves nothing behind.

use crate::batch::Batch;
use parking_lot::Mutex;
use quorate_store::command::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How long a limit holds.
const LIMIT_LIFETIME: Duration = Duration::from_secs(1);

/// How much unused time later batches may make up for.
const BURST: Duration = Duration::from_millis(20);

/// A batch of this age passes the soft limit.
const SOFT_AGE_MAX: Duration = Duration::from_millis(500);

/// A batch of this age fails if the hard limit holds it back.
const HARD_AGE_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct WriteThrottle {
    pub hard: RateLimiter,
    pub soft: RateLimiter,
}

#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Admission {
    Admitted,
    TooOld,
}

impl WriteThrottle {
    /// Waits until a batch may be appended. `age`: the time since its first command arrived.
    pub async fn admit(&self, batch: &Batch, age: Duration) -> Admission {
        match self.admit_bytes(batch.len(), age).await {
            Admission::TooOld if has_remedy(batch) => Admission::Admitted,
            admission => admission,
        }
    }

    async fn admit_bytes(&self, bytes: usize, age: Duration) -> Admission {
        if self.hard.is_idle() && self.soft.is_idle() {
            return Admission::Admitted;
        }
        let now = Instant::now();
        if let Some(patience) = SOFT_AGE_MAX.checked_sub(age) {
            // A batch that passes by its age is not counted, because later ones would wait for it.
            let _ = timeout_at(now + patience, self.soft.admit(bytes)).await;
        }
        match timeout_at(now + HARD_AGE_MAX.saturating_sub(age), self.hard.admit(bytes)).await {
            Ok(()) => Admission::Admitted,
            Err(_) => Admission::TooOld,
        }
    }
}

/// An operator frees the disk with these commands. They must not fail because they share a batch with large writes.
fn has_remedy(batch: &Batch) -> bool {
    let is_remedy = |command: &Command| matches!(command, Command::Compact(_) | Command::MemberRemove(_));
    batch.commands().is_ok_and(|commands| commands.iter().any(is_remedy))
}

#[derive(Default)]
pub(crate) struct RateLimiter {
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

impl RateLimiter {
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

    fn is_idle(&self) -> bool {
        !self.is_limited.load(Ordering::Relaxed)
    }

    /// Waits until a batch of this size may be appended, and counts it.
    async fn admit(&self, bytes: usize) {
        while let Some(retry) = self.try_admit(bytes) {
            sleep_until(retry).await;
        }
    }

    /// `None`: the batch is admitted. Otherwise the time for the next attempt.
    fn try_admit(&self, bytes: usize) -> Option<Instant> {
        if self.is_idle() {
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
    use quorate_store::Origin;
    use quorate_store::command::{self, FIRST_LEVEL, Principal};

    #[tokio::test(start_paused = true)]
    async fn batches_keep_to_a_limit_until_it_ends() {
        let throttle = RateLimiter::default();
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

    #[tokio::test(start_paused = true)]
    async fn an_old_batch_passes_the_soft_limit_and_fails_at_the_hard_one() {
        use Admission::{Admitted, TooOld};
        let throttle = WriteThrottle::default();
        let behind_large_batch = async |limiter: &RateLimiter, age_ms| {
            limiter.limit(1000);
            assert_eq!(throttle.admit_bytes(900, Duration::ZERO).await, Admitted);
            let begun = Instant::now();
            let admission = throttle.admit_bytes(1, Duration::from_millis(age_ms)).await;
            let waited = begun.elapsed();
            tokio::time::sleep(2 * LIMIT_LIFETIME).await;
            (admission, waited.as_millis())
        };
        assert_eq!(behind_large_batch(&throttle.soft, 0).await, (Admitted, 500));
        assert_eq!(behind_large_batch(&throttle.soft, 100).await, (Admitted, 400));
        assert_eq!(behind_large_batch(&throttle.soft, 3000).await, (Admitted, 0));
        assert_eq!(behind_large_batch(&throttle.hard, 1000).await, (Admitted, 900));
        assert_eq!(behind_large_batch(&throttle.hard, 1500).await, (TooOld, 500));
    }

    #[tokio::test(start_paused = true)]
    async fn a_compaction_passes_the_hard_limit_with_its_batch() {
        let batch = |commands: &[Command]| {
            let mut buffer = Batch::buffer(0);
            for command in commands {
                command::encode_of(&Principal::Unnamed, &mut buffer, command);
            }
            Batch::seal(buffer, Origin::default(), FIRST_LEVEL)
        };
        let put = || Command::Put(Default::default());
        let throttle = WriteThrottle::default();
        throttle.hard.limit(1);
        assert_eq!(
            throttle.admit(&batch(&[put()]), HARD_AGE_MAX).await,
            Admission::Admitted
        );
        assert_eq!(throttle.admit(&batch(&[put()]), HARD_AGE_MAX).await, Admission::TooOld);
        let mixed = batch(&[put(), Command::Compact(Default::default())]);
        assert_eq!(throttle.admit(&mixed, HARD_AGE_MAX).await, Admission::Admitted);
    }
}
