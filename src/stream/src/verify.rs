//! Compares a standby with its source, through the client API of both.

use std::time::Duration;

use anyhow::anyhow;
use quorate_client::{Client, Status, StatusExt};
use quorate_types::Error as ApiError;
use quorate_types::proto::etcdserverpb::{HashKvRequest, RangeRequest};
use quorate_types::proto::quorate::V2Node;

use crate::Error;
use crate::source::v2::V2Api;
use crate::source::{leases, users};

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
pub async fn hash_like(destination: &Client, source: Hash) -> Result<Option<Hash>, Error> {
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

/// Returns false if the hashes cannot be compared.
pub async fn history(destination: &Client, source: Hash) -> Result<bool, Error> {
    let Some(own) = hash_like(destination, source).await? else {
        return Ok(false);
    };
    // Without a key, etcd also hashes the rows that it has yet to remove, and its versions keep different tombstones.
    let is_empty = async || Ok::<_, Error>(count(destination, source.revision).await.map_err(Error::Destination)? == 0);
    if own.value == source.value || source.compacted > 1 && is_empty().await? {
        return Ok(true);
    }
    Err(Error::Other(anyhow!(
        "the clusters differ at revision {}: the source's hash is {}, the destination's {}. The destination is still \
         read-only. Start it with empty data directories, and import again",
        source.revision,
        source.value,
        own.value
    )))
}

async fn count(client: &Client, revision: i64) -> Result<i64, Status> {
    let request = RangeRequest {
        key: b"\0"[..].into(),
        range_end: b"\0"[..].into(),
        revision,
        count_only: true,
        ..Default::default()
    };
    Ok(client.send(request).await?.count)
}

/// The number of v3 keys.
pub async fn keys(destination: &Client) -> Result<u64, Error> {
    Ok(count(destination, 0).await.map_err(Error::Destination)?.unsigned_abs())
}

/// The number of leases; `None` if they differ.
pub async fn leases(source: &Client, destination: &Client) -> Result<Option<usize>, Error> {
    let theirs = leases::list(source).await.map_err(Error::Source)?;
    let own = leases::list(destination).await.map_err(Error::Destination)?;
    Ok((theirs == own).then_some(own.len()))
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
