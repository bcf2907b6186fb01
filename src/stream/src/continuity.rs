//! Proves by content that a source still has the history that a standby has copied. Its id and revision do not tell,
//! because an etcd that was restored, and any cluster that returns on older disks, keeps the one and passes the other.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_client::{Client, StatusExt};
use quorate_history::epochs::{self, Copied};
use quorate_history::{EpochId, Relation};
use quorate_types::Error as ApiError;
use quorate_types::proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_types::proto::mvccpb::KeyValue;
use quorate_types::proto::quorate::Standby;

use crate::destination::Destination;
use crate::source::Source;
use crate::{Error, pages};

/// Beyond this, only the newest values are compared, because each reconnection would otherwise read the whole source.
const VALUE_BYTES_MAX: usize = 64 << 20;
const NEWEST_VALUES: usize = 256;
const PARALLEL_REQUESTS: usize = 8;

/// Compares the names, revisions and versions of all keys at the standby's revision, and values. Fails with
/// [`Error::Gap`] if that revision is compacted.
pub async fn check(source: &Client, destination: &Destination, revision: i64) -> Result<(), Error> {
    let mut next = Some(pages::first(b"\0"[..].into(), b"\0"[..].into(), revision));
    let mut value_bytes = 0;
    let mut newest = BTreeSet::new();
    while let Some(mut request) = next {
        if value_bytes > VALUE_BYTES_MAX {
            request.keys_only = true;
            request.limit = pages::NAMES_MAX;
        }
        let page = compare(source, destination, request.clone()).await?;
        value_bytes += page.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum::<usize>();
        for kv in page.kvs.iter().filter(|_| request.keys_only) {
            newest.insert((kv.mod_revision, Bytes::copy_from_slice(&kv.key)));
            if newest.len() > NEWEST_VALUES {
                newest.pop_first();
            }
        }
        next = pages::next(request, &page);
    }
    let comparisons =
        stream::iter(newest).map(|(_, key)| compare(source, destination, pages::first(key, Bytes::new(), revision)));
    comparisons
        .buffer_unordered(PARALLEL_REQUESTS)
        .map_ok(drop)
        .try_collect()
        .await
}

/// For a Quorate source. Its epochs show a rollback across a compaction too, and one that has lost only v2 keys or users.
pub async fn check_epoch(source: &Source, standby: &Standby) -> Result<(), Error> {
    let present = source.present().await?;
    let has_v3 = standby.source.is_some_and(|scope| scope.has_v3);
    let copied = Copied {
        index: standby.source_index,
        epoch: EpochId::if_known(standby.source_epoch),
        revision: if has_v3 { standby.revision } else { 0 },
    };
    match epochs::compare_with_copy(&present, copied) {
        Relation::Behind | Relation::Forked(_) => Err(Error::OtherHistory(format!(
            "the source has lost its log entry {}",
            standby.source_index
        ))),
        // The caller compares the keys in both cases.
        Relation::Same | Relation::Unknown(_) => Ok(()),
    }
}

/// Returns the standby's page.
async fn compare(
    source: &Client,
    destination: &Destination,
    mut request: RangeRequest,
) -> Result<RangeResponse, Error> {
    let revision = request.revision;
    let copy = match destination.send(request.clone()).await {
        // Another command is still writing, and has passed on the source's compaction.
        Err(Error::Destination(status)) if status.is(ApiError::Compacted) => return Err(Error::Gap),
        response => response?,
    };
    // etcd would otherwise count all later keys for each page.
    if let Some(last) = copy.kvs.last().filter(|_| copy.more) {
        request.range_end = [&last.key[..], b"\0"].concat().into();
    }
    let theirs = match source.send(request).await {
        // The source was rolled back during the comparison.
        Err(status) if status.is(ApiError::FutureRevision) => return Err(differs(revision)),
        response => response.map_err(Error::of_source)?,
    };
    // Some versions of etcd leave the lease out of a response without values.
    let compared = |kv: &KeyValue| KeyValue { lease: 0, ..kv.clone() };
    if theirs.more || !theirs.kvs.iter().map(compared).eq(copy.kvs.iter().map(compared)) {
        return Err(differs(revision));
    }
    Ok(copy)
}

pub fn differs(revision: i64) -> Error {
    Error::OtherHistory(format!("the clusters differ at revision {revision}"))
}

pub fn behind(source: i64, standby: i64) -> Error {
    Error::OtherHistory(format!(
        "the source is at revision {source}, behind the standby's {standby}"
    ))
}
