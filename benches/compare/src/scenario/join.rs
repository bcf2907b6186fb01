//! Adds a member to a cluster with much data. Measures the time from `member add` until the new member has caught up,
//! and how that affects puts at a modest, fixed rate.
//!
//! The member has caught up when its own revision has reached the one that the leader had a moment before, and it
//! serves a linearizable read. Whether it has all the data is checked after the measurement.

use std::time::Instant;

use anyhow::{Context, ensure};
use quorate_load::data;
use quorate_load::grpc::{Caller, Rpc};
use quorate_os::usage;
use quorate_types::proto::etcdserverpb::{RangeRequest, RangeResponse};

use super::paced_writer::PacedWriter;
use crate::bench::Bench;
use crate::meter::{mib, wait_until_idle};

/// Names of the figures that have targets.
pub const CAUGHT_UP: &str = "member add until caught up, s";
pub const P99_RATIO: &str = "put p99 meanwhile / before";

const KEY_BYTES: u64 = 64;
const PREFIX: &str = "/registry/pods/";

pub async fn run(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    let value_bytes = bench.options.sizes.join_value_bytes;
    let keys = bench.options.sizes.join_bytes.div_ceil(KEY_BYTES + value_bytes);
    let began = Instant::now();
    bench.fill(keys, value_bytes as usize, data::memory_key).await?;
    let loading = began.elapsed();
    wait_until_idle(&bench.cluster.pids()).await?;

    let (mut writer, before) = PacedWriter::idle(bench).await?;

    let leader = bench.cluster.leadership().await?.leader;
    let cpu = bench.cluster.cpu_time()?;
    let sent = writer.sent();
    let (new, began) = bench.cluster.add_member().await?;
    bench.cluster.wait_until_caught_up(new, leader).await?;
    let equal = began.elapsed();
    bench.cluster.node_mut(new).wait_until_serving(None).await?;
    let caught_up = began.elapsed();
    let meanwhile = writer.take_latencies().await?;
    let cpu = bench.cluster.cpu_time()? - cpu;
    let sent = writer.sent() - sent;
    let peak = usage::memory(bench.cluster.nodes()[new].pid())?.high_water();
    count(bench, new, keys).await?;

    let completed = meanwhile.len();
    let [p50, p99] = before.quantiles([0.5, 0.99]);
    let [p50_then, p99_then] = meanwhile.quantiles([0.5, 0.99]);
    let metrics = vec![
        (CAUGHT_UP, caught_up.as_secs_f64()),
        ("… until its revision was the leader's, s", equal.as_secs_f64()),
        ("put p50 before, µs", p50),
        ("put p50 meanwhile, µs", p50_then),
        ("put p99 before, µs", p99),
        ("put p99 meanwhile, µs", p99_then),
        (P99_RATIO, p99_then / p99),
        ("puts meanwhile, sent", sent as f64),
        ("puts meanwhile, completed", completed as f64),
        ("CPU of all meanwhile, s", cpu.as_secs_f64()),
        ("peak MiB of the new member", mib(peak)),
        ("loaded MiB", mib(keys * (KEY_BYTES + value_bytes))),
        ("load ops/s", keys as f64 / loading.as_secs_f64()),
    ];
    bench.record(metrics);
    Ok(())
}

/// Fails unless the new member itself has all keys.
async fn count(bench: &Bench<'_>, member: usize, keys: u64) -> anyhow::Result<()> {
    let request = RangeRequest {
        key: PREFIX.into(),
        range_end: data::prefix_end(PREFIX),
        count_only: true,
        serializable: true,
        ..Default::default()
    };
    let mut caller = Caller::connect(&bench.cluster.nodes()[member].endpoint()).await?;
    let response: RangeResponse = caller.unary(Rpc::Range, &request).await.context("count")?;
    ensure!(
        response.count == keys as i64,
        "the new member has {} of {keys} keys",
        response.count
    );
    Ok(())
}
