//! The redb file: opening it, and writing one batch of changes as one transaction.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::rc::Rc;

use redb::{Builder, Database, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable, Table};

use super::change::{Applied, RowId, SystemTable};
use super::disk::{Checksummed, WaitingDisk, write_format};
use super::error::{Context, Error};
use super::format::{self, Format};
use super::shared::Queued;
use super::size::Size;
use super::snapshot_format::StreamRow;
use super::values::{Cutter, Form, Placement, ValueWriter, distance, remove_run};
use crate::yielding::Yielding;

/// The state as of the last commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommitMetadata {
    pub applied: Applied,
    /// The last entry of the commit before.
    pub applied_before: Applied,
    pub revision: i64,
    pub compacted: i64,
    /// Bytes that live rows and records need in the file.
    pub size: Size,
    pub format: Format,
    pub placement: Placement,
    /// The newest row.
    pub bound: RowId,
    /// If the file was created from another member's snapshot: the last entry in that snapshot. Zero otherwise.
    pub installed: Applied,
}

pub(super) struct Opened {
    pub db: Database,
    pub metadata: CommitMetadata,
    /// True if redb had to scan the whole file. Commits with quick-repair make that unnecessary after a crash.
    pub walked: bool,
}

/// Opens the file, or creates one on an empty disk.
pub(super) fn open(disk: WaitingDisk, cache_bytes: usize) -> Result<Opened, Error> {
    open_with(disk, cache_bytes, false)
}

/// With `check_all`, reads the whole file, and refuses it if any of its pages is corrupt.
pub(super) fn open_with(disk: WaitingDisk, cache_bytes: usize, check_all: bool) -> Result<Opened, Error> {
    let mut disk = Checksummed::open(disk)?;
    disk.is_strict = check_all;
    let new = disk.is_new();
    let format = disk.format();
    let walked = Rc::new(Cell::new(false));
    let flag = walked.clone();
    let mut builder = Builder::new();
    builder
        .set_cache_size(cache_bytes)
        .set_check_integrity_on_open(check_all)
        .set_repair_callback(move |_| flag.set(true));
    let db = builder.create_with_backend(disk).during("open backend file")?;
    let metadata = match read_metadata(&db, format)? {
        Some(metadata) => metadata,
        None if new => {
            initialize(&db)?;
            CommitMetadata::default()
        }
        // A file is renamed to its final name only after its tables are durable. Without tables, a commit was lost and
        // with it all data.
        None => {
            return Err(Error::Corrupt {
                what: "it has no tables".into(),
            });
        }
    };
    Ok(Opened {
        db,
        metadata,
        walked: walked.get(),
    })
}

/// Raises a file of format 1 in place. It must precede the first commit, so that no program of format 1 opens a file
/// with values that it can't find.
pub(super) fn raise_format(disk: &WaitingDisk, metadata: &mut CommitMetadata) -> Result<(), Error> {
    if metadata.format == Format::WholeValues {
        write_format(disk, Format::Pieces)?;
        metadata.format = Format::Pieces;
    }
    Ok(())
}

fn read_metadata(db: &Database, format: Format) -> Result<Option<CommitMetadata>, Error> {
    let read = db.begin_read().during("begin a read of the backend")?;
    let system = match read.open_table(format::SYSTEM) {
        Ok(system) => system,
        Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
        Err(error) => return Err(error).during("open table system"),
    };
    let record = |key: &[u8]| -> Result<Option<Vec<u8>>, Error> {
        let stored = system.get(key).during("read a system record")?;
        stored
            .map(|bytes| Ok(format::decode_record(key, bytes.value())?.to_vec()))
            .transpose()
    };
    let number = |key: &[u8]| -> Result<u64, Error> { record(key)?.map_or(Ok(0), |bytes| le(key, &bytes)) };
    let position = |key: &[u8]| -> Result<Applied, Error> {
        let Some(bytes) = record(key)? else {
            return Ok(Applied::default());
        };
        let (index, term) = bytes.split_at_checked(8).ok_or_else(|| odd_length(key))?;
        Ok(Applied {
            index: le(key, index)?,
            term: le(key, term)?,
        })
    };
    let meta = read.open_table(format::META).during("open table meta")?;
    let last = meta.last().during("find the newest row")?;
    let in_use = match number(format::IN_USE_RECORD)? {
        counted if counted == number(format::COUNTED_RECORD)? => counted,
        _ => count(&meta, &system)?.in_use,
    };
    let whole = read.open_table(format::VALUES).during("open table values")?;
    let last_whole = whole.last().during("find the newest whole value")?;
    let last_whole = last_whole.map(|(id, _)| id.value());
    // Missing until the first commit of format 2.
    let plain_in_use = record(format::PLAIN_IN_USE_RECORD)?;
    let plain_in_use = plain_in_use.map_or(Ok(in_use), |bytes| le(format::PLAIN_IN_USE_RECORD, &bytes))?;
    Ok(Some(CommitMetadata {
        applied: position(format::APPLIED_RECORD)?,
        applied_before: position(format::APPLIED_BEFORE_RECORD)?,
        revision: number(format::REVISION_RECORD)? as i64,
        compacted: number(format::COMPACTED_RECORD)? as i64,
        size: Size { in_use, plain_in_use },
        format,
        placement: Placement { last_whole },
        bound: last.map_or(RowId::ZERO, |(id, _)| id.value()),
        installed: position(format::INSTALLED_RECORD)?,
    }))
}

