//! The copy that a defragmentation makes: a second file with the live data only, which follows the current file until
//! it replaces it.
//!
//! Commits continue meanwhile and don't wait. Each round copies what changed up to the last commit: the rows after the
//! newest row of the round before, and what commits have recorded as [`Touched`]. Each round takes a fraction of the
//! time of the one before, so little remains for the last one, which the committing thread does between two commits.

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;
use redb::Database;

use super::Options;
use super::change::{REMOVAL_BYTES_MAX, RowId};
use super::database::{self, CommitMetadata, CopiedRows, Opened};
use super::disk::{BulkWriter, Disk, WaitingDisk};
use super::error::{Context, Error};
use super::format::{self, Format};
use super::shared::Queued;
use super::size::Size;
use super::snapshot_export::{FIRST_RECORD, Image};
use super::snapshot_format::StreamRow;
use super::values::{Form, Placement};
use crate::yielding::Yielding;

/// The rows of one commit of the copy. Until then, a small row takes far more memory than its own bytes.
const COMMIT_ROWS_MAX: usize = 3_000;

/// The changes of commits other than added rows. Superfluous entries do no harm, because the current values are read
/// from the commit that is copied.
#[derive(Debug, Default)]
pub(super) struct Touched {
    removed: Vec<RowId>,
    /// Keys of the records in the file.
    records: BTreeSet<Vec<u8>>,
}

impl Touched {
    pub fn record(&mut self, batch: &[Queued]) {
        for change in batch {
            self.removed.extend_from_slice(&change.removed);
            self.records
                .extend(change.records().map(|(table, key)| format::system_key(table, &key)));
        }
    }
}

/// Called after every commit of the copy; an error cancels the copy.
pub(super) type CheckCancelled<'a> = &'a dyn Fn() -> Result<(), Error>;

/// Renames the copy to the name of the current file.
pub(crate) type Adopt = Box<dyn FnOnce() -> Result<(), Error> + Send>;

pub(super) struct DefragmentCopy {
    pub db: Database,
    pub disk: WaitingDisk,
    /// Rows up to this one have been copied, or were compacted by then.
    copied: RowId,
    rows: CopiedRows,
    commit_bytes: usize,
    yielding: Yielding,
}

impl DefragmentCopy {
    /// Copies all of `image` to an empty disk.
    pub fn of(
        image: &Image,
        disk: Arc<dyn Disk>,
        options: &Options,
        check_cancelled: CheckCancelled<'_>,
    ) -> Result<Self, Error> {
        let writer = BulkWriter::new(disk.clone(), options.commit_bytes, options.cached_bytes);
        let bulk = WaitingDisk::new(writer.clone(), 0);
        let created = database::open(bulk.clone(), options.cache_bytes)?;
        let mut copy = Self {
            db: created.db,
            disk: bulk,
            copied: RowId::ZERO,
            rows: CopiedRows::default(),
            commit_bytes: options.commit_bytes,
            yielding: Yielding::default(),
        };
        copy.copy_rows(image, check_cancelled)?;
        copy.records(image, check_cancelled)?;
        copy.rest(image, &[], Vec::new())?;
        copy.db.close().during("close a copy of the file")?;
        writer.finish().map_err(Error::disk("write a copy of the file"))?;
        // Reopened in the way in which the store will use it. This also reads the copy back before it replaces
        // anything.
        copy.disk = WaitingDisk::new(disk, options.reserve_bytes);
        let Opened { db, metadata, .. } = database::open(copy.disk.clone(), options.cache_bytes)?;
        copy.db = db;
        check(&metadata, image.metadata())?;
        Ok(copy)
    }

    /// Brings the copy from the previous image to this one. `touched` must have been taken after the previous image and
    /// before this one. Returns roughly how many bytes it wrote.
    pub fn follow(
        &mut self,
        image: &Image,
        mut touched: Touched,
        check_cancelled: CheckCancelled<'_>,
    ) -> Result<usize, Error> {
        let bytes = self.copy_rows(image, check_cancelled)?;
        touched.removed.sort_unstable();
        touched.removed.dedup();
        let bytes = bytes + touched.removed.len() * REMOVAL_BYTES_MAX;
        let mut removed = &touched.removed[..];
        while let Some((now, later)) = removed.split_at_checked(self.commit_bytes / REMOVAL_BYTES_MAX + 1) {
            self.remove(now)?;
            removed = later;
            check_cancelled()?;
        }
        let records = touched.records.into_iter();
        let records = records.map(|key| image.record(&key).map(|record| (key, record)));
        let records: Vec<_> = records.collect::<Result<_, Error>>()?;
        self.rest(image, removed, records)?;
        Ok(bytes)
    }

    /// Removes rows in a commit of its own. One large commit would occupy the disk for longer, and syncs of the log
    /// would wait for it.
    fn remove(&mut self, removed: &[RowId]) -> Result<(), Error> {
        let write = database::begin_without_quick_repair(&self.db)?;
        self.rows.remove(&write, removed)?;
        write.commit().during("remove rows from a copy")
    }

