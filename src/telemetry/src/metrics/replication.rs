//! Figures about the replication of the log, for `/v2/stats`.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_types::proto::quorate::peer::Append;

/// Rates are those of the last messages, this many at most; etcd's value.
const RECENT: usize = 200;
/// After this long without a message the rates are 0.
const RATE_EXPIRY: Duration = Duration::from_secs(1);

/// Messages with log entries, in one direction.
#[derive(Debug, Default)]
pub struct Appends {
    count: AtomicU64,
    recent: Mutex<VecDeque<(Instant, usize)>>,
}

impl Appends {
    /// Counts a message, unless it has no entries: then it only reports a commit, or that the leader lives.
    pub fn record(&self, append: &Append) {
        if append.entries.is_empty() {
            return;
        }
        self.count.fetch_add(1, Ordering::Relaxed);
        let bytes = append.entries.iter().map(|entry| entry.payload.len()).sum();
        let mut recent = self.recent.lock();
        if recent.len() == RECENT {
            recent.pop_front();
        }
        recent.push_back((Instant::now(), bytes));
    }

    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Messages and bytes per second.
    pub fn rates(&self) -> (f64, f64) {
        let recent = self.recent.lock();
        let (Some((first, _)), Some((last, _))) = (recent.front(), recent.back()) else {
            return (0.0, 0.0);
        };
        let secs = last.duration_since(*first).as_secs_f64();
        if secs == 0.0 || last.elapsed() > RATE_EXPIRY {
            return (0.0, 0.0);
        }
        let bytes: usize = recent.iter().map(|(_, bytes)| bytes).sum();
        (recent.len() as f64 / secs, bytes as f64 / secs)
    }
}

/// Statistics of the leader's exchange with one follower.
#[derive(Debug, Default)]
pub struct FollowerStats {
    succeeded: AtomicU64,
    failed: AtomicU64,
    delays: Mutex<Delays>,
}

/// Round trips in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delays {
    pub count: u64,
    pub last: f64,
    pub min: f64,
    pub max: f64,
    sum: f64,
    squares: f64,
}

impl Delays {
    pub fn average(&self) -> f64 {
        self.sum / self.count.max(1) as f64
    }

    pub fn deviation(&self) -> f64 {
        let mean = self.average();
        (self.squares / self.count.max(1) as f64 - mean * mean).max(0.0).sqrt()
    }
}

impl FollowerStats {
    pub fn succeeded(&self) {
        self.succeeded.fetch_add(1, Ordering::Relaxed);
    }

    pub fn failed(&self, messages: usize) {
        self.failed.fetch_add(messages as u64, Ordering::Relaxed);
    }

    pub fn took(&self, took: Duration) {
        let millis = took.as_secs_f64() * 1000.0;
        let mut delays = self.delays.lock();
        let is_first = delays.count == 0;
        delays.min = if is_first { millis } else { delays.min.min(millis) };
        delays.max = delays.max.max(millis);
        delays.count += 1;
        delays.last = millis;
        delays.sum += millis;
        delays.squares += millis * millis;
    }

    /// Acknowledged and failed messages.
    pub fn counts(&self) -> (u64, u64) {
        (
            self.succeeded.load(Ordering::Relaxed),
            self.failed.load(Ordering::Relaxed),
        )
    }

    pub fn delays(&self) -> Delays {
        *self.delays.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_types::proto::quorate::peer::Entry;

    #[test]
    fn only_messages_with_entries_count() {
        let appends = Appends::default();
        appends.record(&Append::default());
        let payload = vec![0; 100].into();
        let entry = Entry {
            payload,
            ..Entry::default()
        };
        let append = Append {
            entries: vec![entry],
            ..Append::default()
        };
        assert_eq!((appends.count(), appends.rates()), (0, (0.0, 0.0)));
        for _ in 0..3 {
            appends.record(&append);
            std::thread::sleep(Duration::from_millis(1));
        }
        let (messages, bytes) = appends.rates();
        assert_eq!(appends.count(), 3);
        assert!(messages > 0.0 && (bytes / messages - 100.0).abs() < 0.1);
    }

    #[test]
    fn delays_are_summed_up() {
        let stats = FollowerStats::default();
        for millis in [2, 4, 6] {
            stats.took(Duration::from_millis(millis));
        }
        let delays = stats.delays();
        assert_eq!(
            (delays.min, delays.max, delays.last, delays.average()),
            (2.0, 6.0, 6.0, 4.0)
        );
        assert!((delays.deviation() - (8.0_f64 / 3.0).sqrt()).abs() < 1e-9);
    }
}
