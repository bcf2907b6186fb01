//! Single-key puts and gets.

use std::sync::Arc;

use quorate_load::data;
use quorate_load::grpc::Pool;
use quorate_load::workload::{Client, Keys, Kind};

use crate::bench::Bench;
use crate::cluster::Via;

const GET_VALUE_BYTES: usize = 256;

pub async fn put(bench: &mut Bench<'_>, value_bytes: usize) -> anyhow::Result<()> {
    let keys = Arc::new(Keys::varied(bench.options.sizes.put_keys, value_bytes, false));
    for clients in bench.clients() {
        let pool = bench.pool(clients).await?;
        let before = bench.revision().await?;
        let (_, ops) = bench.measure(workers(&pool, clients, &keys, Kind::Put)).await?;
        bench.check_writes(before, ops).await?;
    }
    Ok(())
}

pub async fn get(bench: &mut Bench<'_>, via: Via, serializable: bool) -> anyhow::Result<()> {
    let keys = Arc::new(Keys::varied(
        bench.options.sizes.get_keys,
        GET_VALUE_BYTES,
        serializable,
    ));
    bench.load(keys.count, GET_VALUE_BYTES, data::key).await?;
    for clients in bench.clients() {
        let pool = bench.pool_via(via, clients).await?;
        bench.measure(workers(&pool, clients, &keys, Kind::Range)).await?;
    }
    Ok(())
}

fn workers(pool: &Pool, clients: usize, keys: &Arc<Keys>, kind: Kind) -> Vec<Client> {
    let worker = |number| Client::new(pool.caller(number), Arc::clone(keys), kind, number as u64);
    (0..clients).map(worker).collect()
}
