//! When a key expires, as a time of day. The replicated clock of the v2 keys knows only how much time passes. So the
//! member that responds adds its own time of day.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use jiff::SignedDuration;
use quorate_runtime::rfc3339;

/// Smaller changes of the difference are not shown, so that a key shows the same expiry in each response.
const STEP_MILLIS: i64 = 300;

/// The difference between the time of day and the replicated clock, in milliseconds.
#[derive(Debug, Default)]
pub struct ClockOffset(AtomicI64);

#[derive(Clone, Copy, Debug, Default)]
pub struct TimeOfDay {
    difference: i64,
}

impl TimeOfDay {
    /// `now` is what the replicated clock shows.
    pub fn of(known: &ClockOffset, now: i64) -> Self {
        let millis = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_millis();
        let difference = i64::try_from(millis).unwrap_or(i64::MAX).saturating_sub(now);
        let before = known.0.load(Ordering::Relaxed);
        if difference.abs_diff(before) <= STEP_MILLIS as u64 {
            return Self { difference: before };
        }
        known.0.store(difference, Ordering::Relaxed);
        Self { difference }
    }

    /// Formats readings of the replicated clock.
    pub fn text(self) -> impl Fn(i64) -> String + Send {
        move |end| {
            let time = SignedDuration::from_millis(end.saturating_add(self.difference));
            // The last second that the format has.
            let last = SignedDuration::from_secs(253_402_300_799);
            rfc3339::format(time.min(last)).unwrap_or_default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_time_is_stable() {
        let known = ClockOffset::default();
        let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
        let first = TimeOfDay::of(&known, 5_000).text()(6_000);
        assert_eq!(TimeOfDay::of(&known, 5_100).text()(6_000), first);
        assert_ne!(TimeOfDay::of(&known, 15_000).text()(6_000), first);
        let exact = TimeOfDay::of(&ClockOffset(AtomicI64::new(1_000)), now() - 1_000);
        assert_eq!(exact.text()(500), "1970-01-01T00:00:01.5Z");
        assert_eq!(exact.text()(i64::MAX), "9999-12-31T23:59:59Z");
    }
}
