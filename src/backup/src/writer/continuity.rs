//! Whether a cluster still has the history that was backed up. Its id, lineage and revision do not tell, because a
//! cluster that returns on older disks keeps all three.
//!
//! Epochs show a rollback that involved a restart, even across a compaction. The last stored row shows one that did
//! not, such as the return of a virtual machine with its memory.

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use prost::Message;
use quorate_history::epochs::{self, Copied};
use quorate_history::{EpochId, Relation};
use quorate_store::planted;
use quorate_types::proto::quorate::{Checkpoint, Row};

use crate::catalog::Catalog;
use crate::headers::{BaseData, Moment};
use crate::{Error, Result, object};

/// Limits of the search for a row whose hash is in no header.
const SEGMENTS_SEARCHED: usize = 64;
const BASE_BYTES_SEARCHED: u64 = 32 << 20;

/// How the cluster relates to its backup. `first` is the first checkpoint of a stream that has begun after `stored`. It has
/// every acknowledged write, so a cluster that is behind has lost some.
pub fn compare(stored: Moment, first: &Checkpoint) -> Relation {
    let copied = Copied {
        index: stored.applied_index,
        epoch: EpochId::if_known(stored.epoch),
        revision: stored.revision,
        progress: stored.progress,
    };
    match epochs::compare_with_copy(first, copied) {
        _ if first.revision < stored.revision => Relation::Behind,
        Relation::Forked(_) | Relation::Unknown(_) if planted!(RevisionIsIdentity) => Relation::Same,
        relation => relation,
    }
}

/// For a header, which is never encrypted. So the hash of a secret row covers only the lengths of its key and value,
/// because it would otherwise confirm a guess.
pub fn hash(row: &Row, is_secret: bool) -> u32 {
    let mut row = row.clone();
    if is_secret {
        row.key = Bytes::from(row.key.len().to_string());
        row.value = Bytes::from(row.value.len().to_string());
    }
    let hash = digest(&SHA256, &row.encode_to_vec());
    hash.as_ref().first_chunk().copied().map_or(0, u32::from_le_bytes)
}

/// Reads the last row of the backup's last revision, for a backup without epochs. `None` if it is out of reach.
pub async fn find_last_row(catalog: &Catalog, revision: i64) -> Result<Option<u32>> {
    let Some(base) = catalog.bases.last().filter(|_| !catalog.is_encrypted()) else {
        return Ok(None);
    };
    let search = async {
        for number in (base.first_segment..=catalog.last_segment())
            .rev()
            .take(SEGMENTS_SEARCHED)
        {
            if let Some(row) = last_row(&catalog.segment(number).await?.1)? {
                return Ok(Some(row));
            }
        }
        if base.bytes > BASE_BYTES_SEARCHED {
            return Ok(None);
        }
        let object = catalog.store.get(&base.data).await?.unwrap_or_default();
        last_row(object::open::<BaseData>(&object)?.1)
    };
    match search.await {
        // The audit reports it.
        Err(Error::Corrupt(_) | Error::Offline(_)) => Ok(None),
        found => Ok(found?
            .filter(|row| row.revision == revision)
            .map(|row| hash(&row, false))),
    }
}

fn last_row(body: &[u8]) -> Result<Option<Row>> {
    let mut frames = object::frames(body, None)?;
    let mut last = None;
    while let Some(mut changes) = object::read_frame(&mut frames).map_err(Error::corrupt)? {
        last = changes.rows.pop().or(last);
    }
    Ok(last)
}
