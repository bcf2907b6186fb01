//! The last times at which something has held this member up.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

const KEPT: usize = 64;

/// Their ends and durations, the oldest first.
#[derive(Default)]
pub struct Episodes(VecDeque<(Instant, Duration)>);

/// The episodes that overlap a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overlap {
    /// Only their time within the period.
    pub total: Duration,
    /// The whole duration of the longest.
    pub longest: Duration,
}

impl Overlap {
    pub fn add(&mut self, (ended, took): (Instant, Duration), from: Instant, to: Instant) {
        let began = ended.checked_sub(took).unwrap_or(ended);
        let within = ended.min(to).saturating_duration_since(began.max(from));
        if !within.is_zero() {
            self.total += within;
            self.longest = self.longest.max(took);
        }
    }
}

impl Episodes {
    pub fn push(&mut self, ended: Instant, took: Duration) {
        if self.0.len() == KEPT {
            self.0.pop_front();
        }
        self.0.push_back((ended, took));
    }

    pub fn overlap(&self, from: Instant, to: Instant) -> Overlap {
        let mut overlap = Overlap::default();
        for episode in self.0.iter().rev().take_while(|(ended, _)| *ended > from) {
            overlap.add(*episode, from, to);
        }
        overlap
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_within_the_period_counts() {
        let start = Instant::now();
        let millis = Duration::from_millis;
        let mut episodes = Episodes::default();
        for (ended, took) in [(900, 900), (1100, 200), (1500, 50), (2400, 300)] {
            episodes.push(start + millis(ended), millis(took));
        }
        let overlap = episodes.overlap(start + millis(1000), start + millis(2000));
        assert_eq!((overlap.total, overlap.longest), (millis(150), millis(200)));
    }
}
