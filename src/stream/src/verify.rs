//! Compares a standby with its source, through the client API of both.

use std::time::Duration;

use quorate_client::{Client, Status, StatusExt};
use quorate_types::Error as ApiError;
use quorate_types::proto::etcdserverpb::{HashKvRequest, RangeRequest};
use quorate_types::proto::quorate::V2Node;

use crate::source::v2::V2Api;
use crate::source::{leases, users};
use crate::{Error, pages};

/// A hash reads the whole database.
const HASH_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Hash {
    pub revision: i64,
    /// At least 1, because a compaction at revision 1 removes nothing and cannot be detected.
    pub compacted: i64,
    pub value: u32,
}

/// `revision` 0: the newest.
pub async fn hash(client: &Client, revision: i64) -> Result<Hash, Status> {
    let response = client.within(HASH_TIMEOUT).send(HashKvRequest { revision }).await?;
    Ok(Hash {
        revision: match response.hash_revision {
            // Before etcd 3.6.
            ..=0 => response.header.unwrap_or_default().revision,
            revision => revision,
        },
        compacted: response.compact_revision.max(1),
        value: response.hash,
    })
}

/// The destination's hash of the same history. `None` if it has compacted at another revision.
async fn hash_like(destination: &Client, source: Hash) -> Result<Option<Hash>, Error> {
    // For a compacted revision, a member returns the hash from before that compaction.
    let revision = if source.revision == source.compacted {
        0
    } else {
        source.revision
    };
    match hash(destination, revision).await {
        Ok(own) => Ok(Some(own).filter(|own| (own.revision, own.compacted) == (source.revision, source.compacted))),
        Err(status) if status.is(ApiError::Compacted) => Ok(None),
        Err(status) => Err(Error::Destination(status)),
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Comparison {
    EqualHashes,
    /// The hashes differ, but all keys have equal values, revisions, versions and leases.
    EqualKeys,
    /// With the destination's hash.
    Different(u32),
    /// One of the clusters has compacted meanwhile.
    Spoiled,
}

pub async fn history(source: &Client, destination: &Client, hash: Hash) -> Result<Comparison, Error> {
    let Some(own) = hash_like(destination, hash).await? else {
        return Ok(Comparison::Spoiled);
    };
    if own.value == hash.value {
        return Ok(Comparison::EqualHashes);
    }
    if hash.compacted == 1 {
        return Ok(Comparison::Different(own.value));
    }
    // After a compaction, etcd may hash rows that no client can read: the marker of `--bump-revision`, rows that it has
    // yet to remove, and tombstones, which its versions treat differently.
    let mut next = Some(pages::first(b"\0"[..].into(), b"\0"[..].into(), hash.revision));
    while let Some(request) = next {
        let (theirs, copy) = match tokio::join!(source.send(request.clone()), destination.send(request.clone())) {
            (Err(status), _) | (_, Err(status)) if status.is(ApiError::Compacted) => return Ok(Comparison::Spoiled),
            (theirs, copy) => (theirs.map_err(Error::Source)?, copy.map_err(Error::Destination)?),
        };
        if (&theirs.kvs, theirs.more) != (&copy.kvs, copy.more) {
            return Ok(Comparison::Different(own.value));
        }
        next = pages::next(request, &theirs);
    }
    Ok(Comparison::EqualKeys)
}

/// The number of v3 keys.
pub async fn keys(destination: &Client) -> Result<u64, Error> {
    let request = RangeRequest::range("\0", "\0").count_only();
    Ok(destination
        .send(request)
        .await
        .map_err(Error::Destination)?
        .count
        .unsigned_abs())
}

/// The number of the source's leases, and of those that only the destination has; `None` if it lacks one. Some versions
/// of etcd leave keys with a lease that has ended, and the destination creates it for them.
pub async fn leases(source: &Client, destination: &Client) -> Result<Option<(usize, usize)>, Error> {
    let theirs = leases::list(source).await.map_err(Error::Source)?;
    let own = leases::list(destination).await.map_err(Error::Destination)?;
    Ok(theirs.is_subset(&own).then(|| (theirs.len(), own.len() - theirs.len())))
}

/// The number of the source's users; `None` if users or roles differ. `are_copied`: the destination should have them.
pub async fn users(source: &Client, destination: &Client, are_copied: bool) -> Result<Option<usize>, Error> {
    let theirs = users::list(source).await.map_err(Error::Source)?;
    let are_equal = !are_copied || theirs == users::list(destination).await.map_err(Error::Destination)?;
    Ok(are_equal.then_some(theirs.roles_of_users.len()))
}

/// The number of v2 keys and empty directories; `None` if they differ.
pub async fn v2_keys(api: &dyn V2Api) -> Result<Option<u64>, Error> {
    let (theirs, _) = api.list().await.map_err(Error::Source)?;
    let own = api.list_destination().await.map_err(Error::Destination)?;
    let shown = |node: &V2Node| (node.value.clone(), node.created, node.modified);
    // An overdue key of a standby shows no TTL, so only one direction can be checked.
    let is_equal = |path, node: &V2Node| {
        let copy = own.get(path);
        copy.is_some_and(|copy| shown(copy) == shown(node) && (copy.end.is_none() || node.end.is_some()))
    };
    let are_equal = theirs.len() == own.len() && theirs.iter().all(|(path, node)| is_equal(path, node));
    let has_children = |path: &[u8]| {
        let below = bytes::Bytes::from([path, b"/"].concat());
        theirs
            .range(below.clone()..)
            .next()
            .is_some_and(|(next, _)| next.starts_with(&below))
    };
    Ok(are_equal.then(|| theirs.keys().filter(|path| !has_children(path)).count() as u64))
}
