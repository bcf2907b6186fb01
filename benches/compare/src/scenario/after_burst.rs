//! Measures the first request after a burst of parallel ones. A server that waits for more requests to batch is slow
//! there.

use std::time::Instant;

use bytes::Bytes;
use quorate_load::closed_loop::Latencies;
use quorate_load::grpc::{Caller, Rpc, frame};
use quorate_types::proto::etcdserverpb::{PutRequest, RangeRequest};
use tokio::task::JoinSet;

use crate::bench::Bench;
use crate::cluster::Via;

pub const GET: &str = "get after 4 parallel ones, p50 µs";
pub const PUT: &str = "put after 100 parallel ones, p50 µs";

pub async fn run(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    let mut caller = bench.pool_via(Via::Leader, 1).await?.caller(0);
    let repeats = 5 * bench.options.sizes.repeats;
    let get = frame(&RangeRequest::single("key"));
    let put = frame(&PutRequest {
        key: "key".into(),
        ..Default::default()
    });
    let put = first_after(&mut caller, 100, Rpc::Put, &put, repeats).await?;
    let get = first_after(&mut caller, 4, Rpc::Range, &get, repeats).await?;
    bench.record(vec![(GET, get), (PUT, put)]);
    Ok(())
}

async fn first_after(caller: &mut Caller, burst: usize, rpc: Rpc, body: &Bytes, repeats: usize) -> anyhow::Result<f64> {
    let mut latencies = Latencies::default();
    for _ in 0..repeats {
        let mut parallel = JoinSet::new();
        for _ in 0..burst {
            let mut caller = caller.clone();
            let body = body.clone();
            parallel.spawn(async move { caller.unary_raw(rpc, body).await });
        }
        for response in parallel.join_all().await {
            response?;
        }
        let sent = Instant::now();
        caller.unary_raw(rpc, body.clone()).await?;
        latencies.record(sent.elapsed());
        // A few more, as a client does that continues alone.
        for _ in 0..4 {
            caller.unary_raw(rpc, body.clone()).await?;
        }
    }
    Ok(latencies.quantiles([0.5])[0])
}