/// Counts the space of live data anew, because version 0.1 wrote to this file last, and counted bytes instead of pages.
fn count(
    meta: &ReadOnlyTable<RowId, &'static [u8]>,
    system: &ReadOnlyTable<&'static [u8], &'static [u8]>,
) -> Result<Size, Error> {
    let mut size = Size::default();
    for row in meta.iter().during("scan table meta")? {
        let (id, stored) = row.during("scan table meta")?;
        let row = format::decode_meta(id.value(), stored.value())?;
        size.add_row(stored.value().len());
        if !row.tombstone {
            size.add_row(format::stored_value_len(row.value_len));
        }
    }
    for record in system.iter().during("scan table system")? {
        let (key, stored) = record.during("scan table system")?;
        if key.value().first() != Some(&format::OWN) {
            size.add_record(key.value().len(), stored.value().len());
        }
    }
    Ok(size)
}

fn le(key: &[u8], bytes: &[u8]) -> Result<u64, Error> {
    bytes.try_into().map(u64::from_le_bytes).map_err(|_| odd_length(key))
}

fn odd_length(key: &[u8]) -> Error {
    Error::Corrupt {
        what: format!("system record {} has an odd length", key.escape_ascii()),
    }
}

pub(super) fn begin(db: &Database) -> Result<redb::WriteTransaction, Error> {
    let mut write = begin_without_quick_repair(db)?;
    write.set_quick_repair(true); // without it, opening after a crash scans the whole file
    Ok(write)
}

/// Begins a transaction without quick-repair, which costs less. Only for files under construction: after a crash they
/// are discarded, never opened.
pub(super) fn begin_without_quick_repair(db: &Database) -> Result<redb::WriteTransaction, Error> {
    let mut write = db.begin_write().during("begin a backend commit")?;
    write
        .set_durability(Durability::Immediate)
        .during("begin a backend commit")?;
    Ok(write)
}

/// Creates all tables of an empty file in one commit.
fn initialize(db: &Database) -> Result<(), Error> {
    let write = begin(db)?;
    {
        write.open_table(format::META).during("make table meta")?;
        write.open_table(format::VALUES).during("make table values")?;
        write.open_table(format::SYSTEM).during("make table system")?;
    }
    write.commit().during("make backend file")
}

/// Writes the batch as one durable transaction, rows in ascending order. After an error none of it is in the file.
pub(super) fn commit(
    db: &Database,
    before: CommitMetadata,
    cutter: &mut Cutter,
    batch: &[Queued],
) -> Result<CommitMetadata, Error> {
    let Some(last) = batch.last() else { return Ok(before) };
    let write = begin(db)?;
    let mut removed: Vec<RowId> = batch.iter().flat_map(|change| change.removed.iter().copied()).collect();
    removed.sort_unstable();
    removed.dedup();
    // Rows that were added and removed within the batch are never written.
    let never_written = removed.split_off(removed.partition_point(|id| *id <= before.bound));
    let mut size = before.size;
    let mut bound = before.bound;
    let metadata;
    {
        let mut meta = write.open_table(format::META).during("open table meta")?;
        let mut values = ValueWriter::open(&write, before.placement)?;
        let mut encoded = Vec::new();
        let rows = || {
            batch
                .iter()
                .filter_map(|change| change.rows.as_deref())
                .flat_map(|chunk| &chunk.rows)
        };
        let live = || rows().filter(|row| never_written.binary_search(&row.id).is_err());
        // Appended with a cursor, which takes a quarter to a half less CPU per row than `insert`.
        let mut end = meta
            .upper_bound_mut(Bound::<RowId>::Unbounded)
            .during("write table meta")?;
        for row in live() {
            format::encode_meta(row, &mut encoded);
            end.insert_before(row.id, &encoded[..]).during("write table meta")?;
            size.add_row(encoded.len());
        }
        end.close().during("write table meta")?;
        values.append(cutter, &mut size, |append| {
            for row in live().filter(|row| !row.tombstone) {
                format::encode_value(row.id, &row.value, &mut encoded);
                append(row.id, Form::Sealed, &encoded)?;
            }
            Ok(())
        })?;
        if let Some(row) = rows().last() {
            bound = row.id;
        }
        remove_from(&mut meta, &mut values, &removed, &mut size)?;
        let mut system = write.open_table(format::SYSTEM).during("open table system")?;
        write_system(&mut system, batch, &mut size)?;
        metadata = CommitMetadata {
            applied: last.applied,
            applied_before: before.applied,
            revision: last.revision,
            compacted: last.compacted,
            size,
            format: before.format,
            placement: before.placement,
            bound,
            installed: before.installed,
        };
        put_metadata(&mut system, &metadata)?;
    }
    write.commit().during("commit to the backend")?;
    Ok(metadata)
}

