//! Reads leases through the client API.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_client::{Client, Status};
use quorate_types::proto::etcdserverpb::{LeaseLeasesRequest, LeaseTimeToLiveRequest};
use quorate_types::proto::quorate::Lease;

const PARALLEL_REQUESTS: usize = 64;

pub async fn list(client: &Client) -> Result<BTreeSet<i64>, Status> {
    let listed = client.send(LeaseLeasesRequest {}).await?;
    Ok(listed.leases.iter().map(|lease| lease.id).collect())
}

/// Reads the TTLs and remaining times.
pub async fn describe(client: &Client, ids: Vec<i64>) -> Result<Vec<Lease>, Status> {
    let describe = async |id| {
        let response = client.send(LeaseTimeToLiveRequest { id, keys: false }).await?;
        Ok(Lease {
            id,
            ttl_secs: response.granted_ttl,
            // Servers round down. A lease that has expired behind a fence still has its keys, and expires again.
            remaining_secs: response.ttl.max(0) + 1,
            is_revoked: response.granted_ttl <= 0,
        })
    };
    stream::iter(ids)
        .map(describe)
        .buffer_unordered(PARALLEL_REQUESTS)
        .try_collect()
        .await
}