    /// The metadata of the copy, once it has all of the commit with `source`.
    fn metadata(&self, source: &CommitMetadata) -> CommitMetadata {
        CommitMetadata {
            size: self.rows.size,
            format: Format::Pieces,
            placement: Placement::default(),
            ..*source
        }
    }

    /// Returns the copy's metadata, or fails if it does not have the state in `source`. Called when nothing was
    /// committed since the last image.
    pub fn checked_metadata(&self, source: &CommitMetadata) -> Result<CommitMetadata, Error> {
        let copied = self.metadata(source);
        check(&copied, source)?;
        Ok(copied)
    }

    /// Copies the rows that are newer than `copied`. Returns their bytes.
    fn copy_rows(&mut self, image: &Image, check_cancelled: CheckCancelled<'_>) -> Result<usize, Error> {
        let mut all = 0;
        loop {
            let mut rows = Vec::new();
            let mut bytes = 0;
            let yielding = &mut self.yielding;
            image.each_row(Bound::Excluded(self.copied), |id, meta, value| {
                let value = value.map(|value| value.sealed);
                let len = meta.len() + value.map_or(0, <[u8]>::len);
                bytes += len;
                yielding.pass(len);
                rows.push(StreamRow {
                    id,
                    meta: Bytes::copy_from_slice(meta),
                    value: value.map(Bytes::copy_from_slice),
                    form: Form::Sealed,
                });
                if bytes < self.commit_bytes && rows.len() < COMMIT_ROWS_MAX {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
            all += bytes;
            let Some(last) = rows.last() else { break };
            self.copied = last.id;
            let write = database::begin_without_quick_repair(&self.db)?;
            self.rows.append(&write, &rows)?;
            write.commit().during("copy rows")?;
            check_cancelled()?;
        }
        self.copied = self.copied.max(image.metadata().bound);
        Ok(all)
    }

    /// Copies all system records, into a file that has none yet.
    fn records(&mut self, image: &Image, check_cancelled: CheckCancelled<'_>) -> Result<(), Error> {
        let mut from = FIRST_RECORD.map(<[u8]>::to_vec);
        loop {
            let mut records = Vec::new();
            let mut bytes = 0;
            image.each_record(from.as_ref().map(Vec::as_slice), |key, record| {
                bytes += key.len() + record.len();
                records.push((key.to_vec(), record.to_vec()));
                if bytes < self.commit_bytes {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
            let Some((last, _)) = records.last() else { break };
            from = Bound::Excluded(last.clone());
            let write = database::begin_without_quick_repair(&self.db)?;
            {
                let mut system = write.open_table(format::SYSTEM).during("open table system")?;
                for (key, record) in &records {
                    database::put_record(&mut system, key, Some(record), &mut self.rows.size)?;
                }
            }
            write.commit().during("copy records")?;
            check_cancelled()?;
        }
        Ok(())
    }

    /// Copies removals, changed records and metadata. With this commit the copy has the state of `image`.
    fn rest(&mut self, image: &Image, removed: &[RowId], records: Vec<(Vec<u8>, Option<Bytes>)>) -> Result<(), Error> {
        let write = database::begin(&self.db)?;
        self.rows.remove(&write, removed)?;
        {
            let mut system = write.open_table(format::SYSTEM).during("open table system")?;
            for (key, record) in &records {
                database::put_record(&mut system, key, record.as_deref(), &mut self.rows.size)?;
            }
            let metadata = self.metadata(image.metadata());
            database::put_metadata(&mut system, &metadata)?;
            database::put_position(&mut system, format::INSTALLED_RECORD, metadata.installed)?;
        }
        write.commit().during("copy records and facts")
    }
}

fn check(copied: &CommitMetadata, metadata: &CommitMetadata) -> Result<(), Error> {
    // `bound` may differ: if compaction has removed the newest row, only the current file's committer still knows its
    // position.
    let expected = CommitMetadata {
        bound: copied.bound,
        // The copy may store the same values in another way.
        format: copied.format,
        placement: copied.placement,
        size: Size {
            in_use: copied.size.in_use,
            ..metadata.size
        },
        ..*metadata
    };
    if *copied == expected {
        return Ok(());
    }
    Err(Error::Corrupt {
        what: format!("a copy of the file has {copied:?} instead of {metadata:?}"),
    })
}

/// A copy that lacks only the changes of the last commits, handed to the committing thread.
pub(super) struct Handover {
    pub copy: DefragmentCopy,
    pub adopt: Adopt,
    /// Reports the outcome to the thread that made the copy.
    pub result_sender: std::sync::mpsc::Sender<Result<(), Error>>,
}

impl std::fmt::Debug for Handover {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handover").finish_non_exhaustive()
    }
}