/// The rows of a file that is filled from a snapshot or from another file.
#[derive(Default)]
pub(super) struct CopiedRows {
    /// Counts the records too.
    pub size: Size,
    cutter: Cutter,
    yielding: Yielding,
}

impl CopiedRows {
    /// The rows must ascend and be newer than all rows in the file.
    pub fn append(&mut self, write: &redb::WriteTransaction, rows: &[StreamRow]) -> Result<(), Error> {
        let mut meta = write.open_table(format::META).during("open table meta")?;
        let mut end = meta
            .upper_bound_mut(Bound::<RowId>::Unbounded)
            .during("write table meta")?;
        for row in rows {
            end.insert_before(row.id, &row.meta[..]).during("write table meta")?;
            self.size.add_row(row.meta.len());
            self.yielding.pass(row.meta.len());
        }
        end.close().during("write table meta")?;
        let mut values = ValueWriter::open(write, Placement::default())?;
        values.append(&mut self.cutter, &mut self.size, |append| {
            for row in rows {
                if let Some(value) = &row.value {
                    append(row.id, row.form, value)?;
                    self.yielding.pass(value.len());
                }
            }
            Ok(())
        })
    }

    /// The rows must ascend. Rows that don't exist are skipped.
    pub fn remove(&mut self, write: &redb::WriteTransaction, removed: &[RowId]) -> Result<(), Error> {
        let mut meta = write.open_table(format::META).during("open table meta")?;
        let mut values = ValueWriter::open(write, Placement::default())?;
        for part in removed.chunks(REMOVED_AT_ONCE) {
            remove_from(&mut meta, &mut values, part, &mut self.size)?;
            self.yielding.pass(part.len() << 10);
        }
        Ok(())
    }
}

/// Rows removed between two yields of the processor. They take some tens of microseconds.
const REMOVED_AT_ONCE: usize = 64;

type Rows<'t> = Table<'t, RowId, &'static [u8]>;

fn remove_from(
    meta: &mut Rows<'_>,
    values: &mut ValueWriter<'_>,
    removed: &[RowId],
    size: &mut Size,
) -> Result<(), Error> {
    let mut sealed_lens = Vec::new();
    for run in removed.chunk_by(|a, b| distance(*a, *b) <= RUN_GAP_MAX) {
        let mut kept_bytes = 0;
        sealed_lens.clear();
        remove_run(meta, run, size, |id, stored, goes| {
            // A corrupt row is reported by the read that needs it.
            let value_len = format::decode_meta(id, stored).map_or(0, |row| row.value_len);
            if goes {
                sealed_lens.push((id, format::stored_value_len(value_len)));
            } else {
                kept_bytes += value_len;
            }
        })?;
        // A walk reads the values that stay, too. If they are large, a search for each row reads less.
        let at_once = if kept_bytes > SEARCH_BYTES * run.len() as u64 {
            1
        } else {
            run.len()
        };
        for part in run.chunks(at_once) {
            values.remove(part, &sealed_lens, size)?;
        }
    }
    Ok(())
}

/// Rows that are at most this far apart are removed in one walk over the leaves that they share. That costs a fraction
/// of one search per row.
const RUN_GAP_MAX: i64 = 32;
/// A search costs about as much as a walk over this many bytes.
const SEARCH_BYTES: u64 = 8 << 10;

pub(super) type System<'t> = Table<'t, &'static [u8], &'static [u8]>;

