//! Sends puts at a fixed rate, whether responses arrive or not, to measure how another operation affects the clients of
//! a moderately used service. Latency counts from the time when a put was due, so a stalled server does not get fewer
//! requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_load::closed_loop::Latencies;
use quorate_load::data::Random;
use quorate_load::grpc::Pool;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, JoinSet};

use crate::bench::{Bench, put};

const VALUE_BYTES: usize = 256;
const CLIENTS: usize = 10;
const IDLE: Duration = Duration::from_secs(10);
const IDLE_QUICK: Duration = Duration::from_secs(1);
const KEYS: u64 = 1_000;

pub struct PacedWriter {
    cut: mpsc::Sender<oneshot::Sender<Latencies>>,
    task: JoinHandle<anyhow::Result<()>>,
    sent: Arc<AtomicU64>,
    slowest: Slowest,
}

/// The longest latency since it was last taken, and when that put was due.
type Slowest = Arc<Mutex<Option<(Duration, Instant)>>>;

impl PacedWriter {
    async fn start(bench: &Bench<'_>, per_second: u64) -> anyhow::Result<Self> {
        let pool = bench.pool(CLIENTS).await?;
        let values = bench.values.clone();
        let mut random = Random::new(0xace);
        let values = move |number: u64| {
            let key = Bytes::from(format!("/pace/{:05}", number % KEYS));
            (key, values.cut(&mut random, VALUE_BYTES))
        };
        let (cut, cuts) = mpsc::channel(1);
        let sent = Arc::new(AtomicU64::new(0));
        let slowest = Slowest::default();
        let task = tokio::spawn(run(
            pool,
            Duration::from_secs(1) / per_second as u32,
            values,
            cuts,
            Arc::clone(&sent),
            Arc::clone(&slowest),
        ));
        Ok(Self {
            cut,
            task,
            sent,
            slowest,
        })
    }

    /// Starts the puts, and returns their latencies over a time in which nothing else happens.
    pub async fn idle(bench: &Bench<'_>) -> anyhow::Result<(Self, Latencies)> {
        let mut writer = Self::start(bench, bench.options.sizes.join_rate).await?;
        let idle = if bench.options.quick { IDLE_QUICK } else { IDLE };
        tokio::time::sleep(idle / 5).await;
        writer.take_latencies().await?; // drop the first latencies, which include one-time work
        tokio::time::sleep(idle).await;
        let idle = writer.take_latencies().await?;
        Ok((writer, idle))
    }

    /// Returns the latencies of the puts that completed since the last call. Waits until there is one.
    pub async fn take_latencies(&mut self) -> anyhow::Result<Latencies> {
        let (reply, take) = oneshot::channel();
        if self.cut.send(reply).await.is_ok()
            && let Ok(latencies) = take.await
        {
            return Ok(latencies);
        }
        match (&mut self.task).await.context("the paced writer died")? {
            Ok(()) => anyhow::bail!("the paced writer ended"),
            Err(error) => Err(error.context("a put at a fixed rate")),
        }
    }

    /// When the put with the longest latency since the last call was due.
    pub fn take_slowest(&self) -> Option<Instant> {
        self.slowest.lock().take().map(|(_, due)| due)
    }

    pub fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }
}

impl Drop for PacedWriter {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(
    pool: Pool,
    every: Duration,
    mut pair: impl FnMut(u64) -> (Bytes, Bytes) + Send,
    mut cuts: mpsc::Receiver<oneshot::Sender<Latencies>>,
    sent: Arc<AtomicU64>,
    slowest: Slowest,
) -> anyhow::Result<()> {
    let mut ticks = tokio::time::interval(every); // after a delay it catches up, so the rate holds
    let mut in_flight = JoinSet::new();
    let mut latencies = Latencies::default();
    loop {
        tokio::select! {
            due = ticks.tick() => {
                let number = sent.fetch_add(1, Ordering::Relaxed);
                let (key, value) = pair(number);
                let mut caller = pool.caller(number as usize);
                in_flight.spawn(async move {
                    put(&mut caller, key, value).await?;
                    anyhow::Ok((Instant::from(due).elapsed(), Instant::from(due)))
                });
            }
            Some(done) = in_flight.join_next() => {
                let done = done.context("a put died")??;
                latencies.record(done.0);
                let mut slowest = slowest.lock();
                *slowest = (*slowest).max(Some(done));
            }
            cut = cuts.recv(), if !latencies.is_empty() => match cut {
                Some(reply) => {
                    let _ = reply.send(std::mem::take(&mut latencies)); // the receiver may have been dropped
                }
                None => return Ok(()),
            },
        }
    }
}
