//! Stops the leader with SIGTERM under retrying clients. Measures the longest time without a success, and counts failed
//! requests.

use std::time::{Duration, Instant};

use anyhow::Context;

use super::retrying_writers::RetryingWriters;
use super::{election_timeout, millis, spread};
use crate::bench::Bench;
use crate::node::Stop;

/// Names of the figures that have targets.
pub const LONGEST_REQUEST: &str = "longest request, worst, ms";
pub const FAILED: &str = "failed requests, all repetitions";

/// How long effects are still counted after the process has exited, in election timeouts.
const AFTERMATH: u32 = 3;

pub async fn run(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    let timeout = election_timeout(bench.options);
    let load = RetryingWriters::start(bench).await?;
    let mut gaps = Vec::new();
    let mut slowest = Duration::ZERO;
    let mut exits = Vec::new();
    let began = Instant::now();
    let mut terms = 0;
    for _ in 0..bench.options.sizes.repeats {
        load.wait_for_success().await?;
        tokio::time::sleep(timeout).await;
        let before = bench.cluster.leadership().await?;
        let stopped = Instant::now();
        exits.push(bench.cluster.node_mut(before.leader).stop(Stop::Terminate).await?);
        tokio::time::sleep(timeout * AFTERMATH).await;
        load.wait_for_success().await?;
        let impact = load.impact_since(stopped);
        gaps.push(impact.gap);
        slowest = slowest.max(impact.slowest);
        let back = bench.cluster.restart_member(before.leader).await;
        back.context("bring back the stopped leader")?;
        terms += bench.cluster.leadership().await?.term - before.term;
    }
    let rate = load.succeeded() as f64 / began.elapsed().as_secs_f64();
    let failed = load.finish(bench).await?;

    let [median, p90, longest] = spread(gaps);
    let [exit, ..] = spread(exits);
    let repeats = bench.options.sizes.repeats as f64;
    let metrics = vec![
        ("longest gap, median, ms", millis(median)),
        ("longest gap, p90, ms", millis(p90)),
        ("longest gap, worst, ms", millis(longest)),
        (LONGEST_REQUEST, millis(slowest)),
        (FAILED, failed as f64),
        ("terms per repetition", terms as f64 / repeats),
        ("SIGTERM to exit, median, ms", millis(exit)),
        ("puts/s of the clients", rate),
        ("repetitions", repeats),
    ];
    bench.record(metrics);
    Ok(())
}
