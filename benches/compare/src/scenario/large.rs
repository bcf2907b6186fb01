//! Scenarios with much data, and the loading that they share.

pub mod busy;
pub mod store;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use quorate_load::closed_loop::{Limit, Step, Worker, drive};
use quorate_load::data::{self, Random, Values};
use quorate_load::grpc::{CallError, Caller, Rpc, frame};
use quorate_types::proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};

use crate::bench::Bench;

const KEY_BYTES: u64 = 64;
const LOADERS: usize = 8;
/// Keys are loaded in transactions, because single puts would take most of the time of these scenarios.
const TXN_PUTS: u64 = 64;
const TXN_BYTES_MAX: u64 = 1 << 20;

/// A transaction is retried after this gRPC status, or after this message, for which etcd has no status of its own.
const UNAVAILABLE: &str = "14";
const TOO_MANY_REQUESTS: &str = "etcdserver: too many requests";
const RETRIES: usize = 600;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Loads the keys in scattered order. Returns the size of each value.
async fn load(bench: &mut Bench<'_>) -> anyhow::Result<usize> {
    let keys = bench.options.sizes.large_keys;
    let bytes = bench.options.sizes.large_bytes;
    let pair_bytes = bytes / keys;
    ensure!(
        (KEY_BYTES..TXN_BYTES_MAX / 2).contains(&pair_bytes),
        "--large-mib and --large-keys give {pair_bytes} bytes per key; expected {KEY_BYTES} to 512 KiB"
    );
    let value_bytes = (pair_bytes - KEY_BYTES) as usize;
    let pool = bench.pool(LOADERS).await?;
    let next = Arc::default();
    let loaders = (0..LOADERS).map(|client| Loader {
        caller: pool.caller(client),
        values: bench.values.clone(),
        random: Random::new(client as u64),
        next: Arc::clone(&next),
        puts: TXN_PUTS.min(TXN_BYTES_MAX / pair_bytes),
        keys,
        value_bytes,
    });
    drive(loaders.collect(), Limit::Ops(u64::MAX))
        .await
        .context("load keys")?;
    // A member may be minutes behind with its apply.
    for at in 0..bench.cluster.nodes().len() {
        bench.cluster.node_mut(at).wait_until_serving(None).await?;
    }
    Ok(value_bytes)
}

struct Loader {
    caller: Caller,
    values: Values,
    random: Random,
    next: Arc<AtomicU64>,
    puts: u64,
    keys: u64,
    value_bytes: usize,
}

impl Loader {
    fn txn(&mut self, positions: Range<u64>) -> TxnRequest {
        let put = |at| {
            let key = data::memory_key(data::scattered(at, self.keys));
            let value = self.values.cut(&mut self.random, self.value_bytes);
            RequestOp::from(PutRequest::new(key, value, 0))
        };
        TxnRequest {
            success: positions.map(put).collect(),
            ..Default::default()
        }
    }
}

impl Worker for Loader {
    async fn step(&mut self) -> anyhow::Result<Step> {
        let first = self.next.fetch_add(self.puts, Ordering::Relaxed);
        if first >= self.keys {
            return Ok(Step::Exhausted);
        }
        let txn = frame(&self.txn(first..self.keys.min(first + self.puts)));
        // A member whose apply falls behind times out or refuses. The puts can be repeated.
        for retry in 0..RETRIES {
            match self.caller.unary_raw(Rpc::Txn, txn.clone()).await {
                Ok(_) => return Ok(Step::Done),
                Err(CallError::Status { code, message, .. }) if code == UNAVAILABLE || message == TOO_MANY_REQUESTS => {
                    if retry == 0 {
                        eprintln!("  retrying a transaction of the loading: {message}");
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.caller.unary_raw(Rpc::Txn, txn).await?;
        Ok(Step::Done)
    }
}
