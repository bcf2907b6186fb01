//! Gives the copied keys their leases. The keys say which, because a lease may end while the leases are being listed.
//!
//! Each key takes a write, so most keys get their leases before the fence. Behind it remain only the keys that have
//! changed since. No client renews the leases in the new cluster yet, so the import does that until the cutover ends.

mod renewals;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_client::{Status, StatusExt};
use quorate_stream::is_denied;
use quorate_stream::source::leases::{Expiry, GRACE_SECS, is_lock_key, list};
use quorate_types::Error;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::*;

use self::renewals::Renewals;
use crate::key_copier::Copier;

const PARALLEL_REQUESTS: usize = 128;

pub struct Leases<'a> {
    copy: &'a Copier,
    /// The lease of a lock lasts at least [`GRACE_SECS`].
    with_grace: bool,
    /// The lease of each key that has one, by the key's new name.
    of_key: BTreeMap<Vec<u8>, i64>,
    /// Those of these keys that lack their lease in the new cluster.
    unattached: BTreeSet<Vec<u8>>,
    /// Of each lease that has keys.
    usage: BTreeMap<i64, Usage>,
    /// The leases that the new cluster has.
    granted: BTreeMap<i64, Granted>,
    renewals: Renewals,
}

#[derive(Clone, Copy, Default)]
struct Usage {
    keys: usize,
    locks: usize,
}

#[derive(Clone, Copy)]
struct Granted {
    ttl_secs: i64,
    /// Otherwise an earlier import has granted it, and clients may use it already.
    is_own: bool,
}

impl<'a> Leases<'a> {
    pub fn new(copy: &'a Copier, with_grace: bool) -> Self {
        Self {
            copy,
            with_grace,
            of_key: BTreeMap::new(),
            unattached: BTreeSet::new(),
            usage: BTreeMap::new(),
            granted: BTreeMap::new(),
            renewals: Renewals::start(copy.to.clone()),
        }
    }

    /// Before a comparison, which records all keys again.
    pub fn forget_keys(&mut self) {
        self.of_key.clear();
        self.unattached.clear();
        self.usage.clear();
    }

    /// Records the leases that a key has in the old cluster and in the new one. 0: none.
    pub fn record(&mut self, key: Vec<u8>, old: i64, new: i64) {
        self.unattached.remove(&key);
        if let Some(former) = self.of_key.remove(&key)
            && let Some(usage) = self.usage.get_mut(&former)
        {
            usage.keys -= 1;
            usage.locks -= usize::from(is_lock_key(&key, former));
            if usage.keys == 0 {
                self.usage.remove(&former);
            }
        }
        if old == 0 {
            return;
        }
        let usage = self.usage.entry(old).or_default();
        usage.keys += 1;
        usage.locks += usize::from(is_lock_key(&key, old));
        if new != old {
            self.unattached.insert(key.clone());
        }
        self.of_key.insert(key, old);
    }

    /// Grants the leases of the recorded keys, and without a prefix also the others, and attaches the keys. A key stays
    /// unattached if its lease has ended in the old cluster.
    pub async fn copy(&mut self) -> Result<(), Status> {
        let mut wanted = BTreeSet::from_iter(self.usage.keys().copied());
        if self.copy.prefix.is_empty() {
            match list(&self.copy.from).await {
                Err(status) if is_denied(&status) => {}
                listed => wanted.extend(listed?),
            }
        }
        self.revoke_outdated(&wanted).await?;
        wanted.retain(|id| !self.granted.contains_key(id));
        let grants = stream::iter(wanted).map(|id| self.grant(id));
        let grants: Vec<_> = grants.buffer_unordered(PARALLEL_REQUESTS).try_collect().await?;
        self.granted.extend(grants.into_iter().flatten());

        let lease_of = |key: &Vec<u8>| self.of_key.get(key).filter(|id| self.granted.contains_key(id));
        let attach = |key: &Vec<u8>| Some(set_lease(key, *lease_of(key)?));
        match self
            .copy
            .write(self.unattached.iter().filter_map(attach).collect())
            .await
        {
            Err(status) if status.is(Error::LeaseNotFound) || status.is(Error::KeyNotFound) => return Err(expired()),
            attached => attached?,
        }
        self.unattached.retain(|key| lease_of(key).is_none());
        Ok(())
    }

