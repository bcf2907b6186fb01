//! What the ledger needs to know of the last few seconds.

use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Default)]
struct Sample {
    /// At the start of its period.
    revision: i64,
    /// The highest within its period.
    volume_bytes: u64,
}

#[derive(Default)]
pub(super) struct Recent {
    begun: Option<Instant>,
    current: Sample,
    before: Sample,
}

impl Recent {
    pub fn record(&mut self, now: Instant, revision: i64, volume_bytes: u64) {
        if self.begun.is_none_or(|begun| now - begun >= PERIOD) {
            self.begun = Some(now);
            self.before = std::mem::replace(&mut self.current, Sample { revision, volume_bytes });
        }
        self.current.volume_bytes = self.current.volume_bytes.max(volume_bytes);
    }

    /// The revision of at least one period ago.
    pub fn settled_revision(&self) -> i64 {
        self.before.revision
    }

    /// The most room that the store and the log have had. A replaced file is freed gradually, and that must cost no history.
    pub fn volume_bytes(&self) -> u64 {
        self.before.volume_bytes.max(self.current.volume_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_counts_for_one_to_two_periods() {
        let start = Instant::now();
        let mut recent = Recent::default();
        let seen = [(0, 500), (3, 100), (4, 100), (8, 100)].map(|(secs, volume_bytes)| {
            recent.record(start + Duration::from_secs(secs), 10 + secs as i64, volume_bytes);
            (recent.settled_revision(), recent.volume_bytes())
        });
        assert_eq!(seen, [(0, 500), (0, 500), (10, 500), (14, 100)]);
    }
}
