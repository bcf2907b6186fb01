//! Compares a standby with its source, through the client API of both.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Client, Status};
use quorate_types::Error as ApiError;
use quorate_types::proto::etcdserverpb::{HashKvRequest, RangeRequest};
use quorate_types::proto::quorate::V2Node;

use crate::continuity::differs;
use crate::destination::Destination;
use crate::replicator::Replicator;
use crate::source::v2::V2Api;
use crate::{Error, pages};

/// A hash reads the whole database.
const HASH_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq)]
struct Hash {
    revision: i64,
    /// At least 1, because a compaction at revision 1 removes nothing and cannot be detected.
    compacted: i64,
    value: u32,
}

/// `revision` 0: the newest.
async fn hash(client: &Client, revision: i64) -> Result<Hash, Status> {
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
async fn hash_like(destination: &Destination, source: Hash) -> Result<Option<Hash>, Error> {
    // For a compacted revision, a member returns the hash from before that compaction.
    let revision = if source.revision == source.compacted {
        0
    } else {
        source.revision
    };
    match destination
        .with_client(async |client| hash(client, revision).await)
        .await
    {
        Ok(own) => Ok(Some(own).filter(|own| (own.revision, own.compacted) == (source.revision, source.compacted))),
        Err(error) if error.is_refusal(ApiError::Compacted) => Ok(None),
        Err(error) => Err(error),
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Evidence {
    /// The hashes of the history are equal up to this revision.
    Hashes(i64),
    /// Each key has had an equal value, revisions, version and lease in both clusters.
    Keys,
}

/// Call it while the replicator runs.
pub async fn history(replicator: &Replicator<'_>) -> Result<Evidence, Error> {
    let source = replicator.source;
    // An etcd member applies no writes while it hashes.
    if source.is_quorate() || source.is_small().await? {
        let theirs = hash(source.client()?, 0).await.map_err(Error::Source)?;
        replicator
            .wait_for(|progress| {
                progress.has_reached(theirs.revision) && progress.status.compacted.max(1) >= theirs.compacted
            })
            .await;
        match hash_like(replicator.destination, theirs).await? {
            Some(own) if own == theirs => return Ok(Evidence::Hashes(theirs.revision)),
            Some(_) if theirs.compacted == 1 => return Err(differs(theirs.revision)),
            // After a compaction, etcd may hash rows that no client can read: the marker of `--bump-revision`, rows that
            // it has yet to remove, and tombstones, which its versions treat differently.
            _ => {}
        }
    }
    compare_keys(replicator).await?;
    Ok(Evidence::Keys)
}

/// Compares each page at the source's newest revision, so that a compaction can spoil only one page.
async fn compare_keys(replicator: &Replicator<'_>) -> Result<(), Error> {
    let mut names = pages::first(b"\0"[..].into(), b"\0"[..].into(), 0);
    names.keys_only = true;
    let mut done = 0;
    loop {
        // The standby tells where the page ends, because etcd would count all later keys for each page.
        let listed = replicator.destination.send(names.clone()).await?;
        let end = listed.kvs.last().filter(|_| listed.more);
        let end = end.map(|last| Bytes::from([&last.key[..], b"\0"].concat()));
        let mut request = RangeRequest::range(names.key.clone(), end.clone().unwrap_or(names.range_end.clone()));
        let theirs = replicator
            .source
            .client()?
            .send(request.clone())
            .await
            .map_err(Error::Source)?;
        let revision = theirs.header.unwrap_or_default().revision;
        replicator.wait_for(|progress| progress.has_reached(revision)).await;
        request.revision = revision;
        let copy = match replicator.destination.send(request).await {
            Err(error) if error.is_refusal(ApiError::Compacted) => continue,
            response => response?,
        };
        if theirs.kvs != copy.kvs {
            return Err(differs(revision));
        }
        let total = done + listed.count.unsigned_abs();
        done += listed.kvs.len() as u64;
        replicator.reporter.progress("keys compared", done, total);
        let Some(end) = end else { return Ok(()) };
        names.key = end;
        names.limit = pages::next_limit(names.limit, &theirs);
    }
}

/// The number of v3 keys.
pub async fn keys(destination: &Destination) -> Result<u64, Error> {
    let request = RangeRequest::range("\0", "\0").count_only();
    Ok(destination.send(request).await?.count.unsigned_abs())
}

/// A hash of the state that changes without a revision. Never 0.
pub fn digest(leases: &BTreeSet<i64>, users_version: u64) -> u32 {
    let users = crc32c::crc32c(&users_version.to_le_bytes());
    leases
        .iter()
        .fold(users, |sum, id| crc32c::crc32c_append(sum, &id.to_le_bytes()))
        .max(1)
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
        let below = Bytes::from([path, b"/"].concat());
        theirs
            .range(below.clone()..)
            .next()
            .is_some_and(|(next, _)| next.starts_with(&below))
    };
    Ok(are_equal.then(|| theirs.keys().filter(|path| !has_children(path)).count() as u64))
}
