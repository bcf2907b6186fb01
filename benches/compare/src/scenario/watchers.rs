//! Measures the memory of many idle watchers. Each watches its own prefix, like the informers of many namespaces.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use prost::Message;
use quorate_load::grpc::Caller;
use quorate_load::watch;
use quorate_os::usage;
use quorate_types::proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

use crate::bench::{Bench, put};
use crate::meter::{mib, wait_until_idle};

/// Name of the figure that has a target.
pub const OVER_IDLE: &str = "MiB over idle";

const WATCHERS_PER_STREAM: u64 = 100;
const VALUE_BYTES: usize = 256;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

fn prefix(stream: u64, watcher: u64) -> String {
    format!("/watched/namespace-{stream:05}/resource-{watcher:05}/")
}

pub async fn run(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    let streams = bench.options.sizes.watchers.div_ceil(WATCHERS_PER_STREAM);
    let watchers = streams * WATCHERS_PER_STREAM;
    let pids = bench.cluster.pids();
    // Send some requests first, because memory that a server allocates for its first calls is not a cost of watchers.
    let mut caller = Caller::connect(&bench.cluster.any()).await?;
    for number in 0..200 {
        put(
            &mut caller,
            format!("/before/{number}").into(),
            vec![b'v'; VALUE_BYTES].into(),
        )
        .await?;
    }
    wait_until_idle(&pids).await?;
    let idle = resident(&pids)?;
    let cpu = bench.cluster.cpu_time()?;

    let pool = bench.pool(streams as usize).await?;
    let mut open = Vec::new();
    for stream in 0..streams {
        let watchers = (0..WATCHERS_PER_STREAM).map(|watcher| WatchCreateRequest::prefix(prefix(stream, watcher)));
        let opened = watch::open(pool.caller(stream as usize), watchers).await;
        open.push(opened.context("open watchers")?);
    }
    wait_until_idle(&pids).await?;
    let watching = resident(&pids)?;
    let cpu = bench.cluster.cpu_time()? - cpu;

    // Trigger one event on each stream, for a different watcher each time. This shows that the watchers work and get
    // only their own events.
    for (stream, (_, responses)) in open.iter_mut().enumerate() {
        let stream = stream as u64;
        let key = Bytes::from(format!("{}object", prefix(stream, stream % WATCHERS_PER_STREAM)));
        put(&mut caller, key.clone(), vec![b'v'; VALUE_BYTES].into()).await?;
        let response = tokio::time::timeout(DELIVERY_TIMEOUT, responses.next()).await;
        let Some(message) = response.context("an event was not delivered")?? else {
            bail!("a watch stream ended")
        };
        let events = WatchResponse::decode(message)?.events;
        let keys: Vec<_> = events
            .iter()
            .filter_map(|event| Some(&event.kv.as_ref()?.key))
            .collect();
        ensure!(keys == [&key], "stream {stream} got events for {keys:?}");
    }
    wait_until_idle(&pids).await?;
    let after = resident(&pids)?;

    let over_idle = |resident: u64| mib(resident) - mib(idle);
    let metrics = vec![
        ("MiB idle", mib(idle)),
        (OVER_IDLE, over_idle(watching)),
        ("MiB over idle after events", over_idle(after)),
        ("KiB per watcher", over_idle(watching) * 1024.0 / watchers as f64),
        ("peak MiB", mib(peak(&pids)?)),
        ("CPU µs per watcher", cpu.as_secs_f64() * 1e6 / watchers as f64),
    ];
    bench.record(metrics);
    Ok(())
}

/// Resident memory of all members together, because the watchers may be spread over them.
fn resident(pids: &[u32]) -> anyhow::Result<u64> {
    let sizes = pids.iter().map(|pid| Ok(usage::memory(*pid)?.resident()));
    sizes.sum::<std::io::Result<u64>>().context("read the servers' memory")
}

fn peak(pids: &[u32]) -> anyhow::Result<u64> {
    let sizes = pids.iter().map(|pid| Ok(usage::memory(*pid)?.peak));
    sizes.sum::<std::io::Result<u64>>().context("read the servers' memory")
}