fn write_system(system: &mut System<'_>, batch: &[Queued], size: &mut Size) -> Result<(), Error> {
    let mut newest = HashMap::new();
    let origins: BTreeMap<_, _> = batch
        .iter()
        .filter_map(|change| Some((change.origin?.member, change.origin?)))
        .collect();
    let origins: Vec<_> = origins
        .into_values()
        .map(|origin| {
            let (name, value) = origin.encode();
            (name, Some(value.into()))
        })
        .collect();
    for (key, value) in &origins {
        newest.insert((SystemTable::Origin, key), value);
    }
    // Inserted after the origins, so that the deletion of a removed member's origin wins. No later batch of that member
    // is applied.
    for (table, key, value) in batch.iter().flat_map(|change| &change.system) {
        newest.insert((*table, key), value);
    }
    // Neighbours share pages. Descending, because redb gives each new key just before a large value a page of its own.
    let mut newest: Vec<_> = newest.into_iter().collect();
    newest.sort_unstable_by_key(|(name, _)| *name);
    for ((table, key), value) in newest.into_iter().rev() {
        let key = format::system_key(table, key);
        let record = value.as_ref().map(|value| format::encode_record(&key, &value.encode()));
        put_record(system, &key, record.as_deref(), size)?;
    }
    Ok(())
}

/// Writes a record, given its key and bytes as stored in the file. `None` deletes it.
pub(super) fn put_record(
    system: &mut System<'_>,
    key: &[u8],
    record: Option<&[u8]>,
    size: &mut Size,
) -> Result<(), Error> {
    let old = match record {
        Some(record) => {
            size.add_record(key.len(), record.len());
            system.insert(key, record).during("write a system record")?
        }
        None => system.remove(key).during("remove a system record")?,
    };
    if let Some(old) = old {
        size.subtract_record(key.len(), old.value().len());
    }
    Ok(())
}

/// Makes the file equal to one that was received with its present content, and closes it.
pub(super) fn mark_installed(Opened { db, metadata, .. }: Opened) -> Result<(), Error> {
    let write = begin(&db)?;
    {
        let mut system = write.open_table(format::SYSTEM).during("open table system")?;
        put_position(&mut system, format::APPLIED_BEFORE_RECORD, metadata.applied)?;
        put_position(&mut system, format::INSTALLED_RECORD, metadata.applied)?;
    }
    write.commit().during("commit to the backend")?;
    db.close().during("close backend file")
}

/// Writes all metadata except `installed`, which no entry changes.
pub(super) fn put_metadata(system: &mut System<'_>, metadata: &CommitMetadata) -> Result<(), Error> {
    put_position(system, format::APPLIED_RECORD, metadata.applied)?;
    put_position(system, format::APPLIED_BEFORE_RECORD, metadata.applied_before)?;
    put_number(system, format::REVISION_RECORD, metadata.revision as u64)?;
    put_number(system, format::COMPACTED_RECORD, metadata.compacted as u64)?;
    put_number(system, format::PLAIN_IN_USE_RECORD, metadata.size.plain_in_use)?;
    put_number(system, format::IN_USE_RECORD, metadata.size.in_use)?;
    put_number(system, format::COUNTED_RECORD, metadata.size.in_use)
}

fn put_number(system: &mut System<'_>, key: &[u8], number: u64) -> Result<(), Error> {
    put(system, key, &number.to_le_bytes())
}

pub(super) fn put_position(system: &mut System<'_>, key: &[u8], Applied { index, term }: Applied) -> Result<(), Error> {
    put(system, key, &[index.to_le_bytes(), term.to_le_bytes()].concat())
}

