//! What the ledger needs to know of the last few seconds.

use std::time::{Duration, Instant};

#[derive(Clone, Copy, Default)]
struct Sample {
    /// At the start of its period.
    revision: i64,
    /// The highest within its period.
    peak: u64,
}

/// Follows the revision and one figure through the present period and the one before.
#[derive(Default)]
pub(super) struct Recent<const PERIOD_SECS: u64> {
    begun: Option<Instant>,
    current: Sample,
    before: Sample,
}

impl<const PERIOD_SECS: u64> Recent<PERIOD_SECS> {
    pub fn record(&mut self, now: Instant, revision: i64, figure: u64) {
        let period = Duration::from_secs(PERIOD_SECS);
        if self.begun.is_none_or(|begun| now - begun >= period) {
            self.begun = Some(now);
            self.before = std::mem::replace(&mut self.current, Sample { revision, peak: 0 });
        }
        self.current.peak = self.current.peak.max(figure);
    }

    /// The revision of at least one period ago.
    pub fn revision(&self) -> i64 {
        self.before.revision
    }

    pub fn peak(&self) -> u64 {
        self.before.peak.max(self.current.peak)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_counts_for_one_to_two_periods() {
        let start = Instant::now();
        let mut recent = Recent::<4>::default();
        let seen = [(0, 500), (3, 100), (4, 100), (8, 100)].map(|(secs, volume_bytes)| {
            recent.record(start + Duration::from_secs(secs), 10 + secs as i64, volume_bytes);
            (recent.revision(), recent.peak())
        });
        assert_eq!(seen, [(0, 500), (0, 500), (10, 500), (14, 100)]);
    }
}
