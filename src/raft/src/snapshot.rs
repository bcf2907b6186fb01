//! Snapshots as openraft sees them: an image of the store, with its last entry and its membership.

use crate::batch;
use crate::runtime::blocking_io;
use crate::types::{Membership, StoredMembership, TypeConfig, log_id};
use bytes::{BufMut, Bytes, BytesMut};
use openraft::RaftSnapshotBuilder;
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::storage::{Snapshot, SnapshotMeta};
use quorate_store::{Applied, Error, Image, Received, Store, backend};
use std::collections::BTreeSet;
use std::io;

/// The data of a snapshot, at either end of a transfer.
#[derive(Debug)]
pub enum SnapshotData {
    /// An image of this member's own store, to be read with [`Image::read`].
    Image(Image),
    /// Data from a peer, already checked and durable. openraft ends for good when an install fails, so a bad transfer
    /// must be refused before openraft gets it.
    Received(Box<Received>),
}

/// Names the last durable commit of the backend as the snapshot, without copying data or pinning pages. openraft then
/// purges the log up to it. A transfer reads a fresh image when it starts.
pub struct SnapshotBuilder {
    pub(crate) store: Store,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotData>, io::Error> {
        fresh_snapshot(&self.store).await
    }
}

/// Commits the store, and returns that commit.
pub(crate) async fn fresh_snapshot(store: &Store) -> io::Result<SnapshotOf<TypeConfig, SnapshotData>> {
    let store = store.clone();
    let built = blocking_io(move || {
        match store.flush() {
            // Name the last commit that is durable, because an error here would stop the node.
            Err(Error::Backend(backend::Error::DiskFull | backend::Error::AheadOfLog)) => {}
            flushed => drop(flushed.map_err(io::Error::other)?),
        }
        durable_snapshot(&store)
    });
    built.await
}

/// The last durable commit of the store. Before the first apply its metadata is empty, so nothing is purged.
pub(crate) fn durable_snapshot(store: &Store) -> io::Result<SnapshotOf<TypeConfig, SnapshotData>> {
    snapshot_of(store.image().map_err(io::Error::other)?)
}

pub(crate) fn snapshot_of(image: Image) -> io::Result<SnapshotOf<TypeConfig, SnapshotData>> {
    let meta = meta_of(image.applied(), image.raft_membership().map_err(io::Error::other)?)?;
    Ok(Snapshot {
        meta,
        snapshot: SnapshotData::Image(image),
    })
}

/// Converts a received image to openraft's snapshot.
pub fn received_snapshot(received: Received) -> io::Result<SnapshotOf<TypeConfig, SnapshotData>> {
    let meta = meta_of(Some(received.applied()), received.raft_membership())?;
    Ok(Snapshot {
        meta,
        snapshot: SnapshotData::Received(Box::new(received)),
    })
}

pub(crate) fn meta_of(applied: Option<Applied>, membership: Option<Bytes>) -> io::Result<SnapshotMetaOf<TypeConfig>> {
    let last_log_id = applied.map(|applied| log_id(applied.term, applied.index.saturating_sub(1)));
    Ok(SnapshotMeta {
        last_log_id,
        last_membership: decode_stored(membership)?,
    })
}

/// Copies an image of this member's own store, as if a peer had sent it.
pub(crate) fn copy(store: &Store, image: &Image) -> io::Result<Received> {
    let mut incoming = store.receive().map_err(io::Error::other)?;
    for piece in image.read() {
        let piece = piece.map_err(io::Error::other)?;
        incoming.push(piece).map_err(io::Error::other)?;
    }
    incoming.finish().map_err(io::Error::other)
}

/// The membership of a new cluster, as the store keeps it.
pub fn founding_membership(founders: BTreeSet<u64>) -> Bytes {
    let membership = Membership::new_with_defaults(vec![founders], []);
    encode_stored(&StoredMembership::new(Some(log_id(0, 0)), membership))
}

/// has log id u8 · term u64 · index u64 · membership as in the log, little-endian.
pub(crate) fn encode_stored(stored: &StoredMembership) -> Bytes {
    let mut out = BytesMut::new();
    let (term, index) = stored.log_id().map_or((0, 0), |id| (id.leader_id.term, id.index));
    out.put_u8(u8::from(stored.log_id().is_some()));
    out.put_u64_le(term);
    out.put_u64_le(index);
    batch::encode_membership(stored.membership(), &mut out);
    out.freeze()
}

pub(crate) fn decode_stored(raw: Option<Bytes>) -> io::Result<StoredMembership> {
    let Some(raw) = raw else {
        return Ok(StoredMembership::default());
    };
    let corrupt = || io::Error::new(io::ErrorKind::InvalidData, "the stored raft membership can't be read");
    let (head, rest) = raw.split_at_checked(17).ok_or_else(corrupt)?;
    let number = |at: usize| {
        head[at..at + 8]
            .try_into()
            .map(u64::from_le_bytes)
            .map_err(|_| corrupt())
    };
    let id = if head[0] != 0 {
        Some(log_id(number(1)?, number(9)?))
    } else {
        None
    };
    let membership = batch::decode_membership(rest).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(StoredMembership::new(id, membership))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_membership_reads_back() {
        let membership = Membership::new_with_defaults(vec![[1, 2].into()], [3]);
        for id in [None, Some(log_id(4, 0)), Some(log_id(4, 17))] {
            let stored = StoredMembership::new(id, membership.clone());
            assert_eq!(decode_stored(Some(encode_stored(&stored))).unwrap(), stored);
        }
        assert_eq!(decode_stored(None).unwrap(), StoredMembership::default());
        assert!(decode_stored(Some(Bytes::from_static(&[1, 2]))).is_err());
    }
}
