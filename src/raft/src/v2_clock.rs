//! The clock of the v2 keys.
//!
//! The clock is a number in the replicated state. Only the leader moves it on: it stamps the time on each batch with a
//! command of the v2 API, and on an empty one every half second while a key has a TTL. A new leader continues from the
//! last stamp that was applied. So time without a leader does not count, and no key expires early, whatever the wall
//! clocks of the members show.
//!
//! A stamp is valid only in an entry of its own term. Otherwise a leader that was deposed and elected again could use a
//! reading that contains the time between, and keys would expire early by that time.

use crate::batch::{Batch, Stamp};
use crate::lessor::Clock;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// How often the clock moves on without a write; etcd's period.
pub const TICK: Duration = Duration::from_millis(500);

pub struct V2Clock {
    clock: Arc<dyn Clock>,
    base: Mutex<Option<LeaderBase>>,
    /// The last stamp that was applied here, and when.
    applied: Mutex<(i64, Duration)>,
}

/// The reading from which this leader continues.
struct LeaderBase {
    term: u64,
    time: i64,
    since: Duration,
}

impl V2Clock {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            base: Mutex::default(),
            applied: Mutex::default(),
        }
    }

    pub fn applied(&self, time: i64) {
        *self.applied.lock() = (time, self.clock.now());
    }

    /// The current time, as far as this member can tell. While keys have TTLs, it is right to a few milliseconds.
    pub fn estimate(&self) -> i64 {
        let (time, at) = *self.applied.lock();
        let passed = self.clock.now().saturating_sub(at).min(2 * TICK);
        time.saturating_add(passed.as_millis() as i64)
    }

    /// This member leads `term`, and the last applied stamp is `time`.
    pub fn lead(&self, term: u64, time: i64) {
        let since = self.clock.now();
        *self.base.lock() = Some(LeaderBase { term, time, since });
    }

    /// Another member leads.
    pub fn follow(&self) {
        *self.base.lock() = None;
    }

    /// Stamps a batch that needs the time. `None`: this member does not lead, or has not applied everything from before
    /// its term.
    pub fn stamp(&self, batch: Batch) -> Option<Batch> {
        if !batch.needs_time() {
            return Some(batch);
        }
        let base = self.base.lock();
        let base = base.as_ref()?;
        let passed = self.clock.now().saturating_sub(base.since);
        let passed = i64::try_from(passed.as_millis()).unwrap_or(i64::MAX);
        Some(batch.stamped(Stamp {
            term: base.term,
            time: base.time.saturating_add(passed),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct ManualClock(Mutex<Duration>);

    impl Clock for ManualClock {
        fn now(&self) -> Duration {
            *self.0.lock()
        }
    }

    #[test]
    fn the_clock_runs_only_for_the_leader_and_from_the_last_stamp() {
        let clock = Arc::new(ManualClock(Mutex::new(Duration::from_secs(1000))));
        let time = V2Clock::new(clock.clone());
        let stamp = || time.stamp(Batch::tick()).map(|batch| batch.stamp().unwrap());
        assert_eq!(stamp(), None);
        time.lead(3, 500);
        assert_eq!(stamp(), Some(Stamp { term: 3, time: 500 }));
        *clock.0.lock() += Duration::from_millis(1234);
        assert_eq!(stamp(), Some(Stamp { term: 3, time: 1734 }));
        time.follow();
        assert_eq!(stamp(), None);
        *clock.0.lock() += Duration::from_secs(60);
        time.lead(5, 2000);
        assert_eq!(stamp(), Some(Stamp { term: 5, time: 2000 }));
    }
}
