//! Watchers that all get each change. An operation is an event that has arrived, and its latency counts from the moment
//! before the change was sent.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use prost::Message;
use quorate_load::closed_loop::{Limit, Step, Worker};
use quorate_load::grpc::Pool;
use quorate_load::paced::{self, Sample, Samples};
use quorate_load::watch;
use quorate_load::workload::{Client, Keys};
use quorate_types::proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::run::Target;

/// How long the last events may take.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// When changes were sent. The value of a change is its number.
type Sent = Arc<Mutex<HashMap<Bytes, Instant>>>;

/// Notes when each change is sent. The server can't have told a watcher before that.
struct Writer {
    client: Client,
    sent: Sent,
}

impl Worker for Writer {
    async fn step(&mut self) -> Result<Step> {
        let client = &mut self.client;
        let sent = &self.sent;
        let note = |value: &Bytes| {
            let mut sent = sent.lock().unwrap_or_else(PoisonError::into_inner);
            sent.insert(value.clone(), Instant::now());
        };
        client.put_with_hook(note).await?;
        Ok(Step::Done)
    }
}

pub async fn watch(
    target: &Target,
    keys: &Arc<Keys>,
    watchers: usize,
    clients: Vec<Client>,
    limit: Limit,
    rate: Option<f64>,
) -> Result<Samples> {
    let sent = Sent::default();
    let mut watching = JoinSet::new();
    let pool = Pool::connect(&target.endpoints, watchers.div_ceil(100).max(1)).await?;
    for number in 0..watchers {
        let watcher = WatchCreateRequest::prefix(&keys.prefix);
        let (requests, mut responses) = watch::open(pool.caller(number), [watcher]).await?;
        let sent = sent.clone();
        watching.spawn(async move {
            let _requests = requests; // dropping it would end the stream
            let mut seen = Vec::new();
            while let Ok(response) = timeout(IDLE_TIMEOUT, responses.next()).await {
                let now = Instant::now();
                let response = WatchResponse::decode(response?.context("the server ended a watch")?)?;
                let sent = sent.lock().unwrap_or_else(PoisonError::into_inner);
                for event in response.events {
                    let at = event.kv.and_then(|kv| sent.get(&kv.value).copied());
                    seen.extend(at.map(|at| (at, now - at)));
                }
            }
            anyhow::Ok(seen)
        });
    }
    let begun = Instant::now();
    let writers = clients.into_iter().map(|client| Writer {
        client,
        sent: sent.clone(),
    });
    let written = paced::run(writers.collect(), limit, rate).await?;
    let mut samples = Samples {
        elapsed: written.elapsed,
        ..Samples::default()
    };
    while let Some(seen) = watching.join_next().await {
        let seen = seen.context("a watcher died")??;
        samples.all.extend(seen.into_iter().map(|(at, latency)| Sample {
            at: at.saturating_duration_since(begun),
            latency,
        }));
    }
    let got = samples.all.len();
    let expected = written.all.len() * watchers;
    ensure!(got == expected, "the watchers got {got} of {expected} events");
    Ok(samples)
}
