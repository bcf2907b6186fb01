//! The delays between attempts that keep failing. The caller sleeps, so this serves threads and tasks alike.

use std::time::Duration;

/// A delay that grows with each failure, up to a maximum.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    growth: f64,
    next: Duration,
}

impl Backoff {
    pub const fn doubling(first: Duration, max: Duration) -> Self {
        Self::growing(first, max, 2.0)
    }

    /// Each delay is `growth` times the one before.
    pub const fn growing(first: Duration, max: Duration, growth: f64) -> Self {
        Self {
            first,
            max,
            growth,
            next: first,
        }
    }

    /// Returns the delay after a failure, and makes the following one longer.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = delay.mul_f64(self.growth).min(self.max);
        delay
    }

    /// What [`Self::next_delay`] will return.
    pub fn peek(&self) -> Duration {
        self.next
    }

    /// Begins again with the first delay.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn delays_double_exactly_and_stay_at_the_maximum() {
        let max = Duration::from_secs(300);
        for first in [5, 10, 20, 100, 200, 1000, 5000].map(ms) {
            let mut backoff = Backoff::doubling(first, max);
            let mut expected = first;
            for _ in 0..100 {
                assert_eq!(backoff.next_delay(), expected);
                expected = max.min(expected * 2);
            }
        }
    }

    #[test]
    fn delays_may_grow_by_another_factor() {
        let mut backoff = Backoff::growing(ms(1000), ms(3000), 1.6);
        for expected in [1000, 1600, 2560, 3000] {
            assert_eq!(backoff.next_delay(), ms(expected));
        }
    }

    #[test]
    fn a_peek_changes_nothing_and_a_reset_begins_again() {
        let mut backoff = Backoff::doubling(ms(10), ms(100));
        backoff.next_delay();
        assert_eq!(backoff.peek(), ms(20));
        assert_eq!(backoff.next_delay(), ms(20));
        backoff.reset();
        assert_eq!(backoff.next_delay(), ms(10));
    }
}
