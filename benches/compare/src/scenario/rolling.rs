//! Restarts each member in turn, as an upgrade does, under retrying clients. Counts leader changes and failed requests.
//!
//! The next member is stopped two election timeouts after the last one serves and has caught up.

use std::time::{Duration, Instant};

use anyhow::Context;

use super::retrying_writers::RetryingWriters;
use super::term_monitor::TermMonitor;
use super::{election_timeout, millis};
use crate::bench::Bench;
use crate::cluster::Via;
use crate::node::Stop;

/// Names of the figures that have targets.
pub const LEADERS: &str = "leader changes per restart, most";
pub const FAILED: &str = "failed requests";

const SETTLE: u32 = 2;

pub async fn run(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    let timeout = election_timeout(bench.options);
    let terms = TermMonitor::watch(bench.cluster.endpoints(Via::All).await?);
    let load = RetryingWriters::start(bench).await?;
    load.wait_for_success().await?;
    tokio::time::sleep(timeout * SETTLE).await;

    let members = bench.cluster.nodes().len();
    let mut changes = 0;
    let mut most_changes = 0;
    let mut most_terms = 0;
    let mut gap = Duration::ZERO;
    let mut slowest = Duration::ZERO;
    let mut back = Duration::ZERO;
    let began = Instant::now();
    let before = load.succeeded();
    let leader = bench.cluster.leadership().await?.leader;
    // Restart the leader second. The member before it must then rejoin as its follower, and a member after it may have
    // become leader.
    for at in (0..members).map(|step| (leader + members - 1 + step) % members) {
        let leaders = terms.leaders();
        let term = terms.highest();
        let stopped = Instant::now();
        bench.cluster.node_mut(at).stop(Stop::Terminate).await?;
        let down = Instant::now();
        bench.cluster.restart_member(at).await.context("bring back a member")?;
        back = back.max(down.elapsed());
        load.wait_for_success().await?;
        tokio::time::sleep(timeout * SETTLE).await;
        let impact = load.impact_since(stopped);
        gap = gap.max(impact.gap);
        slowest = slowest.max(impact.slowest);
        let new_leaders = terms.leaders() - leaders;
        changes += new_leaders;
        most_changes = most_changes.max(new_leaders);
        most_terms = most_terms.max(terms.highest() - term);
    }
    let rate = (load.succeeded() - before) as f64 / began.elapsed().as_secs_f64();
    let failed = load.finish(bench).await?;

    let metrics = vec![
        (LEADERS, most_changes as f64),
        ("leader changes in all", changes as f64),
        ("terms per restart, most", most_terms as f64),
        (FAILED, failed as f64),
        ("longest gap, ms", millis(gap)),
        ("longest request, ms", millis(slowest)),
        ("longest restart until caught up, ms", millis(back)),
        ("puts/s of the clients", rate),
        ("restarts", members as f64),
    ];
    bench.record(metrics);
    Ok(())
}
