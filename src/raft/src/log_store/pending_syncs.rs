//! Measures how long the disk has completed no append.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Appends in flight, and the time since which none has completed.
pub struct Syncs {
    under_way: AtomicUsize,
    start: Instant,
    /// Milliseconds after `start`: when the last append completed, or the first one in flight began.
    moved: AtomicU64,
}

impl Default for Syncs {
    fn default() -> Self {
        Self {
            under_way: AtomicUsize::new(0),
            start: Instant::now(),
            moved: AtomicU64::new(0),
        }
    }
}

impl Syncs {
    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    pub fn begin(&self) {
        // The time without appends must not count as a hanging disk.
        if self.under_way.fetch_add(1, Ordering::AcqRel) == 0 {
            self.moved.store(self.now(), Ordering::Release);
        }
    }

    pub fn end(&self) {
        self.moved.store(self.now(), Ordering::Release);
        self.under_way.fetch_sub(1, Ordering::AcqRel);
    }

    pub fn stuck_for(&self) -> Duration {
        if self.under_way.load(Ordering::Acquire) == 0 {
            return Duration::ZERO;
        }
        Duration::from_millis(self.now().saturating_sub(self.moved.load(Ordering::Acquire)))
    }
}
