//! A large cluster under the updates of a very large Kubernetes cluster, most of which renew the leases of nodes.
//! Meanwhile the history is compacted, a snapshot is downloaded, and a follower is replaced, one after the other.
//!
//! Clients and watchers use the two members that stay. Latency counts from the moment when an update was due, so a
//! server that can't keep the rate shows growing latencies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use quorate_load::closed_loop::{Limit, Step, Worker};
use quorate_load::data::Values;
use quorate_load::grpc::{Caller, Endpoint, Pool, Rpc, frame};
use quorate_load::paced::{self, Samples};
use quorate_types::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, RangeRequest, RangeResponse, SnapshotRequest,
};
use tokio::task::JoinSet;

use crate::bench::Bench;
use crate::meter::{ELECTIONS, Metrics, mib, wait_until_idle};
use crate::scenario::{memory, millis};
use crate::workload::cas::{Owned, change};
use crate::workload::prefix_watches::Watches;

const FAILED: &str = "failed updates";

const VALUE_BYTES: usize = 512;
const RESOURCES: u64 = 10;
/// A kubelet renews its lease this often.
const RENEWAL_SECS: u64 = 10;
const FAILURE_PAUSE: Duration = Duration::from_millis(10);

/// For each phase, the names of its duration, its rate and its p99.
const PHASES: [[&str; 3]; 4] = [
    ["undisturbed, s", "… updates per second", "… p99, ms"],
    ["compaction, s", "… updates per second of it", "… p99 of it, ms"],
    ["snapshot, s", "… updates per second meanwhile", "… p99 meanwhile, ms"],
    ["replacement, s", "… updates per second then", "… p99 then, ms"],
];

fn prefix(resource: u64) -> String {
    format!("/registry/leases-{resource}/")
}

fn key(number: u64) -> Bytes {
    format!("{}kube-node-lease/node-{number:06}", prefix(number % RESOURCES)).into()
}

pub async fn run(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    let rate = bench.options.sizes.large_rate;
    super::load(bench).await?;
    let revisions = bench.fill(rate * RENEWAL_SECS, VALUE_BYTES, key).await?;
    wait_until_idle(&bench.cluster.pids()).await?;

    let before = bench.cluster.leadership().await?;
    let mut followers = (0..bench.cluster.nodes().len()).filter(|at| *at != before.leader);
    let (stays, leaves) = followers.next().zip(followers.next()).context("too few members")?;
    let endpoints = [before.leader, stays].map(|at| bench.cluster.nodes()[at].endpoint());
    let mut watches = Watches::open(bench, &endpoints, (0..RESOURCES).map(prefix)).await?;
    let pool = Pool::connect(&endpoints, 2).await?;
    let tally = Arc::new(Tally::default());
    let clients = (rate as usize / 10).max(2);
    let updaters = (0..clients).map(|client| {
        Ok(Updater {
            caller: pool.caller(client),
            values: bench.values.clone(),
            owned: Owned::new(client, clients, &revisions)?,
            tally: Arc::clone(&tally),
        })
    });
    let updaters = updaters.collect::<anyhow::Result<_>>()?;
    let mut load = JoinSet::new();
    load.spawn(paced::run(updaters, Limit::Ops(u64::MAX), Some(rate as f64)));

    let began = Instant::now();
    let mut ends = vec![Duration::ZERO];
    let mut updates_before = 0;
    // Reports progress, because the phases of a large store take many minutes.
    let mut end_phase = || {
        let phase = ends.len() - 1;
        let now = began.elapsed();
        let [updates, failed] = [&tally.updates, &tally.failed].map(|count| count.load(Ordering::Relaxed));
        let name = PHASES[phase][0];
        let seconds = (now - ends[phase]).as_secs_f64();
        eprintln!(
            "  {name}: {seconds:.0}; {} updates, {failed} failed so far",
            updates - updates_before
        );
        updates_before = updates;
        ends.push(now);
    };
    // Watchers must not be behind the compacted revision, or they would be cancelled.
    let undisturbed = bench.options.sizes.warm_up * 10;
    tokio::time::sleep(undisturbed).await;
    let revision = bench.revision().await?;
    tokio::time::sleep(undisturbed).await;
    end_phase();
    compact(&endpoints[0], revision).await.context("compact")?;
    end_phase();
    download_snapshot(&endpoints[1]).await.context("snapshot")?;
    end_phase();
    let leader = bench.cluster.leadership().await?.leader;
    bench.cluster.remove_member(leaves).await?;
    let (new, _) = bench.cluster.add_member().await?;
    let leader = leader - usize::from(leaves < leader);
    // Under this load the leader is always some revisions ahead, so the member counts as caught up when it serves a
    // linearizable read.
    bench.cluster.node_mut(new).wait_until_serving(None).await?;
    end_phase();

    tally.stop.store(true, Ordering::Relaxed);
    let samples = load.join_next().await.context("no load")???;
    bench.cluster.wait_until_caught_up(new, leader).await?;
    let failed = tally.failed.load(Ordering::Relaxed);
    if failed == 0 {
        watches.expect(samples.all.len() as u64).await?;
    }
    let mut metrics = phases(&samples, &ends);
    let peak = memory::largest(bench)?;
    metrics.extend([
        ("slowest update, ms", millis(samples.quantiles([1.0])[0])),
        (FAILED, failed as f64),
        (ELECTIONS, (bench.cluster.leadership().await?.term - before.term) as f64),
        ("peak resident MiB", mib(peak.high_water())),
        ("anonymous MiB at the end", mib(peak.anon)),
        ("data directories, MiB", mib(memory::disk_bytes(bench)?)),
    ]);
    bench.record(metrics);
    Ok(())
}

