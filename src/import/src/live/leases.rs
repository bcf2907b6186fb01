//! Gives the copied keys their leases. The keys say which, because a lease may end while the leases are being listed.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use quorate_client::{Status, StatusExt};
use quorate_stream::is_denied;
use quorate_stream::source::leases::{Expiry, GRACE_SECS, is_lock_key, list};
use quorate_types::Error;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::*;

use crate::key_copier::Copier;

/// Copies the leases of these keys, and without a prefix also the others. Returns their number.
pub async fn copy(copy: &Copier, leased: &BTreeMap<Vec<u8>, i64>, with_grace: bool) -> Result<(usize, Expiry), Status> {
    let mut keys_of = BTreeMap::<i64, Vec<&[u8]>>::new();
    if copy.prefix.is_empty() {
        match list(&copy.from).await {
            Err(status) if is_denied(&status) => {}
            listed => keys_of.extend(listed?.into_iter().map(|id| (id, Vec::new()))),
        }
    }
    for (key, id) in leased {
        keys_of.entry(*id).or_default().push(key);
    }
    let leases: Vec<_> = keys_of.into_iter().collect();
    let mut expiry = Expiry::default();
    for batch in leases.chunks(copy.ops_max) {
        for (ttl_secs, is_held) in
            try_join_all(batch.iter().map(|(id, keys)| grant(copy, *id, keys, with_grace))).await?
        {
            expiry.add(ttl_secs, is_held);
        }
        if attach(copy, batch).await? {
            continue;
        }
        for lease @ (_, keys) in batch {
            if !attach(copy, std::slice::from_ref(lease)).await? {
                let delete = |key: &&[u8]| Request::RequestDeleteRange(DeleteRangeRequest::single(key.to_vec()));
                copy.write(keys.iter().map(delete).collect()).await?;
            }
        }
    }
    Ok((leases.len(), expiry))
}

/// The lease begins anew, because the API cannot grant a part of a TTL. One that has ended gets the shortest TTL.
/// Returns the TTL, and whether the lease has a lock.
async fn grant(copy: &Copier, id: i64, keys: &[&[u8]], with_grace: bool) -> Result<(i64, bool), Status> {
    let lease = copy.from.send(LeaseTimeToLiveRequest { id, keys: false }).await?;
    let is_held = lease.ttl >= 0 && keys.iter().any(|key| is_lock_key(key, id));
    let ttl = match lease.ttl {
        ..0 => 1,
        _ if is_held && with_grace => lease.granted_ttl.max(GRACE_SECS),
        _ => lease.granted_ttl,
    };
    match copy.to.send(LeaseGrantRequest { ttl, id }).await {
        // An earlier import has granted it, so it may be about to expire.
        Err(status) if status.is(Error::LeaseExists) => {
            let renewed = copy.to.keep_alive(id).next().await.transpose()?;
            Ok((renewed.map_or(0, |renewed| renewed.ttl), is_held))
        }
        granted => Ok((granted?.ttl, is_held)),
    }
}

/// Returns false if one of the leases has expired.
async fn attach(copy: &Copier, leases: &[(i64, Vec<&[u8]>)]) -> Result<bool, Status> {
    let put = |lease, key: &[u8]| {
        Request::RequestPut(PutRequest {
            key: key.to_vec().into(),
            lease,
            ignore_value: true,
            ..Default::default()
        })
    };
    let puts = leases
        .iter()
        .flat_map(|(id, keys)| keys.iter().map(|key| put(*id, key)));
    match copy.write(puts.collect()).await {
        Err(status) if status.is(Error::LeaseNotFound) || status.is(Error::KeyNotFound) => Ok(false),
        attached => attached.map(|()| true),
    }
}
