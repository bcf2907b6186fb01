//! A reader's view: one read transaction of the file, and its *bound*, the newest row that the transaction contains.
//!
//! A value at or below the bound is read from the file. A value above the bound is read from memory, where it stays for
//! as long as this View lives. A reader never tries one source and then the other. So a commit between two steps of a
//! read can't hide a value, and a missing row means corruption.

use std::ops::ControlFlow;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use redb::{Database, ReadOnlyTable, ReadableDatabase, ReadableTable};

use super::change::{Applied, RowId, SystemTable};
use super::damage::KnownDamage;
use super::database::CommitMetadata;
use super::disk::Disk;
use super::error::{Context, Error};
use super::format::{self, MetaRow};
use super::shared::Shared;
use super::values::ValueTables;
use crate::file_reads;

/// The tables of one commit, which later commits don't change, and the commit's metadata.
pub(super) struct Tables {
    pub meta: ReadOnlyTable<RowId, &'static [u8]>,
    pub values: ValueTables,
    pub system: ReadOnlyTable<&'static [u8], &'static [u8]>,
    pub metadata: CommitMetadata,
    pub disk: Weak<dyn Disk>,
    pub damage: Arc<KnownDamage>,
    /// Keeps the file open.
    _file: Arc<InUse>,
}

/// Held by everything that reads a file, so that the file is closed only after its last reader.
#[derive(Debug)]
pub(super) struct InUse;

/// One commit, shared by its readers. Pending rows that it needs can be freed when its last handle is dropped.
pub(super) struct Published {
    pub tables: Arc<Tables>,
    /// Space that the file occupied on the disk at that commit.
    pub allocated: u64,
    /// All rows up to this one are in the transaction, unless compaction removed them.
    bound: RowId,
    shared: Weak<Shared>,
}

impl std::fmt::Debug for Published {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Published")
            .field("bound", &self.bound)
            .field("applied", &self.tables.metadata.applied)
            .finish_non_exhaustive()
    }
}

impl Published {
    pub fn new(db: &Database, file: Arc<InUse>, metadata: CommitMetadata, shared: &Arc<Shared>) -> Result<Self, Error> {
        let read = db.begin_read().during("begin a read of the backend")?;
        let disk = shared.disk.load();
        let tables = Tables {
            meta: read.open_table(format::META).during("open table meta")?,
            values: ValueTables::open(&read, metadata.placement, disk.damage.clone())?,
            system: read.open_table(format::SYSTEM).during("open table system")?,
            metadata,
            disk: disk.downgrade(),
            damage: disk.damage.clone(),
            _file: file,
        };
        Ok(Self {
            tables: Arc::new(tables),
            allocated: disk.disk().allocated().unwrap_or_default(),
            bound: metadata.bound,
            shared: Arc::downgrade(shared),
        })
    }
}

impl Drop for Published {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.upgrade() {
            shared.view_dropped();
        }
    }
}

/// A reader's handle on one durable state and everything pushed since. Cheap to clone. It pins pages of the file and
/// rows in memory, so drop it after seconds, not hours.
#[derive(Clone, Debug)]
pub struct View {
    published: Arc<Published>,
    shared: Arc<Shared>,
}

impl View {
    pub(super) fn new(published: Arc<Published>, shared: Arc<Shared>) -> Self {
        Self { published, shared }
    }

    /// The last entry whose effects are in the durable part of this View.
    pub fn applied(&self) -> Applied {
        self.published.tables.metadata.applied
    }

    /// Reports an error of redb itself to the backend, because redb serves no reads after one. Corruption found in a
    /// single stored row does not come through here.
    fn file<T>(&self, doing: &'static str, result: Result<T, impl Into<redb::Error>>) -> Result<T, Error> {
        file_reads::assert_allowed();
        result.during(doing).inspect_err(|error| self.shared.read_failed(error))
    }

