//! The last syncs of the log, and the last commits of the backend.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::episodes::{Episodes, Overlap};

/// A shorter sync or commit explains no slow request.
const NOTABLE: Duration = Duration::from_millis(10);
/// The typical sync is the median of this many, if they are no older than [`TYPICAL_AGE_MAX`].
const TYPICAL_OF: usize = 5;
const TYPICAL_AGE_MAX: Duration = Duration::from_secs(15);
/// A sync that has not ended counts as typical from this time on.
const HANGING: Duration = Duration::from_secs(1);
/// How often the thread's wait for a CPU is read while the syncs are fast.
const WAIT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Disk {
    syncs: Mutex<Syncs>,
    was_slow: AtomicBool,
    commits: Mutex<Episodes>,
}

#[derive(Default)]
struct Syncs {
    notable: Episodes,
    last: VecDeque<(Instant, Duration)>,
    /// When the wait of the log's thread was read, and its total by then.
    cpu_wait: Option<(Instant, Duration)>,
}

impl Disk {
    /// Call it on the thread that has synced.
    pub fn synced(&self, mut took: Duration) {
        let now = Instant::now();
        let mut syncs = self.syncs.lock();
        if took >= NOTABLE || syncs.cpu_wait.is_none_or(|(read_at, _)| now - read_at > WAIT_INTERVAL) {
            let total = quorate_os::thread::cpu_times().unwrap_or_default().waiting;
            let before = syncs.cpu_wait.replace((now, total)).map_or(total, |(_, before)| before);
            // Some of this wait may precede the sync. It is small unless the CPU is scarce, which is then the cause.
            took = took.saturating_sub(total.saturating_sub(before));
        }
        if took >= NOTABLE {
            syncs.notable.push(now, took);
        }
        self.was_slow.store(took >= NOTABLE, Ordering::Relaxed);
        if syncs.last.len() == TYPICAL_OF {
            syncs.last.pop_front();
        }
        syncs.last.push_back((now, took));
    }

    pub fn committed(&self, took: Duration) {
        if took >= NOTABLE {
            self.commits.lock().push(Instant::now(), took);
        }
    }

    pub fn was_last_sync_slow(&self) -> bool {
        self.was_slow.load(Ordering::Relaxed)
    }

    pub(super) fn syncs(&self, from: Instant, to: Instant) -> Overlap {
        self.syncs.lock().notable.overlap(from, to)
    }

    pub(super) fn commits(&self, from: Instant, to: Instant) -> Overlap {
        self.commits.lock().overlap(from, to)
    }

    /// `pending` is the time of the sync in progress.
    pub(super) fn typical_sync(&self, pending: Duration) -> Duration {
        let syncs = self.syncs.lock();
        let recent = syncs.last.iter().filter(|(ended, _)| ended.elapsed() < TYPICAL_AGE_MAX);
        let mut times: Vec<_> = recent.map(|(_, took)| *took).collect();
        times.sort();
        let median = times
            .get(times.len().saturating_sub(1) / 2)
            .copied()
            .unwrap_or_default();
        if pending >= HANGING {
            median.max(pending)
        } else {
            median
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_sync_is_not_typical() {
        let disk = Disk::default();
        let is_slow = |pending| disk.typical_sync(pending) > Duration::from_secs(1);
        assert!(!is_slow(Duration::ZERO));
        for secs in [0, 0, 60, 0, 60] {
            disk.synced(Duration::from_secs(secs));
        }
        assert!(!is_slow(Duration::ZERO));
        assert!(is_slow(HANGING * 2));
        disk.synced(Duration::from_secs(60));
        assert!(is_slow(Duration::ZERO));
    }
}
