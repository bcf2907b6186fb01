//! Measures by time how far a member is behind. A number of entries would not do, because a slow or distant member of a
//! busy cluster always lacks many.
//!
//! As in section 4.2.1 of the Raft dissertation, a *round* ends when the member has the entries that were committed at
//! its start.

use std::time::Duration;
use tokio::time::Instant;

#[derive(Clone, Copy, Debug)]
pub(super) struct Lag {
    target: u64,
    begun: Instant,
    /// The age of this round when the member was last seen behind. So a pause of the observer adds no lag.
    this_round: Duration,
    last_round: Option<Duration>,
}

impl Lag {
    pub fn new(committed: u64) -> Self {
        Self {
            target: committed,
            begun: Instant::now(),
            this_round: Duration::ZERO,
            last_round: None,
        }
    }

    /// Records that the member is at `position`.
    pub fn update(&mut self, position: u64, committed: u64) {
        if position < self.target {
            self.this_round = self.begun.elapsed();
            return;
        }
        *self = Self {
            last_round: Some(self.this_round),
            ..Self::new(committed)
        };
    }

    /// Whether this round or the last one has taken longer than `limit`.
    pub fn exceeds(&self, limit: Duration) -> bool {
        self.this_round.max(self.last_round.unwrap_or_default()) > limit
    }

    /// Whether the member has shown that it keeps up within `limit`.
    pub fn is_within(&self, limit: Duration) -> bool {
        self.last_round.is_some() && !self.exceeds(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_member_keeps_up_after_one_short_round_however_many_entries_it_lacks() {
        let mut lag = Lag::new(1000);
        assert!(!lag.is_within(SECOND) && !lag.exceeds(SECOND), "nothing is known yet");
        sleep(2 * SECOND).await;
        lag.update(999, 5000);
        lag.update(1000, 5000);
        assert!(lag.exceeds(SECOND), "the last round was long");
        sleep(SECOND).await;
        lag.update(4000, 9000);
        lag.update(5000, 9000);
        assert!(lag.is_within(SECOND));
        sleep(2 * SECOND).await;
        lag.update(5000, 9000);
        assert!(!lag.is_within(SECOND), "this round is long");
    }
}
