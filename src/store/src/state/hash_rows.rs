//! The [hash](super::hash_kv) of rows that are in no store, such as those of a snapshot. It takes one pass, and keeps no
//! values.

use std::collections::HashMap;

use quorate_types::Revision;

use super::hash_kv::{self, HashKv};
use crate::backend::{Digest, MetaRow, Row, RunBuilder};
use crate::error::Error;
use crate::mvcc::version::Version;

/// Takes all rows in the order of their revisions.
pub struct RowHasher {
    at: i64,
    revision: i64,
    compacted: i64,
    /// The keys that exist, with the position of their version in `older` if it is there.
    live: HashMap<Box<[u8]>, Option<usize>>,
    /// The versions up to the compacted revision. Later rows decide which of them count.
    older: Vec<Older>,
    newer: Vec<Digest>,
    builder: RunBuilder,
}

struct Older {
    digest: Digest,
    /// The revision of the key's next change.
    replaced_at: i64,
}

impl RowHasher {
    /// `requested`: the revision to hash, or 0 for `revision`, which is the newest.
    pub fn new(requested: i64, revision: i64, compacted: i64) -> Result<Self, Error> {
        Ok(Self {
            at: hash_kv::revision_to_hash(requested, revision, compacted)?,
            revision,
            compacted,
            live: HashMap::new(),
            older: Vec::new(),
            newer: Vec::new(),
            builder: RunBuilder::default(),
        })
    }

    pub fn add(&mut self, row: &Row) {
        if row.id.main > self.at {
            return;
        }
        let is_older = row.id.main <= self.compacted;
        let replaced = if row.tombstone {
            self.live.remove(&row.key[..])
        } else {
            self.live
                .insert(row.key[..].into(), is_older.then_some(self.older.len()))
        };
        if let Some(Some(position)) = replaced {
            self.older[position].replaced_at = row.id.main;
        }
        let version = Version::of(&MetaRow::of(row));
        let Self { builder, .. } = self;
        if !is_older {
            builder.add(&row.key, &version, &row.value, |new| self.newer.push(new.run.digest));
        } else if !row.tombstone {
            let mut ended = None;
            builder.add(&row.key, &version, &row.value, |new| ended = Some(new));
            self.older.extend(ended.or_else(|| builder.cut()).map(|new| Older {
                digest: new.run.digest,
                replaced_at: i64::MAX,
            }));
        }
    }

    pub fn finish(mut self) -> HashKv {
        self.newer.extend(self.builder.cut().map(|new| new.run.digest));
        let stands_at = hash_kv::stands_at(self.at, self.compacted, !self.live.is_empty());
        let standing = self.older.iter().filter(|older| older.replaced_at > stands_at);
        let digests = standing.map(|older| older.digest).chain(self.newer);
        HashKv {
            hash: digests.fold(hash_kv::empty(), |hash, digest| digest.append_to(hash)),
            at: Revision(self.at),
            revision: Revision(self.revision),
            compacted: self.compacted,
        }
    }
}
