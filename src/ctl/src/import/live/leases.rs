//! Gives the copied keys their leases. The keys say which, because a lease may end while the leases are being listed.

use std::collections::BTreeMap;

use anyhow::Result;
use quorate_client::{Status, StatusExt};
use quorate_stream::is_denied;
use quorate_types::Error;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::*;

use super::text;
use crate::key_copier::{Copier, Pages};

/// Copies the leases that the keys had at `revision`, and without a prefix also the others. Returns their number.
pub async fn copy(copy: &Copier, revision: i64) -> Result<usize> {
    let mut keys_of = BTreeMap::<i64, Vec<Vec<u8>>>::new();
    // With the values, because etcd 3.7 leaves the leases out of a response with only keys.
    let mut pages = Pages::new(&copy.from, &copy.prefix, revision);
    while let Some(page) = pages.next().await.map_err(text)? {
        for kv in page.iter().filter(|kv| kv.lease != 0) {
            keys_of.entry(kv.lease).or_default().push(copy.renamed(&kv.key));
        }
    }
    if copy.prefix.is_empty() {
        match copy.from.send(LeaseLeasesRequest {}).await {
            Err(status) if is_denied(&status) => {}
            listed => {
                for lease in listed.map_err(text)?.leases {
                    keys_of.entry(lease.id).or_default();
                }
            }
        }
    }
    for (id, keys) in &keys_of {
        copy_one(copy, *id, keys).await.map_err(text)?;
    }
    Ok(keys_of.len())
}

/// The lease begins anew, because the API cannot grant a part of a TTL. One that has ended gets the shortest TTL.
async fn copy_one(copy: &Copier, id: i64, keys: &[Vec<u8>]) -> Result<(), Status> {
    let lease = copy.from.send(LeaseTimeToLiveRequest { id, keys: false }).await?;
    let ttl = if lease.ttl < 0 { 1 } else { lease.granted_ttl };
    match copy.to.send(LeaseGrantRequest { ttl, id }).await {
        // An earlier import may have granted it.
        Err(status) if !status.is(Error::LeaseExists) => return Err(status),
        _ => {}
    }
    let attach = |key: &Vec<u8>| {
        Request::RequestPut(PutRequest {
            key: key.clone().into(),
            lease: id,
            ignore_value: true,
            ..Default::default()
        })
    };
    let delete = |key: &Vec<u8>| Request::RequestDeleteRange(DeleteRangeRequest::single(key.clone()));
    match copy.write(keys.iter().map(attach).collect()).await {
        Err(status) if status.is(Error::LeaseNotFound) => copy.write(keys.iter().map(delete).collect()).await,
        attached => attached,
    }
}
