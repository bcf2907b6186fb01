//! Operations at a fixed rate, or as fast as they complete, with the time of each.
//!
//! At a fixed rate, an operation that no client was free for counts from the moment when it was due. So a server that
//! stops for a second is seen with all operations of that second, and not with one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use tokio::task::JoinSet;

use crate::closed_loop::{Latencies, Limit, Outcome, Step, Worker};

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    /// When the operation began or was due, since the beginning.
    pub at: Duration,
    pub latency: Duration,
}

#[derive(Debug, Default)]
pub struct Samples {
    pub all: Vec<Sample>,
    pub elapsed: Duration,
}

impl Samples {
    /// The latencies at these fractions; 0.5 is the median. Zero if there are no samples.
    pub fn quantiles<const N: usize>(&self, fractions: [f64; N]) -> [Duration; N] {
        quantiles(self.all.iter().map(|sample| sample.latency).collect(), fractions)
    }

    /// The same for each of `parts` equal parts of the time. Returns where each part begins.
    pub fn over_time<const N: usize>(&self, parts: usize, fractions: [f64; N]) -> Vec<(Duration, [Duration; N])> {
        let length = self.elapsed / parts.max(1) as u32;
        let mut sorted = vec![Vec::new(); parts];
        for sample in &self.all {
            let part = (sample.at.as_secs_f64() / length.as_secs_f64()) as usize;
            sorted[part.min(parts - 1)].push(sample.latency);
        }
        let parts = sorted
            .into_iter()
            .enumerate()
            .filter(|(_, latencies)| !latencies.is_empty());
        parts
            .map(|(at, latencies)| (length * at as u32, quantiles(latencies, fractions)))
            .collect()
    }
}

fn quantiles<const N: usize>(mut latencies: Vec<Duration>, fractions: [f64; N]) -> [Duration; N] {
    latencies.sort_unstable();
    fractions.map(|fraction| {
        let at = (fraction * latencies.len() as f64).ceil() as usize;
        latencies.get(at.saturating_sub(1)).copied().unwrap_or_default()
    })
}

/// Hands out operations: all at once, or one after another at the rate.
struct Schedule {
    begun: Instant,
    limit: Limit,
    gap: Option<Duration>,
    next: AtomicU64,
}

impl Schedule {
    /// When the next operation is due, if there is one.
    fn take(&self) -> Option<Instant> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let due = match self.gap {
            Some(gap) => self.begun + gap.mul_f64(number as f64),
            None => Instant::now(),
        };
        let is_left = match self.limit {
            Limit::Time(length) => due < self.begun + length,
            Limit::Ops(ops) => number < ops,
        };
        is_left.then_some(due)
    }
}

/// Runs the clients until `limit`. `rate`: operations per second of all of them together. The first error ends it.
pub async fn run<W: Worker>(workers: Vec<W>, limit: Limit, rate: Option<f64>) -> anyhow::Result<Samples> {
    Ok(run_and_keep(workers, limit, rate).await?.1)
}

/// Like [`crate::closed_loop::drive`], at `rate` operations per second.
pub async fn drive<W: Worker>(workers: Vec<W>, limit: Limit, rate: f64) -> anyhow::Result<Outcome<W>> {
    let (workers, samples) = run_and_keep(workers, limit, Some(rate)).await?;
    let mut latencies = Latencies::default();
    samples.all.iter().for_each(|sample| latencies.record(sample.latency));
    Ok(Outcome {
        workers,
        latencies,
        elapsed: samples.elapsed,
    })
}

async fn run_and_keep<W: Worker>(
    workers: Vec<W>,
    limit: Limit,
    rate: Option<f64>,
) -> anyhow::Result<(Vec<W>, Samples)> {
    let schedule = Arc::new(Schedule {
        begun: Instant::now(),
        limit,
        gap: rate.map(|rate| Duration::from_secs_f64(1.0 / rate)),
        next: AtomicU64::new(0),
    });
    let mut clients = JoinSet::new();
    for mut worker in workers {
        let schedule = Arc::clone(&schedule);
        clients.spawn(async move {
            let mut samples = Vec::new();
            while let Some(due) = schedule.take() {
                // A timer may be late, and that is not the server's fault.
                let mut begun = due;
                if due > Instant::now() {
                    tokio::time::sleep_until(due.into()).await;
                    begun = Instant::now();
                }
                if worker.step().await? == Step::Exhausted {
                    break;
                }
                samples.push(Sample {
                    at: due - schedule.begun,
                    latency: begun.elapsed(),
                });
            }
            anyhow::Ok((worker, samples))
        });
    }
    let mut workers = Vec::new();
    let mut samples = Samples::default();
    while let Some(client) = clients.join_next().await {
        let (worker, mut own) = client.context("a client died")??;
        workers.push(worker);
        samples.all.append(&mut own);
    }
    samples.elapsed = schedule.begun.elapsed();
    Ok((workers, samples))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stops once for a while, like a server with a slow disk.
    struct Pause(u32);

    impl Worker for Pause {
        async fn step(&mut self) -> anyhow::Result<Step> {
            self.0 += 1;
            if self.0 == 3 {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            Ok(Step::Done)
        }
    }

    #[tokio::test]
    async fn a_pause_counts_for_all_that_was_due_in_it() {
        let samples = run(vec![Pause(0)], Limit::Ops(100), Some(250.0)).await.unwrap();
        assert_eq!(samples.all.len(), 100);
        let slow = samples
            .all
            .iter()
            .filter(|sample| sample.latency > Duration::from_millis(50));
        assert!(slow.count() > 20, "{samples:?}");
        let closed = run(vec![Pause(0)], Limit::Ops(100), None).await.unwrap();
        // Without a rate no operations overlap, so the pause counts once.
        let total: Duration = closed.all.iter().map(|sample| sample.latency).sum();
        assert!(total <= closed.elapsed, "{closed:?}");
        let [median, longest] = closed.quantiles([0.5, 1.0]);
        assert!(median < longest && longest >= Duration::from_millis(200));
        assert!(!samples.over_time(4, [1.0]).is_empty());
    }
}
