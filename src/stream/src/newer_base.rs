//! Continues a standby from a base that is newer than its data.
//!
//! The standby has all rows up to some revision, so it needs only the later ones. But a compaction may have removed the
//! tombstones of keys that it still has. Those keys get new tombstones at the next revision, which is compacted too.

use std::hash::{BuildHasher, RandomState};

use anyhow::anyhow;
use bytes::Bytes;
use quorate_types::proto::etcdserverpb::RangeRequest;
use quorate_types::proto::quorate::{Changes, Row};

use crate::Error;
use crate::destination::Destination;

const PAGE_KEYS: i64 = 20_000;

pub struct NewerBase {
    /// The standby's revision.
    revision: i64,
    hasher: RandomState,
    /// Of the keys that the base has up to the next revision. A collision would leave a key, which the cutover detects.
    keys: Vec<u64>,
    /// The rows of the next revision.
    held: Vec<Row>,
}

impl NewerBase {
    pub fn new(revision: i64) -> Self {
        Self {
            revision,
            hasher: RandomState::new(),
            keys: Vec::new(),
            held: Vec::new(),
        }
    }

    /// Takes the base in order. Returns the first changes to write; all later ones can be written as they are.
    pub async fn skip(&mut self, mut changes: Changes, destination: &Destination) -> Result<Option<Changes>, Error> {
        let next = self.revision + 1;
        let known = changes.rows.partition_point(|row| row.revision <= next);
        for row in changes.rows.drain(..known) {
            self.keys.push(self.hasher.hash_one(&row.key[..]));
            self.held.extend((row.revision == next).then_some(row));
        }
        match &changes.checkpoint {
            None if changes.rows.is_empty() => return Ok(None),
            Some(checkpoint) if checkpoint.revision < self.revision => {
                return Err(behind(checkpoint.revision, self.revision));
            }
            _ => {}
        }
        self.keys.sort_unstable();
        let mut rows = std::mem::take(&mut self.held);
        let mut from = Some(Bytes::from_static(b"\0"));
        while let Some(key) = from {
            let request = RangeRequest {
                key,
                range_end: b"\0"[..].into(),
                limit: PAGE_KEYS,
                keys_only: true,
                ..Default::default()
            };
            let page = destination.send(request).await?;
            from = page
                .kvs
                .last()
                .filter(|_| page.more)
                .map(|kv| [&kv.key[..], b"\0"].concat().into());
            for kv in page.kvs {
                if self.keys.binary_search(&self.hasher.hash_one(&kv.key[..])).is_err() {
                    rows.push(Row {
                        revision: next,
                        sub: rows.last().map_or(0, |row| row.sub + 1),
                        key: Bytes::copy_from_slice(&kv.key),
                        ..Row::default()
                    });
                }
            }
        }
        rows.append(&mut changes.rows);
        Ok(Some(Changes { rows, ..changes }))
    }
}

pub fn behind(source: i64, standby: i64) -> Error {
    Error::Other(anyhow!(
        "the source is at revision {source}, behind the standby's {standby}, so it has another history: start the \
         destination with empty data directories"
    ))
}