    /// The value of a version that must exist: it was pushed before this call, and no change that removed it was pushed
    /// before the View was taken. A missing value is reported as corruption.
    pub fn value(&self, id: RowId) -> Result<Bytes, Error> {
        if id > self.published.bound {
            return self.shared.pending.get(id).ok_or_else(|| Error::missing(id));
        }
        let mut reader = self
            .published
            .tables
            .values
            .reader(|error| self.shared.read_failed(error));
        reader.read(id, |sealed| {
            format::decode_value(id, sealed).map(Bytes::copy_from_slice)
        })
    }

    /// Calls `each` with the values of `ids`, in that order, and with the position of the id. Makes no copies.
    /// Ascending neighbours are read with one search of the tree.
    pub fn values(&self, ids: &[RowId], mut each: impl FnMut(usize, &[u8])) -> Result<(), Error> {
        let bound = self.published.bound;
        let mut pinned = self.shared.pending.get_above(bound, ids).into_iter();
        let mut reader = self
            .published
            .tables
            .values
            .reader(|error| self.shared.read_failed(error));
        for (at, &id) in ids.iter().enumerate() {
            if id > bound {
                let value = pinned.next().and_then(|(_, value)| value);
                each(at, &value.ok_or_else(|| Error::missing(id))?);
                continue;
            }
            reader.read(id, |sealed| {
                format::decode_value(id, sealed).map(|value| each(at, value))
            })?;
        }
        Ok(())
    }

    /// Reads all durable rows of `meta`, ascending, without their values. The index is rebuilt from them at a start.
    pub fn scan_meta(&self, mut each: impl FnMut(MetaRow<'_>)) -> Result<(), Error> {
        for row in self.file("scan table meta", self.published.tables.meta.iter())? {
            let (id, bytes) = self.file("scan table meta", row)?;
            each(format::decode_meta(id.value(), bytes.value())?);
        }
        Ok(())
    }

    /// Reads rows from `from` on, ascending, both durable and pending ones, until `each` breaks. Rows that compaction
    /// has removed may still be among them.
    pub fn scan_rows(&self, from: RowId, mut each: impl FnMut(MetaRow<'_>) -> ControlFlow<()>) -> Result<(), Error> {
        let bound = self.published.bound;
        if from <= bound {
            let rows = self.published.tables.meta.range(from..=bound);
            for row in self.file("scan table meta", rows)? {
                let (id, bytes) = self.file("scan table meta", row)?;
                if each(format::decode_meta(id.value(), bytes.value())?).is_break() {
                    return Ok(());
                }
            }
        }
        for chunk in self.shared.pending.chunks_above(bound.max(from)) {
            let first = chunk.rows.partition_point(|row| row.id <= bound || row.id < from);
            for row in &chunk.rows[first..] {
                if each(MetaRow::of(row)).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Reads all durable records of one system table, ascending by key.
    pub fn scan_system(&self, table: SystemTable, each: impl FnMut(&[u8], &[u8])) -> Result<(), Error> {
        self.scan_system_from(table, b"", each)
    }

    /// Like [`View::scan_system`], from the key `first` on.
    pub fn scan_system_from(
        &self,
        table: SystemTable,
        first: &[u8],
        mut each: impl FnMut(&[u8], &[u8]),
    ) -> Result<(), Error> {
        let from = format::system_key(table, first);
        for record in self.file("scan table system", self.published.tables.system.range(&from[..]..))? {
            let (key, bytes) = self.file("scan table system", record)?;
            let Some(name) = key.value().strip_prefix(&[table as u8]) else {
                break;
            };
            each(name, format::decode_record(key.value(), bytes.value())?);
        }
        Ok(())
    }

    /// Reads one durable system record.
    pub fn system(&self, table: SystemTable, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let key = format::system_key(table, key);
        let stored = self.file("read a system record", self.published.tables.system.get(&key[..]))?;
        stored
            .map(|bytes| Ok(Bytes::copy_from_slice(format::decode_record(&key, bytes.value())?)))
            .transpose()
    }
}
