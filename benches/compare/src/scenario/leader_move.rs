//! Transfers leadership with `MoveLeader`, while each member has one writer and one linearizable reader. Measures the
//! longest request of each client during each transfer.

use std::time::{Duration, Instant};

use anyhow::Context;
use quorate_load::grpc::{Caller, Rpc};
use quorate_types::proto::etcdserverpb::{
    MoveLeaderRequest, MoveLeaderResponse, RangeRequest, RangeResponse, StatusRequest, StatusResponse,
};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{millis, spread};
use crate::bench::{Bench, put};

/// Names of the figures that have targets.
pub const MEDIAN: &str = "longest request of a client, median, ms";
pub const WORST: &str = "longest request of a client, worst, ms";
pub const FAILED: &str = "failed requests, all repetitions";

const KEY: &str = "/leader-move";
/// How long the clients run before and after each transfer.
const MARGIN: Duration = Duration::from_millis(100);
/// etcd drops proposals during a transfer, and would let their clients wait for many seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
enum Operation {
    Put,
    Get,
}

pub async fn run(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    let mut callers = Vec::new();
    let mut ids = Vec::new();
    for node in bench.cluster.nodes() {
        let mut caller = Caller::connect(&node.endpoint()).await?;
        let status: StatusResponse = caller.unary(Rpc::Status, &StatusRequest::default()).await?;
        ids.push(status.header.context("a status without a header")?.member_id);
        callers.push(caller);
    }

    let mut longest = Vec::new();
    let mut failed = 0;
    for _ in 0..bench.options.sizes.repeats {
        let leader = bench.cluster.leadership().await?.leader;
        let (stop, stopped) = watch::channel(false);
        let mut clients = JoinSet::new();
        for caller in &callers {
            clients.spawn(client(caller.clone(), Operation::Put, stopped.clone()));
            clients.spawn(client(caller.clone(), Operation::Get, stopped.clone()));
        }
        tokio::time::sleep(MARGIN).await;
        let request = MoveLeaderRequest {
            target_id: ids[(leader + 1) % ids.len()],
        };
        let _: MoveLeaderResponse = callers[leader].unary(Rpc::MoveLeader, &request).await?;
        tokio::time::sleep(MARGIN).await;
        stop.send_replace(true);
        for (latency, failures) in clients.join_all().await {
            longest.push(latency);
            failed += failures;
        }
    }

    let [median, _, worst] = spread(longest);
    bench.record(vec![
        (MEDIAN, millis(median)),
        (WORST, millis(worst)),
        (FAILED, f64::from(failed)),
        ("repetitions", bench.options.sizes.repeats as f64),
    ]);
    Ok(())
}

/// Repeats the operation until it is stopped. Returns the longest latency and the number of failures.
async fn client(mut caller: Caller, operation: Operation, stopped: watch::Receiver<bool>) -> (Duration, u32) {
    let get = RangeRequest::single(KEY);
    let mut longest = Duration::ZERO;
    let mut failed = 0;
    while !*stopped.borrow() {
        let began = Instant::now();
        let call = async {
            match operation {
                Operation::Put => put(&mut caller, KEY.into(), "v".into()).await.map(drop),
                Operation::Get => caller.unary::<RangeResponse>(Rpc::Range, &get).await.map(drop),
            }
        };
        let result = tokio::time::timeout(REQUEST_TIMEOUT, call).await;
        longest = longest.max(began.elapsed());
        if !matches!(result, Ok(Ok(()))) {
            failed += 1;
            // A call on a closed connection fails without yielding to other tasks.
            tokio::time::sleep(MARGIN).await;
        }
    }
    (longest, failed)
}