/// The figures of each phase, from the updates that were completed in it.
fn phases(samples: &Samples, ends: &[Duration]) -> Metrics {
    let mut metrics = Vec::new();
    for (names, span) in PHASES.into_iter().zip(ends.windows(2)) {
        let mut all = samples.all.clone();
        all.retain(|sample| (span[0]..span[1]).contains(&(sample.at + sample.latency)));
        let elapsed = span[1] - span[0];
        let seconds = elapsed.as_secs_f64();
        let phase = Samples { all, elapsed };
        let p99 = millis(phase.quantiles([0.99])[0]);
        metrics.extend(names.into_iter().zip([seconds, phase.all.len() as f64 / seconds, p99]));
    }
    metrics
}

async fn compact(endpoint: &Endpoint, revision: i64) -> anyhow::Result<CompactionResponse> {
    let request = CompactionRequest {
        revision,
        physical: true,
    };
    Caller::connect(endpoint).await?.unary(Rpc::Compact, &request).await
}

async fn download_snapshot(endpoint: &Endpoint) -> anyhow::Result<()> {
    let mut caller = Caller::connect(endpoint).await?;
    let mut parts = caller.server_stream(Rpc::Snapshot, frame(&SnapshotRequest {})).await?;
    while parts.next().await?.is_some() {}
    Ok(())
}

#[derive(Default)]
struct Tally {
    stop: AtomicBool,
    updates: AtomicU64,
    failed: AtomicU64,
}

struct Updater {
    caller: Caller,
    values: Values,
    owned: Owned,
    tally: Arc<Tally>,
}

impl Worker for Updater {
    async fn step(&mut self) -> anyhow::Result<Step> {
        if self.tally.stop.load(Ordering::Relaxed) {
            return Ok(Step::Exhausted);
        }
        let number = self.owned.pick();
        let value = self.values.cut(&mut self.owned.random, VALUE_BYTES);
        match change(&mut self.caller, key(number), self.owned.revision(number), Some(value)).await {
            Ok(revision) => {
                self.tally.updates.fetch_add(1, Ordering::Relaxed);
                self.owned.set_revision(number, revision);
            }
            Err(error) => {
                if self.tally.failed.fetch_add(1, Ordering::Relaxed) == 0 {
                    eprintln!("  the first failed update: {error:#}");
                }
                // Calls on a broken connection fail without waiting, so this task would keep the thread forever.
                tokio::time::sleep(FAILURE_PAUSE).await;
                // The update may have been applied all the same.
                let request = RangeRequest::single(key(number));
                if let Ok(found) = self.caller.unary::<RangeResponse>(Rpc::Range, &request).await {
                    let revision = found.kvs.first().map_or(0, |kv| kv.mod_revision);
                    self.owned.set_revision(number, revision);
                }
            }
        }
        Ok(Step::Done)
    }
}
