//! etcd's v2 API. Each client has a connection of its own, as clients of this API do.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use quorate_load::closed_loop::{Latencies, Limit, Step, Worker};
use quorate_load::data::Random;
use quorate_load::v2::{Connection, Response};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::bench::Bench;
use crate::meter::Meter;

const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 256;
const LOADERS: u64 = 50;
/// How long an event may take to all waiters.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

fn path(number: u64) -> String {
    format!("/v2/keys/bench/{:03}/{number:06}", number % 100)
}

pub async fn put(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    run(bench, Operation::Put).await
}

pub async fn get(bench: &mut Bench<'_>, quorum: bool) -> anyhow::Result<()> {
    load(bench).await?;
    run(bench, Operation::Get { quorum }).await
}

#[derive(Clone, Copy)]
enum Operation {
    Put,
    Get { quorum: bool },
}

async fn load(bench: &Bench<'_>) -> anyhow::Result<()> {
    let mut loading = JoinSet::new();
    for loader in 0..LOADERS {
        let mut connection = Connection::open(&bench.cluster.any()).await?;
        loading.spawn(async move {
            for number in (loader..KEYS).step_by(LOADERS as usize) {
                put_one(&mut connection, number).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = loading.join_next().await {
        ended??;
    }
    Ok(())
}

async fn run(bench: &mut Bench<'_>, operation: Operation) -> anyhow::Result<()> {
    for &clients in &bench.options.clients {
        let mut workers = Vec::new();
        for client in 0..clients {
            workers.push(Client {
                connection: Connection::open(&bench.cluster.any()).await?,
                random: Random::new(client as u64),
                operation,
            });
        }
        bench.measure(workers).await?;
    }
    Ok(())
}

struct Client {
    connection: Connection,
    random: Random,
    operation: Operation,
}

impl Worker for Client {
    async fn step(&mut self) -> anyhow::Result<Step> {
        let number = self.random.below(KEYS);
        match self.operation {
            Operation::Put => put_one(&mut self.connection, number).await?,
            Operation::Get { quorum } => {
                let query = if quorum { "?quorum=true" } else { "" };
                let target = path(number) + query;
                let response = self.connection.send("GET", &target, "").await?;
                check(&response, 200, &value(number))?;
            }
        }
        Ok(Step::Done)
    }
}

fn value(number: u64) -> String {
    format!("{number:0VALUE_BYTES$}")
}

async fn put_one(connection: &mut Connection, number: u64) -> anyhow::Result<()> {
    let value = value(number);
    let response = connection.send("PUT", &path(number), &format!("value={value}")).await?;
    let expected = if response.status == 201 { 201 } else { 200 };
    check(&response, expected, &value)
}

/// The response must have this status and show this value.
fn check(response: &Response, status: u16, value: &str) -> anyhow::Result<()> {
    let body = String::from_utf8_lossy(&response.body);
    ensure!(
        response.status == status && body.contains(&format!("\"value\":\"{value}\"")),
        "status {}: {body}",
        response.status
    );
    Ok(())
}

/// Long polls on one directory. Each of them returns the next event, and the waiter requests the one after it.
/// An operation is a delivered event.
pub async fn wait(bench: &mut Bench<'_>, waiters: usize) -> anyhow::Result<()> {
    let mut writer = Connection::open(&bench.cluster.any()).await?;
    let first = put_index(&mut writer).await?;
    let (deliveries, delivered) = mpsc::unbounded_channel();
    let (sent, sent_at) = watch::channel(Instant::now());
    let mut waiting = JoinSet::new();
    for _ in 0..waiters {
        let mut connection = Connection::open(&bench.cluster.any()).await?;
        let deliveries = deliveries.clone();
        let sent_at = sent_at.clone();
        waiting.spawn(async move {
            let mut index = first;
            loop {
                index += 1;
                let target = format!("/v2/keys/waited?wait=true&recursive=true&waitIndex={index}");
                let response = connection.send("GET", &target, "").await?;
                ensure!(index_of(&response)? == index, "a waiter missed event {index}");
                let latency = sent_at.borrow().elapsed();
                if deliveries.send(latency).is_err() {
                    return anyhow::Ok(());
                }
            }
        });
    }
    let mut round = Round {
        writer,
        waiters,
        sent,
        delivered,
        waiting,
    };
    // The first events also wait until all waiters have sent their requests.
    for _ in 0..3 {
        round.run(&mut Latencies::default()).await?;
    }
    let events = match bench.options.limit {
        Limit::Ops(events) => events.div_ceil(waiters as u64),
        Limit::Time(_) => u64::MAX,
    };
    let deadline = match bench.options.limit {
        Limit::Time(length) => Some(length),
        Limit::Ops(_) => None,
    };
    let mut latencies = Latencies::default();
    let meter = Meter::open(bench.cluster.pids()).await?;
    let began = Instant::now();
    for _ in 0..events {
        round.run(&mut latencies).await?;
        if deadline.is_some_and(|length| began.elapsed() > length) {
            break;
        }
    }
    let metrics = meter.close(latencies, began.elapsed()).await?;
    bench.record(metrics);
    Ok(())
}

struct Round {
    writer: Connection,
    waiters: usize,
    sent: watch::Sender<Instant>,
    delivered: mpsc::UnboundedReceiver<Duration>,
    waiting: JoinSet<anyhow::Result<()>>,
}

impl Round {
    /// Puts a key and waits until all waiters have its event.
    async fn run(&mut self, latencies: &mut Latencies) -> anyhow::Result<()> {
        self.sent.send_replace(Instant::now());
        put_index(&mut self.writer).await?;
        let all = async {
            for _ in 0..self.waiters {
                tokio::select! {
                    latency = self.delivered.recv() => latencies.record(latency.context("all waiters ended")?),
                    Some(ended) = self.waiting.join_next() => ended??,
                }
            }
            anyhow::Ok(())
        };
        let in_time = tokio::time::timeout(DELIVERY_TIMEOUT, all).await;
        in_time.with_context(|| format!("an event did not reach all waiters within {DELIVERY_TIMEOUT:?}"))?
    }
}

async fn put_index(writer: &mut Connection) -> anyhow::Result<u64> {
    let response = writer.send("PUT", "/v2/keys/waited/key", "value=event").await?;
    index_of(&response)
}

/// The index of the change that the response shows.
fn index_of(response: &Response) -> anyhow::Result<u64> {
    let body: serde_json::Value = serde_json::from_slice(&response.body)?;
    let index = body["node"]["modifiedIndex"].as_u64();
    index.with_context(|| format!("status {}: {body}", response.status))
}
