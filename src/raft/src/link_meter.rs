//! Judges a link by the times of its responses. A long round trip is no stall, but a response that comes much later than
//! the quickest one is.

use crate::leader_policy::{Link, LinkState, Stalls};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// Stalls count for this many periods. A period is an election timeout.
const WINDOW_PERIODS: u32 = 12;

/// A link that was down is recovering for this many periods.
const RECOVERY_PERIODS: u32 = 5;

/// The shortest delay that counts as a stall.
pub fn stall_min(election_timeout: Duration) -> Duration {
    (election_timeout / 50).max(Duration::from_millis(20))
}

pub struct LinkMeter {
    period: Duration,
    /// When each response in the window came, and how long it took. Empty while the link is down.
    responses: VecDeque<(Instant, Duration)>,
    failed_at: Option<Instant>,
}

impl LinkMeter {
    pub fn new(election_timeout: Duration) -> Self {
        Self {
            period: election_timeout,
            responses: VecDeque::new(),
            failed_at: None,
        }
    }

    pub fn responded(&mut self, took: Duration) {
        let now = Instant::now();
        let window = self.period * WINDOW_PERIODS;
        let outdated = self.responses.partition_point(|(at, _)| now - *at > window);
        self.responses.drain(..outdated);
        self.responses.push_back((now, took));
    }

    pub fn failed(&mut self) {
        self.responses.clear();
        self.failed_at = Some(Instant::now());
    }

    pub fn link(&self) -> Link {
        let state = match self.failed_at {
            _ if self.responses.is_empty() => LinkState::Down,
            Some(at) if at.elapsed() < self.period * RECOVERY_PERIODS => LinkState::Recovering,
            _ => LinkState::Up,
        };
        let stalls = self.stalls().unwrap_or_default();
        Link { state, stalls }
    }

    fn stalls(&self) -> Option<Stalls> {
        let now = Instant::now();
        let round_trip = self.responses.iter().map(|(_, took)| *took).min()?;
        let stall_min = stall_min(self.period);
        let mut by_period = [Duration::ZERO; WINDOW_PERIODS as usize];
        for (at, took) in &self.responses {
            let delay = *took - round_trip;
            let age = (now - *at).div_duration_f32(self.period) as usize;
            if let Some(stalled) = by_period.get_mut(age).filter(|_| delay >= stall_min) {
                *stalled += delay;
            }
        }
        let (oldest, _) = self.responses.front()?;
        let observed = (now - *oldest).max(self.period);
        let stalled: Duration = by_period.iter().sum();
        Some(Stalls {
            permille: (stalled * 1000).div_duration_f32(observed) as u32,
            periods: by_period.iter().filter(|stalled| **stalled >= 2 * stall_min).count() as u32,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    const PERIOD: Duration = Duration::from_secs(1);

    async fn respond(meter: &mut LinkMeter, times: usize, millis: &[u64]) {
        for took in millis.repeat(times).into_iter().map(Duration::from_millis) {
            sleep(took).await;
            meter.responded(took);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn distance_and_one_pause_are_no_lasting_stalls() {
        let mut meter = LinkMeter::new(PERIOD);
        respond(&mut meter, 30, &[200, 210]).await;
        assert_eq!(meter.link().stalls, Stalls::default());
        respond(&mut meter, 1, &[900]).await;
        assert_eq!(meter.link().stalls.periods, 1);
        respond(&mut meter, 5, &[200, 200, 200, 400]).await;
        assert!(meter.link().stalls.are_lasting());
        respond(&mut meter, 65, &[200]).await;
        assert_eq!(meter.link().stalls, Stalls::default());
    }

    #[tokio::test(start_paused = true)]
    async fn a_link_recovers_before_it_is_up() {
        let mut meter = LinkMeter::new(PERIOD);
        meter.failed();
        assert_eq!(meter.link().state, LinkState::Down);
        respond(&mut meter, 49, &[100]).await;
        assert_eq!(meter.link().state, LinkState::Recovering);
        respond(&mut meter, 2, &[100]).await;
        assert_eq!(meter.link().state, LinkState::Up);
    }
}
