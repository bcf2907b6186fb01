//! The input of the backend: new versions of keys, removals of old ones, and the system records that the same entries
//! wrote.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;

use super::applied_batches::AppliedBatches;

/// Position of a version: revision `main`, and `sub` for the order of changes within one transaction. Sorts like
/// revisions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowId {
    pub main: i64,
    pub sub: u32,
}

impl RowId {
    /// Sorts before every real row.
    pub const ZERO: RowId = RowId { main: 0, sub: 0 };

    /// No row lies between this one and the result.
    pub(crate) fn next(self) -> Self {
        let sub = self.sub + 1;
        Self { sub, ..self }
    }

    /// Sorts after every other row of this revision.
    pub const fn last_of(main: i64) -> Self {
        Self { main, sub: u32::MAX }
    }
}

/// One version of one key, or the tombstone that ends a generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub id: RowId,
    pub key: Bytes,
    /// Revision that created the key's generation; not above `id.main`.
    pub create: i64,
    /// Writes to the key since then; 0 for a tombstone.
    pub version: i64,
    /// 0 means no lease.
    pub lease: i64,
    /// A tombstone has no value.
    pub tombstone: bool,
    /// Stays in memory until it is durable. It should be an allocation of exactly this size: a slice of a receive
    /// buffer would keep the whole buffer in memory.
    pub value: Bytes,
}

/// Position of the last raft entry whose effects are included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Applied {
    pub index: u64,
    pub term: u64,
}

/// Name spaces of system records, which map bytes to bytes and hold everything but versions of keys. The number is part
/// of the file format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum SystemTable {
    /// Named values: cluster id, raft membership, …
    Cluster = 1,
    Member = 2,
    /// Removed members, whose ids must not be used again.
    Removed = 3,
    Lease = 4,
    Alarm = 5,
    /// Users and roles, as etcd stores them.
    Auth = 6,
    /// The v2 tree.
    V2 = 7,
    /// The batches of each member that were applied last, to recognise repeated ones.
    Origin = 8,
    /// The random number of each member's data directory.
    Incarnation = 9,
    /// Secrets for authentication, which only members may know.
    Secret = 10,
}

/// The content of a system record.
#[derive(Clone, Debug)]
pub enum Record {
    Bytes(Bytes),
    /// Is encoded by the commit. So a record that is replaced before then never is, and takes little memory.
    Later(Arc<dyn Encode>),
}

/// Encodes a record when it is committed.
pub trait Encode: Debug + Send + Sync {
    fn encode(&self) -> Vec<u8>;

    /// The length of the encoded record, roughly.
    fn size(&self) -> usize;
}

impl Record {
    pub fn encode(&self) -> Bytes {
        match self {
            Self::Bytes(bytes) => bytes.clone(),
            Self::Later(record) => record.encode().into(),
        }
    }

    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Later(record) => record.size(),
        }
    }
}

impl<T: Into<Bytes>> From<T> for Record {
    fn from(bytes: T) -> Self {
        Self::Bytes(bytes.into())
    }
}

/// Sets (`Some`) or deletes (`None`) one system record.
pub type SystemWrite = (SystemTable, Bytes, Option<Record>);

/// The effects of one raft entry, or of a step between entries. They are committed in one backend transaction together
/// with `applied`, so that a crash can't separate effects from position.
#[derive(Clone, Debug, Default)]
pub struct Change {
    pub applied: Applied,
    /// The store's revision after these changes. It is stored as a record of its own, because compaction may remove the
    /// row that had it.
    pub revision: i64,
    /// The compacted revision (−1: never compacted).
    pub compacted: i64,
    /// Ascending, and all newer than any row pushed before.
    pub rows: Vec<Row>,
    /// Rows that compaction removes, whether they are durable or still pending.
    pub removed: Vec<RowId>,
    /// In order: a later write to the same record replaces an earlier one.
    pub system: Vec<SystemWrite>,
    /// The member that proposed this batch, and which of its batches were applied, stored to recognise repeated ones.
    /// Kept out of `system`, because every entry has one and only the last of a commit has to be encoded. If `system`
    /// writes the same record, the one in `system` wins.
    pub origin: Option<AppliedBatches>,
}

/// Memory that a removal takes until it is durable, for its id and its share of the commit.
const REMOVAL_BYTES: usize = 64;
/// Cost of a removal next to a row that stays. The commit then rewrites a 4 KiB leaf in each of the two tables.
pub const REMOVAL_BYTES_MAX: usize = 8 << 10;

/// A change of the store's size that is worth an early commit.
pub(super) const NOTICEABLE_BYTES: usize = 256 << 10;

/// The approximate cost of a change until it is durable.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    /// Memory.
    pub bytes: usize,
    /// The part of `bytes` by which the file will grow.
    pub added: usize,
    /// Its share of a full commit.
    pub share: usize,
    /// The part of `share` that removals cause.
    pub removal_share: usize,
    /// How much it surely changes the size of the store. A record may replace one of its own size, and does not count. A
    /// deletion may free any amount, and counts as [`NOTICEABLE_BYTES`].
    pub size_change: usize,
}

/// A byte of a record counts this much less towards a full commit than one of a row. Rows are appended, but of the
/// records with one key a commit writes only the last, and neighbours share pages. So larger commits write fewer pages.
const RECORD_SHARE: usize = 8;

impl Change {
    pub(super) fn cost(&self) -> Cost {
        let rows: usize = self.rows.iter().map(row_bytes).sum();
        let system: usize = self
            .system
            .iter()
            .map(|(_, k, v)| 64 + k.len() + v.as_ref().map_or(0, Record::size))
            .sum();
        let gaps = self.removed.windows(2).filter(|pair| pair[0].main + 1 < pair[1].main);
        let removal_bytes = self.removed.len() * REMOVAL_BYTES;
        let removal_share = removal_bytes + gaps.count() * REMOVAL_BYTES_MAX;
        let added = 64 + rows + system;
        let frees = !self.removed.is_empty() || self.system.iter().any(|(_, _, record)| record.is_none());
        Cost {
            bytes: added + removal_bytes,
            added,
            share: 64 + rows + removal_share + system / RECORD_SHARE,
            removal_share,
            size_change: rows + if frees { NOTICEABLE_BYTES } else { 0 },
        }
    }
}

pub(super) fn row_bytes(row: &Row) -> usize {
    size_of::<Row>() + row.key.len() + row.value.len()
}