fn put(system: &mut System<'_>, key: &[u8], value: &[u8]) -> Result<(), Error> {
    let record = format::encode_record(key, value);
    system.insert(key, &record[..]).during("write a system record")?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::backend::change::{Cost, Row};
    use crate::backend::pending::Pending;
    use crate::testing::{MemDisk, Rng, rewrite_in_format_1};

    fn row(main: i64, len: usize) -> Row {
        Row {
            id: RowId { main, sub: 0 },
            key: "key".into(),
            create: 1,
            version: main,
            lease: 0,
            tombstone: len == 0,
            value: vec![b'v'; len].into(),
        }
    }

    /// Version 0.1 counted the bytes of rows, and updated only its own count.
    #[test]
    fn what_another_version_counted_is_counted_anew() {
        let memory = Arc::new(MemDisk::default());
        let disk = WaitingDisk::new(memory.clone(), 0);
        let Opened { db, metadata, .. } = open(disk.clone(), 1 << 20).unwrap();
        let rows = [1, 100, 5000, 70_000, 0].into_iter().zip(1..);
        let rows = Pending::default().push(rows.map(|(len, main)| row(main, len)).collect());
        let batch = Queued {
            applied: Applied { index: 9, term: 1 },
            revision: 5,
            compacted: -1,
            rows: Some(rows),
            removed: Vec::new(),
            system: vec![(SystemTable::Member, "name".into(), Some("member".into()))],
            origin: None,
            cost: Cost::default(),
        };
        commit(&db, metadata, &mut Cutter::default(), &[batch]).unwrap();
        drop(db);
        rewrite_in_format_1(memory).unwrap();
        let Opened { db, metadata, .. } = open(disk.clone(), 1 << 20).unwrap();
        let write = begin(&db).unwrap();
        let mut system = write.open_table(format::SYSTEM).unwrap();
        put_number(&mut system, format::IN_USE_RECORD, 75_000).unwrap();
        drop(system);
        write.commit().unwrap();
        drop(db);
        assert_eq!(open(disk, 1 << 20).unwrap().metadata, metadata);
    }

    /// Compaction removes a few old versions from among many rows that stay, in single puts or in transactions.
    #[test]
    fn scattered_removals_do_not_read_the_values_between() {
        let cases = [(1, 30), (64, 100)].map(|case| [(case, Format::WholeValues), (case, Format::Pieces)]);
        for ((puts, every), format) in cases.into_iter().flatten() {
            let memory = Arc::new(MemDisk::default());
            let disk = WaitingDisk::new(memory.clone(), 0);
            let Opened { db, metadata, .. } = open(disk.clone(), 64 << 10).unwrap();
            let id = |at: u32| RowId {
                main: i64::from(at / puts) + 1,
                sub: at % puts,
            };
            let rows = (0..3_000).map(|at| Row {
                id: id(at),
                value: Rng(at.into()).bytes(3_000).into(),
                ..row(1, 3_000)
            });
            let change = |rows, removed| Queued {
                applied: Applied { index: 9, term: 1 },
                revision: 3_000,
                compacted: -1,
                rows,
                removed,
                system: Vec::new(),
                origin: None,
                cost: Cost::default(),
            };
            let written = change(Some(Pending::default().push(rows.collect())), Vec::new());
            commit(&db, metadata, &mut Cutter::default(), &[written]).unwrap();
            drop(db);
            if format == Format::WholeValues {
                rewrite_in_format_1(memory.clone()).unwrap();
            }
            let Opened { db, metadata: full, .. } = open(disk, 64 << 10).unwrap();
            let before = memory.bytes_read();
            let removed = (0..3_000).step_by(every).map(id).collect();
            let rest = commit(&db, full, &mut Cutter::default(), &[change(None, removed)]).unwrap();
            assert!(rest.size.in_use < full.size.in_use);
            let read = memory.bytes_read() - before;
            assert!(read < full.size.in_use / 3, "{read} of {} bytes", full.size.in_use);
        }
    }

    #[test]
    fn small_records_beside_a_large_one_share_pages() {
        let disk = WaitingDisk::new(Arc::new(MemDisk::default()), 0);
        let Opened { db, metadata, .. } = open(disk, 1 << 20).unwrap();
        let record = |name: String, len| {
            (
                SystemTable::V2,
                name.into(),
                Some(bytes::Bytes::from(vec![0; len]).into()),
            )
        };
        let change = |system| Queued {
            applied: Applied { index: 9, term: 1 },
            revision: 1,
            compacted: -1,
            rows: None,
            removed: Vec::new(),
            system,
            origin: None,
            cost: Cost::default(),
        };
        let large = (0..10).map(|nth| record(format!("dir/{nth}"), 50_000));
        let metadata = commit(&db, metadata, &mut Cutter::default(), &[change(large.collect())]).unwrap();
        let small = (0..2000).map(|nth| record(format!("dir/{}/{nth}", nth % 10), 1));
        commit(&db, metadata, &mut Cutter::default(), &[change(small.collect())]).unwrap();
        let pages = begin(&db).unwrap().stats().unwrap().leaf_pages();
        assert!(pages < 100, "{pages} pages");
    }

    /// If corruption makes redb take a file for an empty one, opening must fail instead of creating tables and serving
    /// no data.
    #[test]
    fn a_file_without_tables_is_corrupt() {
        let disk = WaitingDisk::new(Arc::new(MemDisk::default()), 0);
        let checksummed = Checksummed::open(disk.clone()).unwrap();
        drop(Builder::new().create_with_backend(checksummed).unwrap());
        let result = open(disk, 1 << 20).map(|opened| opened.metadata);
        assert!(
            matches!(&result, Err(Error::Corrupt { what }) if what == "it has no tables"),
            "{result:?}"
        );
    }
}
