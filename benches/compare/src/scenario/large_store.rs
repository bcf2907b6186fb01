//! Loads a large store. Measures its memory, its reads and writes, and how soon it serves again after a kill.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use quorate_load::closed_loop::{Step, Worker, drive};
use quorate_load::data::{self, Random, Values};
use quorate_load::grpc::{Caller, Rpc};
use quorate_types::proto::etcdserverpb::{PutRequest, RangeRequest, RangeResponse};

use crate::bench::{Bench, put};
use crate::bulk_load::{self, TXN_BYTES_MAX};
use crate::meter::{Sampler, mib, wait_until_idle};
use crate::node::Node;
use crate::scenario::memory::{check_acknowledged, count, disk_bytes, kill_under_load, largest, under_load_key};
use crate::scenario::millis;

const RESTART: &str = "restart after SIGKILL, s";
const RESTART_COLD: &str = "… from an evicted page cache, s";

const CLIENTS: usize = 16;
const KEY_BYTES: u64 = 64;

pub async fn run(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    let keys = bench.options.sizes.large_keys;
    let cpu = bench.cluster.cpu_time()?;
    let began = Instant::now();
    let sampler = Sampler::start(bench.cluster.pids());
    let value_bytes = load(bench).await?;
    let loading = began.elapsed();
    wait_until_idle(&bench.cluster.pids()).await?;
    let cpu = bench.cluster.cpu_time()? - cpu;
    let disk = disk_bytes(bench)?;
    let [get_rate, get_p99] = at_random(bench, value_bytes, false).await.context("gets")?;
    let [put_rate, put_p99] = at_random(bench, value_bytes, true).await.context("puts")?;
    let compaction = bench.compact().await?;
    let peak = sampler.finish().await?.largest();

    let warm = kill_and_restart(bench, false).await?;
    let cold = kill_and_restart(bench, true).await?;
    let restarted = largest(bench)?;
    let began = Instant::now();
    count(bench, keys).await?;
    bench.record(vec![
        ("loading, s", loading.as_secs_f64()),
        ("loading, CPU µs per key", cpu.as_secs_f64() * 1e6 / keys as f64),
        ("data directories, MiB", mib(disk)),
        ("peak resident MiB", mib(peak.high_water())),
        ("… of it anonymous", mib(peak.anon)),
        ("random gets per second", get_rate),
        ("… p99, µs", get_p99),
        ("random puts per second", put_rate),
        ("… their p99, µs", put_p99),
        ("compaction of those puts, s", compaction.as_secs_f64()),
        (RESTART, warm.as_secs_f64()),
        (RESTART_COLD, cold.as_secs_f64()),
        ("peak resident MiB of that restart", mib(restarted.high_water())),
        ("count of all keys, ms", millis(began.elapsed())),
    ]);
    Ok(())
}

/// Loads the keys in scattered order. Returns the size of each value.
async fn load(bench: &mut Bench<'_>) -> anyhow::Result<usize> {
    let keys = bench.options.sizes.large_keys;
    let pair_bytes = bench.options.sizes.large_bytes / keys;
    ensure!(
        (KEY_BYTES..TXN_BYTES_MAX / 2).contains(&pair_bytes),
        "--large-mib and --large-keys give {pair_bytes} bytes per key; expected {KEY_BYTES} to 512 KiB"
    );
    let value_bytes = (pair_bytes - KEY_BYTES) as usize;
    let values = bench.values.clone();
    let put = move |at| {
        let key = data::memory_key(data::scattered(at, keys));
        PutRequest::new(key, values.cut(&mut Random::new(at), value_bytes), 0)
    };
    bulk_load::run(bench, keys, bulk_load::puts_per_txn(pair_bytes), put).await?;
    Ok(value_bytes)
}

async fn kill_and_restart(bench: &mut Bench<'_>, evict: bool) -> anyhow::Result<Duration> {
    let acknowledged = kill_under_load(bench).await?;
    if evict {
        bench.cluster.nodes().iter().try_for_each(Node::drop_page_cache)?;
    }
    let took = bench.cluster.restart_all(&under_load_key(0)).await?;
    check_acknowledged(bench, &acknowledged).await?;
    Ok(took)
}

/// Reads or writes random keys. Returns the operations per second and their p99.
async fn at_random(bench: &Bench<'_>, value_bytes: usize, writes: bool) -> anyhow::Result<[f64; 2]> {
    let pool = bench.pool(CLIENTS).await?;
    let clients = (0..CLIENTS).map(|client| Client {
        caller: pool.caller(client),
        random: Random::new(client as u64 + if writes { 100 } else { 0 }),
        keys: bench.options.sizes.large_keys,
        value_bytes,
        values: writes.then(|| bench.values.clone()),
    });
    let outcome = drive(clients.collect(), bench.options.limit).await?;
    let rate = outcome.ops() as f64 / outcome.elapsed.as_secs_f64();
    Ok([rate, outcome.latencies.quantiles([0.99])[0]])
}

struct Client {
    caller: Caller,
    random: Random,
    keys: u64,
    value_bytes: usize,
    /// `None` for a reader.
    values: Option<Values>,
}

impl Worker for Client {
    async fn step(&mut self) -> anyhow::Result<Step> {
        let key = data::memory_key(self.random.below(self.keys));
        if let Some(values) = &self.values {
            put(&mut self.caller, key, values.cut(&mut self.random, self.value_bytes)).await?;
            return Ok(Step::Done);
        }
        let request = RangeRequest::single(key);
        let response: RangeResponse = self.caller.unary(Rpc::Range, &request).await?;
        let found = response.kvs.first().map(|kv| kv.value.len());
        ensure!(found == Some(self.value_bytes), "a get found {found:?} bytes");
        Ok(Step::Done)
    }
}
