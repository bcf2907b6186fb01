//! Closed-loop clients: each sends its next request when the last one has completed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use tokio::task::JoinSet;

/// How long clients may wait for their last responses after the window's end.
const GRACE: Duration = Duration::from_secs(60);

/// When a measured window ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Limit {
    Time(Duration),
    /// Operations of all clients together.
    Ops(u64),
}

/// The outcome of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// One operation, completed and checked.
    Done,
    /// No work is left, so the client ends.
    Exhausted,
}

/// One logical client.
pub trait Worker: Send + 'static {
    /// Does one operation and checks its response.
    fn step(&mut self) -> impl Future<Output = anyhow::Result<Step>> + Send;
}

/// Latencies in units of 0.1 µs, which are precise enough and need half the memory of nanoseconds.
#[derive(Clone, Debug, Default)]
pub struct Latencies(Vec<u32>);

impl Latencies {
    pub fn record(&mut self, latency: Duration) {
        self.0.push(u32::try_from(latency.as_nanos() / 100).unwrap_or(u32::MAX));
    }

    pub fn append(&mut self, mut other: Self) {
        self.0.append(&mut other.0);
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the latencies at these fractions in microseconds; 0.5 is the median.
    pub fn quantiles<const N: usize>(mut self, fractions: [f64; N]) -> [f64; N] {
        self.0.sort_unstable();
        fractions.map(|fraction| {
            let at = (fraction * self.0.len() as f64).ceil() as usize;
            self.0
                .get(at.saturating_sub(1))
                .map_or(f64::NAN, |tenths| f64::from(*tenths) / 10.0)
        })
    }
}

/// The result of a window.
pub struct Outcome<W> {
    /// The clients, so that another window can continue with them.
    pub workers: Vec<W>,
    pub latencies: Latencies,
    /// The time from the first request to the last response.
    pub elapsed: Duration,
}

impl<W> Outcome<W> {
    pub fn ops(&self) -> u64 {
        self.latencies.len() as u64
    }
}

/// Runs the clients until `limit`, or until they have no work left. The first error ends the window.
pub async fn drive<W: Worker>(workers: Vec<W>, limit: Limit) -> anyhow::Result<Outcome<W>> {
    let began = Instant::now();
    let started = Arc::new(AtomicU64::new(0));
    let mut clients = JoinSet::new();
    for mut worker in workers {
        let started = Arc::clone(&started);
        let may_start = move || match limit {
            Limit::Time(length) => began.elapsed() < length,
            Limit::Ops(ops) => started.fetch_add(1, Ordering::Relaxed) < ops,
        };
        clients.spawn(async move {
            let mut latencies = Latencies::default();
            while may_start() {
                let sent = Instant::now();
                match worker.step().await? {
                    Step::Done => latencies.record(sent.elapsed()),
                    Step::Exhausted => break,
                }
            }
            anyhow::Ok((worker, latencies))
        });
    }
    let timeout = match limit {
        Limit::Time(length) => length + GRACE,
        Limit::Ops(_) => Duration::from_secs(1800),
    };
    let mut outcome = Outcome {
        workers: Vec::new(),
        latencies: Latencies::default(),
        elapsed: Duration::ZERO,
    };
    let gather = async {
        while let Some(client) = clients.join_next().await {
            let (worker, latencies) = client.context("a client died")??;
            outcome.workers.push(worker);
            outcome.latencies.append(latencies);
        }
        anyhow::Ok(())
    };
    match tokio::time::timeout(timeout, gather).await {
        Ok(result) => result?,
        Err(_) => bail!("clients still wait for responses after {timeout:?}"),
    }
    outcome.elapsed = began.elapsed();
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Counter {
        left: u64,
        fails: bool,
    }

    impl Worker for Counter {
        async fn step(&mut self) -> anyhow::Result<Step> {
            if self.left == 0 {
                return Ok(Step::Exhausted);
            }
            self.left -= 1;
            tokio::task::yield_now().await;
            if self.fails {
                bail!("wrong response")
            } else {
                Ok(Step::Done)
            }
        }
    }

    fn counters(clients: usize, left: u64) -> Vec<Counter> {
        (0..clients).map(|_| Counter { left, fails: false }).collect()
    }

    #[tokio::test]
    async fn an_ops_limit_is_kept_exactly() {
        let outcome = drive(counters(7, u64::MAX), Limit::Ops(100)).await.unwrap();
        assert_eq!(outcome.ops(), 100);
        assert_eq!(outcome.workers.len(), 7);
    }

    #[tokio::test]
    async fn exhausted_clients_end_the_window() {
        let outcome = drive(counters(3, 5), Limit::Time(Duration::from_secs(600)))
            .await
            .unwrap();
        assert_eq!(outcome.ops(), 15);
    }

    #[tokio::test]
    async fn one_wrong_response_fails_the_window() {
        let mut workers = counters(3, u64::MAX);
        workers.push(Counter { left: 10, fails: true });
        let error = drive(workers, Limit::Time(Duration::from_secs(600)))
            .await
            .err()
            .unwrap();
        assert_eq!(error.to_string(), "wrong response");
    }

    #[test]
    fn quantiles_are_of_the_recorded_values() {
        let mut latencies = Latencies::default();
        for micros in (1..=100).rev() {
            latencies.record(Duration::from_micros(micros));
        }
        assert_eq!(latencies.clone().quantiles([0.5, 0.99, 1.0]), [50.0, 99.0, 100.0]);
        assert!(Latencies::default().quantiles([0.5])[0].is_nan());
    }
}
