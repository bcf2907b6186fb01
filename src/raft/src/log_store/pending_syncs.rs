//! Measures how long the disk has completed no append.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Appends in flight, and the time since which none has completed.
pub struct PendingSyncs {
    in_flight: AtomicUsize,
    start: Instant,
    /// Milliseconds after `start`: when the last append completed, or the first one in flight began.
    progress_ms: AtomicU64,
}

impl Default for PendingSyncs {
    fn default() -> Self {
        Self {
            in_flight: AtomicUsize::new(0),
            start: Instant::now(),
            progress_ms: AtomicU64::new(0),
        }
    }
}

impl PendingSyncs {
    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    pub fn begin(&self) {
        // The time without appends must not count as a hanging disk.
        if self.in_flight.fetch_add(1, Ordering::AcqRel) == 0 {
            self.progress_ms.store(self.now(), Ordering::Release);
        }
    }

    pub fn end(&self) {
        self.progress_ms.store(self.now(), Ordering::Release);
        self.in_flight.fetch_sub(1, Ordering::AcqRel);
    }

    pub fn stuck_for(&self) -> Duration {
        if self.in_flight.load(Ordering::Acquire) == 0 {
            return Duration::ZERO;
        }
        Duration::from_millis(self.now().saturating_sub(self.progress_ms.load(Ordering::Acquire)))
    }
}
