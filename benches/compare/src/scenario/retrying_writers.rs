//! Writers that continue while members stop and start. Each one puts to its own key, one request after the other,
//! through one shared client. A log records when requests succeeded.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use quorate_client::Client;
use quorate_load::data::{Random, Values};
use quorate_load::grpc::{Caller, Rpc};
use quorate_types::proto::etcdserverpb::{PutRequest, RangeRequest, RangeResponse};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::bench::Bench;

const WRITERS: usize = 16;
const VALUE_BYTES: usize = 256;
/// The pause after a failed request. Without it, an outage would count one failure per microsecond.
const FAILED_PAUSE: Duration = Duration::from_millis(50);

pub struct RetryingWriters {
    log: Arc<Mutex<RequestLog>>,
    stop: watch::Sender<bool>,
    /// Each task returns the number in its last acknowledged put.
    writers: JoinSet<u64>,
}

/// The results of all requests.
#[derive(Default)]
pub struct RequestLog {
    /// Start and end of each successful request, ordered by end.
    done: Vec<(Instant, Instant)>,
    failed: Vec<String>,
}

/// How a disturbance affected the clients.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Impact {
    /// The longest time without a success.
    pub gap: Duration,
    /// Duration of the longest successful request.
    pub slowest: Duration,
}

impl RetryingWriters {
    /// Connects to all members and starts the writers.
    pub async fn start(bench: &Bench<'_>) -> anyhow::Result<Self> {
        let client = bench.cluster.client()?;
        let log = Arc::new(Mutex::new(RequestLog::default()));
        let (stop, stopped) = watch::channel(false);
        let mut writers = JoinSet::new();
        for number in 0..WRITERS {
            let writer = Writer {
                client: client.clone(),
                values: bench.values.clone(),
                log: Arc::clone(&log),
                number,
            };
            writers.spawn(writer.run(stopped.clone()));
        }
        Ok(Self { log, stop, writers })
    }

    /// The effects on the clients from `from` until now.
    pub fn impact_since(&self, from: Instant) -> Impact {
        lock(&self.log).impact(from, Instant::now())
    }

    pub fn succeeded(&self) -> usize {
        lock(&self.log).done.len()
    }

    /// Waits until another write succeeds.
    pub async fn wait_for_success(&self) -> anyhow::Result<()> {
        let began = Instant::now();
        let before = self.succeeded();
        while self.succeeded() == before {
            ensure!(
                began.elapsed() < Duration::from_secs(60),
                "no write succeeds: {:?}",
                self.error_counts()
            );
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// The error texts of failed requests, each with its count.
    fn error_counts(&self) -> BTreeMap<String, usize> {
        let mut texts = BTreeMap::new();
        for text in &lock(&self.log).failed {
            *texts.entry(text.clone()).or_insert(0) += 1;
        }
        texts
    }

    /// Stops the writers and waits for their last requests. Returns the number of failed requests and prints their
    /// errors to standard error. Fails unless each writer's key holds its last acknowledged put or a later one.
    pub async fn finish(mut self, bench: &Bench<'_>) -> anyhow::Result<usize> {
        let _ = self.stop.send(true);
        let mut acknowledged = Vec::new();
        while let Some(writer) = self.writers.join_next().await {
            acknowledged.push(writer.context("a writer died")?);
        }
        ensure!(
            acknowledged.len() == WRITERS,
            "{} of {WRITERS} writers came back",
            acknowledged.len()
        );
        let error_counts = self.error_counts();
        for (text, times) in &error_counts {
            eprint!("\n  {times} x {text} ");
        }
        let mut caller = Caller::connect(&bench.cluster.any()).await?;
        let mut found = Vec::new();
        for number in 0..WRITERS {
            let request = RangeRequest::single(key(number));
            let response: RangeResponse = caller.unary(Rpc::Range, &request).await?;
            let value = response.kvs.first().and_then(|kv| kv.value.first_chunk());
            found.push(value.map_or(0, |number| u64::from_le_bytes(*number)));
        }
        // The writers end in any order. The number of a put also identifies its writer: it is the remainder by
        // `WRITERS`.
        for acknowledged in acknowledged {
            let writer = (acknowledged % WRITERS as u64) as usize;
            ensure!(
                acknowledged >= WRITERS as u64,
                "writer {writer} never had a put acknowledged"
            );
            ensure!(
                found[writer] >= acknowledged,
                "writer {writer}: put {acknowledged} was acknowledged, but {} is stored",
                found[writer]
            );
        }
        Ok(error_counts.values().sum())
    }
}

impl RequestLog {
    fn impact(&self, from: Instant, until: Instant) -> Impact {
        let before = self.done.iter().rev().map(|(_, end)| *end).find(|end| *end <= from);
        let mut last = before.unwrap_or(from);
        let mut gap = Duration::ZERO;
        let mut slowest = Duration::ZERO;
        let within = self.done.iter().filter(|(_, end)| *end > from && *end <= until);
        for (begin, end) in within {
            gap = gap.max(end.saturating_duration_since(last));
            slowest = slowest.max(end.saturating_duration_since(*begin));
            last = *end;
        }
        Impact {
            gap: gap.max(until.saturating_duration_since(last)),
            slowest,
        }
    }
}

fn lock(log: &Mutex<RequestLog>) -> std::sync::MutexGuard<'_, RequestLog> {
    log.lock().unwrap_or_else(PoisonError::into_inner)
}

fn key(writer: usize) -> Bytes {
    format!("/steady/{writer:05}").into()
}

struct Writer {
    client: Client,
    values: Values,
    log: Arc<Mutex<RequestLog>>,
    number: usize,
}

impl Writer {
    async fn run(self, stopped: watch::Receiver<bool>) -> u64 {
        let mut random = Random::new(self.number as u64);
        let mut next = self.number as u64;
        let mut acknowledged = self.number as u64;
        while !*stopped.borrow() {
            next += WRITERS as u64;
            let mut value = self.values.cut(&mut random, VALUE_BYTES).to_vec();
            value[..8].copy_from_slice(&next.to_le_bytes());
            let request = PutRequest::new(key(self.number), value, 0);
            let began = Instant::now();
            let result = self.client.send(request).await;
            let ended = Instant::now();
            match result {
                Ok(_) => {
                    lock(&self.log).done.push((began, ended));
                    acknowledged = next;
                }
                Err(error) => {
                    lock(&self.log).failed.push(error.to_string());
                    tokio::time::sleep(FAILED_PAUSE).await;
                }
            }
        }
        acknowledged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_runs_from_the_last_success_before_to_the_first_after() {
        let zero = Instant::now();
        let at = |ms| zero + Duration::from_millis(ms);
        let log = RequestLog {
            done: vec![(at(0), at(10)), (at(10), at(20)), (at(15), at(320)), (at(320), at(330))],
            failed: Vec::new(),
        };
        let impact = log.impact(at(25), at(335));
        assert_eq!(impact.gap, Duration::from_millis(300));
        assert_eq!(impact.slowest, Duration::from_millis(305));
        // An outage that has not ended counts up to now.
        assert_eq!(log.impact(at(325), at(2000)).gap, Duration::from_millis(1670));
    }
}