    /// The old cluster changes no more. Returns the number of leases. Each begins anew, because the API cannot grant a
    /// part of a TTL.
    pub async fn finish(&mut self) -> Result<(usize, Expiry), Status> {
        self.copy().await?;
        // The old cluster would delete these keys, but its fence stops that.
        let delete = |key| Request::RequestDeleteRange(DeleteRangeRequest::single(key));
        let of_ended = std::mem::take(&mut self.unattached);
        self.copy.write(of_ended.into_iter().map(delete).collect()).await?;
        let ids = Vec::from_iter(self.granted.keys().copied());
        let mut expiry = Expiry::default();
        for renewed in self.renewals.renew_now(&ids).await? {
            if renewed.ttl <= 0 {
                return Err(expired());
            }
            expiry.add(renewed.ttl, self.has_lock(renewed.id));
        }
        Ok((ids.len(), expiry))
    }

    fn has_lock(&self, id: i64) -> bool {
        self.usage.get(&id).is_some_and(|usage| usage.locks > 0)
    }

    fn ttl_secs_min(&self, id: i64) -> i64 {
        if self.with_grace && self.has_lock(id) {
            GRACE_SECS
        } else {
            0
        }
    }

    /// `None` if the lease has ended in the old cluster.
    async fn old_ttl_secs(&self, id: i64) -> Result<Option<i64>, Status> {
        let lease = self.copy.from.send(LeaseTimeToLiveRequest { id, keys: false }).await?;
        Ok((lease.ttl >= 0).then_some(lease.granted_ttl))
    }

    async fn grant(&self, id: i64) -> Result<Option<(i64, Granted)>, Status> {
        let Some(old_ttl_secs) = self.old_ttl_secs(id).await? else {
            return Ok(None);
        };
        let ttl = old_ttl_secs.max(self.ttl_secs_min(id));
        let granted = match self.copy.to.send(LeaseGrantRequest { ttl, id }).await {
            // It may be about to expire.
            Err(status) if status.is(Error::LeaseExists) => Granted {
                ttl_secs: self
                    .renewals
                    .renew_now(&[id])
                    .await?
                    .first()
                    .map_or(0, |lease| lease.ttl),
                is_own: false,
            },
            granted => Granted {
                ttl_secs: granted?.ttl,
                is_own: true,
            },
        };
        self.renewals.add(id, granted.ttl_secs);
        Ok(Some((id, granted)))
    }

    /// Revokes the leases that have ended in the old cluster, because their holders would otherwise renew them without
    /// their keys. A lease that has got a lock since its grant is revoked too, because only a new one can last longer.
    async fn revoke_outdated(&mut self, wanted: &BTreeSet<i64>) -> Result<(), Status> {
        let is_suspect = |(id, granted): &(&i64, &Granted)| {
            granted.is_own && (!wanted.contains(id) || granted.ttl_secs < self.ttl_secs_min(**id))
        };
        let suspects = self.granted.iter().filter(is_suspect);
        let revocations = stream::iter(suspects).map(|(id, _)| self.revoke_if_outdated(*id, wanted.contains(id)));
        let revoked: Vec<_> = revocations.buffer_unordered(PARALLEL_REQUESTS).try_collect().await?;
        for (id, detached) in revoked.into_iter().flatten() {
            self.granted.remove(&id);
            self.renewals.remove(id);
            self.unattached.extend(detached);
        }
        Ok(())
    }

    /// Returns the lease if it is revoked, with the keys that it had.
    async fn revoke_if_outdated(&self, id: i64, is_wanted: bool) -> Result<Option<(i64, Vec<Vec<u8>>)>, Status> {
        if !is_wanted && self.old_ttl_secs(id).await?.is_some() {
            return Ok(None);
        }
        let lease = self.copy.to.send(LeaseTimeToLiveRequest { id, keys: true }).await?;
        let keys = Vec::from_iter(lease.keys.iter().map(|key| key.to_vec()));
        // An import of another prefix may have attached its keys.
        if !keys.iter().all(|key| self.of_key.get(key) == Some(&id)) {
            return Ok(None);
        }
        self.copy
            .write(keys.iter().map(|key| set_lease(key, 0)).collect())
            .await?;
        match self.copy.to.send(LeaseRevokeRequest { id }).await {
            Err(status) if status.is(Error::LeaseNotFound) => Err(expired()),
            revoked => revoked.map(|_| Some((id, keys))),
        }
    }
}

fn set_lease(key: &[u8], lease: i64) -> Request {
    Request::RequestPut(PutRequest {
        key: key.to_vec().into(),
        lease,
        ignore_value: true,
        ..Default::default()
    })
}

fn expired() -> Status {
    Status::aborted("a lease has ended in the new cluster before the cutover, so its keys are missing: run this again")
}
