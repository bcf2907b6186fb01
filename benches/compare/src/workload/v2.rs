//! etcd's v2 API. Each client has a connection of its own, as clients of this API do.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::{Bench, Sample};
use crate::args::Limit;
use crate::data::Random;
use crate::load::{Latencies, Step, Worker};
use crate::meter::Meter;
use crate::v2::{Answer, Connection};

const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 256;
const LOADERS: u64 = 50;
/// How long an event may take to all waiters.
const DELIVERY_MAX: Duration = Duration::from_secs(30);

fn path(number: u64) -> String {
    format!("/v2/keys/bench/{:03}/{number:06}", number % 100)
}

pub async fn put(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    run(bench, Ask::Put).await
}

pub async fn get(bench: &mut Bench<'_>, quorum: bool) -> anyhow::Result<()> {
    load(bench).await?;
    run(bench, Ask::Get { quorum }).await
}

#[derive(Clone, Copy)]
enum Ask {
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

async fn run(bench: &mut Bench<'_>, ask: Ask) -> anyhow::Result<()> {
    for &clients in &bench.args.clients {
        let mut workers = Vec::new();
        for client in 0..clients {
            workers.push(Client {
                connection: Connection::open(&bench.cluster.any()).await?,
                random: Random::new(client as u64),
                ask,
            });
        }
        bench.measure(workers).await?;
    }
    Ok(())
}

struct Client {
    connection: Connection,
    random: Random,
    ask: Ask,
}

impl Worker for Client {
    async fn step(&mut self) -> anyhow::Result<Step> {
        let number = self.random.below(KEYS);
        match self.ask {
            Ask::Put => put_one(&mut self.connection, number).await?,
            Ask::Get { quorum } => {
                let query = if quorum { "?quorum=true" } else { "" };
                let target = path(number) + query;
                let answer = self.connection.ask("GET", &target, "").await?;
                check(&answer, 200, &value(number))?;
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
    let answer = connection.ask("PUT", &path(number), &format!("value={value}")).await?;
    let expected = if answer.status == 201 { 201 } else { 200 };
    check(&answer, expected, &value)
}

/// The answer must have this status and show this value.
fn check(answer: &Answer, status: u16, value: &str) -> anyhow::Result<()> {
    let body = String::from_utf8_lossy(&answer.body);
    ensure!(
        answer.status == status && body.contains(&format!("\"value\":\"{value}\"")),
        "status {}: {body}",
        answer.status
    );
    Ok(())
}

/// Long polls on one directory. Each of them is answered by the next event, and the waiter asks for the one after it.
/// An operation is a delivered event.
pub async fn wait(bench: &mut Bench<'_>, waiters: usize) -> anyhow::Result<()> {
    let mut writer = Connection::open(&bench.cluster.any()).await?;
    let first = put_index(&mut writer).await?;
    let (tell, delivered) = mpsc::unbounded_channel();
    let (sent, sent_at) = watch::channel(Instant::now());
    let mut waiting = JoinSet::new();
    for _ in 0..waiters {
        let mut connection = Connection::open(&bench.cluster.any()).await?;
        let (tell, sent_at) = (tell.clone(), sent_at.clone());
        waiting.spawn(async move {
            let mut index = first;
            loop {
                index += 1;
                let target = format!("/v2/keys/waited?wait=true&recursive=true&waitIndex={index}");
                let answer = connection.ask("GET", &target, "").await?;
                ensure!(index_of(&answer)? == index, "a waiter missed event {index}");
                let latency = sent_at.borrow().elapsed();
                if tell.send(latency).is_err() {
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
    // The first events also wait until all waiters have asked.
    for _ in 0..3 {
        round.run(&mut Latencies::default()).await?;
    }
    let events = match bench.args.limit {
        Limit::Ops(events) => events.div_ceil(waiters as u64),
        Limit::Time(_) => u64::MAX,
    };
    let deadline = match bench.args.limit {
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
    bench.samples.push(Sample {
        workload: bench.workload,
        clients: None,
        metrics,
    });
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
        let in_time = tokio::time::timeout(DELIVERY_MAX, all).await;
        in_time.with_context(|| format!("an event did not reach all waiters within {DELIVERY_MAX:?}"))?
    }
}

async fn put_index(writer: &mut Connection) -> anyhow::Result<u64> {
    let answer = writer.ask("PUT", "/v2/keys/waited/key", "value=event").await?;
    index_of(&answer)
}

/// The index of the change that the answer shows.
fn index_of(answer: &Answer) -> anyhow::Result<u64> {
    let body: serde_json::Value = serde_json::from_slice(&answer.body)?;
    let index = body["node"]["modifiedIndex"].as_u64();
    index.with_context(|| format!("status {}: {body}", answer.status))
}
