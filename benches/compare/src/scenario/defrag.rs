//! Defragments a leader whose file is half free. Measures how long that takes and how it affects puts at a modest,
//! fixed rate. `compact-defrag` requests the compaction immediately before, as many runbooks do.

use std::time::{Duration, Instant};

use anyhow::ensure;
use quorate_load::data;
use quorate_load::grpc::{Caller, Rpc};
use quorate_types::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DefragmentRequest, DefragmentResponse, StatusRequest, StatusResponse,
};

use super::paced_writer::PacedWriter;
use crate::bench::Bench;
use crate::cluster::Via;
use crate::meter::{mib, wait_until_idle};

const KEY_BYTES: u64 = 64;
/// Time after the end in which puts that waited for the defragmentation complete.
const DRAIN_TIME: Duration = Duration::from_millis(500);

pub async fn run(bench: &mut Bench<'_>, at_once: bool) -> anyhow::Result<()> {
    fill_twice(bench).await?;
    let revision = bench.revision().await?;
    if !at_once {
        compact(bench).await?;
    }
    let leader = bench.cluster.leadership().await?.leader;
    let mut caller = Caller::connect(&bench.cluster.nodes()[leader].endpoint()).await?;

    let (mut writer, before) = PacedWriter::idle(bench).await?;
    let was = status(&mut caller).await?;
    let cpu = bench.cluster.cpu_time()?;
    writer.take_slowest();
    let began = Instant::now();
    if at_once {
        let request = CompactionRequest {
            revision,
            physical: false,
        };
        let _: CompactionResponse = caller.unary(Rpc::Compact, &request).await?;
    }
    let _: DefragmentResponse = caller.unary(Rpc::Defragment, &DefragmentRequest {}).await?;
    let took = began.elapsed();
    tokio::time::sleep(DRAIN_TIME).await;
    let meanwhile = writer.take_latencies().await?;
    let slowest = writer.take_slowest().map_or(Duration::ZERO, |due| due - began);
    let is = status(&mut caller).await?;
    let cpu = bench.cluster.cpu_time()? - cpu;
    ensure!(
        is.db_size < was.db_size,
        "the file did not shrink: {} MiB",
        mib(is.db_size as u64)
    );
    let [p50, p99] = before.quantiles([0.5, 0.99]);
    let [p50_then, p99_then, max_then] = meanwhile.quantiles([0.5, 0.99, 1.0]);
    let metrics = vec![
        ("defragmentation, s", took.as_secs_f64()),
        ("file before, MiB", mib(was.db_size as u64)),
        ("file after, MiB", mib(is.db_size as u64)),
        ("put p50 before, µs", p50),
        ("put p50 meanwhile, µs", p50_then),
        ("put p99 before, µs", p99),
        ("put p99 meanwhile, µs", p99_then),
        ("put max meanwhile, µs", max_then),
        ("longest put after, s", slowest.as_secs_f64()),
        ("put p99 meanwhile / before", p99_then / p99),
        ("CPU of all meanwhile, s", cpu.as_secs_f64()),
    ];
    bench.record(metrics);
    Ok(())
}

/// Writes each key twice, so that a compaction frees half of the file.
pub(super) async fn fill_twice(bench: &Bench<'_>) -> anyhow::Result<()> {
    let value_bytes = bench.options.sizes.join_value_bytes;
    let keys = bench.options.sizes.join_bytes.div_ceil(KEY_BYTES + value_bytes);
    for _ in 0..2 {
        bench.fill(keys, value_bytes as usize, data::memory_key).await?;
    }
    Ok(())
}

/// Compacts all history, and waits until the members are idle.
pub(super) async fn compact(bench: &Bench<'_>) -> anyhow::Result<()> {
    let request = CompactionRequest {
        revision: bench.revision().await?,
        physical: true,
    };
    let mut caller = bench.pool_via(Via::Leader, 1).await?.caller(0);
    let _: CompactionResponse = caller.unary(Rpc::Compact, &request).await?;
    wait_until_idle(&bench.cluster.pids()).await
}

async fn status(caller: &mut Caller) -> anyhow::Result<StatusResponse> {
    caller.unary(Rpc::Status, &StatusRequest::default()).await
}
