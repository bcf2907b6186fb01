//! Reads the change stream of this store: rows in the order of their revisions, and checkpoints with all other state.
//!
//! ```text
//!   first call:  [all rows of an image]  rows since ─► whole tables of the image ─► journal ─► checkpoint
//!   later calls:                         rows since ──────────────────────────────► journal ─► checkpoint
//! ```
//!
//! A feed pins the last revision that it has returned. So a compaction takes effect for clients at once, but leaves the
//! rows that the feed has yet to read.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_types::Error as ApiError;
use quorate_types::proto::quorate::{Changes, Checkpoint, FollowResponse, LeaseTable, Row, Table, TableRecord};

use super::Store;
use crate::backend::{self, Image, MetaRow, RowId, SystemTable};
use crate::error::Error;
use crate::mvcc::open_reads::Pin;
use crate::state::Shared;
use crate::state::journal::{Journal, Position, is_streamed};
use crate::tables::auth::v2 as v2_users;
use crate::tables::v2::records::is_event;
use crate::tables::{Origins, leases};
use crate::yielding::Yielding;

/// The approximate size of a response.
pub const FEED_PART_BYTES: usize = 256 << 10;
/// The encoded size of a row or a record besides its key and value, roughly.
const OVERHEAD_BYTES: usize = 32;
/// The first checkpoint carries at most this much of the v2 events, because a reader holds a checkpoint in memory.
const EVENTS_BYTES_MAX: usize = 4 << 20;

/// Where a feed begins.
#[derive(Clone, Copy, Debug)]
pub enum FeedStart {
    /// With all stored rows.
    Base,
    After(i64),
    Now,
}

/// Takes the responses. With [`ControlFlow::Break`] it refuses the rest, and the feed must be dropped.
pub type FeedSink<'a> = &'a mut dyn FnMut(FollowResponse) -> ControlFlow<()>;

pub struct Feed {
    store: Store,
    shared: Arc<Shared>,
    journal: Arc<Mutex<Journal>>,
    /// `None` after the first call.
    start: Option<FeedStart>,
    /// All rows up to this revision were returned.
    revision: i64,
    _pin: Pin,
    changed_ms: i64,
    reloaded_parts: u64,
}

impl Store {
    /// `journal_bytes`: the memory for changes that the caller has yet to read. `clock` gives Unix time in milliseconds.
    /// Blocks while an entry is being applied.
    pub fn feed(&self, start: FeedStart, journal_bytes: usize, clock: fn() -> i64) -> Result<Feed, Error> {
        let shared = self.shared();
        let reloaded_parts = shared.reloaded_parts.load(Ordering::Acquire);
        let (revision, _pin) = {
            let mvcc = shared.mvcc.read();
            let revision = match start {
                // Compaction keeps the changes of its own revision.
                FeedStart::After(revision) if revision < mvcc.compacted - 1 => return Err(ApiError::Compacted.into()),
                FeedStart::After(revision) if revision > shared.revision() => {
                    return Err(ApiError::FutureRevision.into());
                }
                FeedStart::After(revision) => revision,
                FeedStart::Base | FeedStart::Now => shared.revision(),
            };
            (revision, shared.reads.pin(revision))
        };
        let journal = Arc::new(Mutex::new(Journal::new(journal_bytes, clock)));
        shared.journals.lock().add(&journal);
        Ok(Feed {
            store: self.clone(),
            shared,
            journal,
            start: Some(start),
            revision,
            _pin,
            changed_ms: 0,
            reloaded_parts,
        })
    }
}

impl Feed {
    /// The revision that a compaction must leave readable until the next [`Feed::read`] has ended.
    pub fn pinned_revision(&self) -> i64 {
        self.revision
    }

    /// Whether the next [`Feed::read`] reads a whole commit.
    pub fn needs_image(&self) -> bool {
        self.start.is_some()
    }

    pub fn has_changes(&self) -> bool {
        self.start.is_some() || self.journal.lock().changed_ms.is_some()
    }

    /// Passes on all changes since the last call, and ends with a checkpoint. The store must have applied all writes
    /// that were acknowledged before `time_ms`. Blocks.
    pub fn read(&mut self, time_ms: i64, sink: FeedSink<'_>) -> Result<(), Error> {
        if !Arc::ptr_eq(&self.shared, &self.store.shared()) {
            return Err(backend::Error::Replaced.into());
        }
        let start = self.start.take();
        let image = start.map(|_| self.image()).transpose()?;
        let of_image = image.as_ref().map(position_of).transpose()?;
        let (position, records) = {
            // An entry that is in the image is in the journal too once this lock is free.
            let _journals = self.shared.journals.lock();
            let mut journal = self.journal.lock();
            if journal.has_overflowed {
                return Err(ApiError::TooManyRequests.into());
            }
            // The clock may have been set back since the last change.
            self.changed_ms = journal.changed_ms.unwrap_or(self.changed_ms.min(time_ms));
            if let Some(of_image) = of_image {
                self.changed_ms = self.changed_ms.max(time_ms);
                if of_image.applied_index > journal.position.applied_index {
                    journal.position = of_image;
                }
            }
            journal.position.applied_index = journal.position.applied_index.max(journal.passed_index);
            let records = std::mem::take(&mut journal.records);
            journal.clear();
            (journal.position, records)
        };
        if self.reloaded_parts != self.shared.reloaded_parts.load(Ordering::Acquire) {
            return Err(ApiError::StandbyIncomplete.into());
        }
        let mut parts = Parts::new(sink);
        if let (Some(FeedStart::Base), Some(image), Some(of_image)) = (start, &image, of_image) {
            let mut yielding = Yielding::default();
            image.each_version(true, |row, value| {
                yielding.pass(value.len());
                parts.push_row(row_of(row, Bytes::copy_from_slice(value)))
            })?;
            self.revision = of_image.revision;
        }
        self.read_rows(position.revision, &mut parts)?;
        parts.end_rows();
        if let Some(image) = image {
            read_tables(&image, &mut parts)?;
        }
        for ((table, name), value) in records {
            parts.push_record(table, name, value.map(|value| value.encode()));
        }
        let checkpoint = parts.checkpoint();
        checkpoint.revision = position.revision;
        checkpoint.compacted = position.compacted.max(0);
        checkpoint.applied_index = position.applied_index;
        checkpoint.progress = position.progress;
        checkpoint.changed_ms = self.changed_ms;
        checkpoint.time_ms = time_ms.max(self.changed_ms);
        checkpoint.keys = Some(self.store.live_keys() as u64);
        let tables = self.shared.tables.read();
        checkpoint.epoch = tables.ancestry.get().epoch_at(position.applied_index).unwrap_or(0);
        checkpoint.ancestry = start.map(|_| tables.full_ancestry());
        drop(tables);
        parts.send(false);
        Ok(())
    }

    fn image(&self) -> Result<Image, Error> {
        self.shared.backend.flush()?;
        Ok(self.shared.backend.image()?)
    }

    fn read_rows(&mut self, last: i64, parts: &mut Parts<'_>) -> Result<(), Error> {
        let first = RowId {
            main: self.revision + 1,
            sub: 0,
        };
        let mut next = Some(first);
        while let Some(from) = next.take().filter(|from| from.main <= last && !parts.is_refused) {
            // Each slice has its own View, because the sink may block.
            let view = self.shared.backend.view()?;
            let mut rows = Vec::new();
            let mut ids = Vec::new();
            let mut bytes = 0;
            view.scan_rows(from, |row| {
                if row.id.main > last || bytes >= FEED_PART_BYTES {
                    next = Some(row.id);
                    return ControlFlow::Break(());
                }
                bytes += OVERHEAD_BYTES + row.key.len() + row.value_len as usize;
                ids.extend((!row.tombstone).then_some(row.id));
                rows.push(row_of(&row, Bytes::new()));
                ControlFlow::Continue(())
            })?;
            let mut live = rows.iter_mut().filter(|row| row.version > 0);
            view.values(&ids, |_, value| {
                if let Some(row) = live.next() {
                    row.value = Bytes::copy_from_slice(value);
                }
            })?;
            drop(view);
            let _ = rows.into_iter().try_for_each(|row| parts.push_row(row));
        }
        self.revision = last;
        self._pin = self.shared.reads.pin(last);
        Ok(())
    }
}

fn position_of(image: &Image) -> Result<Position, Error> {
    let mut origins = Origins::default();
    image.scan_system(SystemTable::Origin, &mut |name, value| _ = origins.restore(name, value))?;
    let metadata = image.metadata();
    Ok(Position {
        applied_index: metadata.applied.index,
        progress: origins.progress(),
        revision: metadata.revision.max(1),
        compacted: metadata.compacted,
    })
}

fn row_of(row: &MetaRow<'_>, value: Bytes) -> Row {
    Row {
        revision: row.id.main,
        sub: row.id.sub,
        key: Bytes::copy_from_slice(row.key),
        value,
        create_revision: if row.tombstone { 0 } else { row.create },
        version: row.version,
        lease: row.lease,
    }
}

fn read_tables(image: &Image, parts: &mut Parts<'_>) -> Result<(), Error> {
    let whole = || {
        Some(Table {
            is_whole: true,
            records: Vec::new(),
        })
    };
    *parts.checkpoint() = Checkpoint {
        leases: Some(LeaseTable {
            is_whole: true,
            leases: Vec::new(),
        }),
        users: whole(),
        v2_users: whole(),
        v2_keys: whole(),
        ..Checkpoint::default()
    };
    let mut events_bytes = 0;
    for table in [
        SystemTable::Lease,
        SystemTable::Auth,
        SystemTable::Secret,
        SystemTable::V2,
    ] {
        image.scan_system(table, &mut |name, value| {
            if table == SystemTable::V2 && is_event(name) {
                events_bytes += value.len();
                if events_bytes > EVENTS_BYTES_MAX {
                    return;
                }
            }
            if is_streamed(table, name) {
                parts.push_record(table, Bytes::copy_from_slice(name), Some(Bytes::copy_from_slice(value)));
            }
        })?;
    }
    Ok(())
}

/// Cuts rows and records into responses.
struct Parts<'a> {
    sink: FeedSink<'a>,
    changes: Changes,
    bytes: usize,
    /// The last part has ended within a revision.
    is_split: bool,
    is_refused: bool,
}

impl<'a> Parts<'a> {
    fn new(sink: FeedSink<'a>) -> Self {
        Self {
            sink,
            changes: Changes::default(),
            bytes: 0,
            is_split: false,
            is_refused: false,
        }
    }

    fn send(&mut self, more: bool) {
        let changes = Some(std::mem::take(&mut self.changes));
        self.bytes = 0;
        self.is_split = more;
        self.is_refused = self.is_refused || (self.sink)(FollowResponse { changes, more }).is_break();
    }

    fn push_row(&mut self, row: Row) -> ControlFlow<()> {
        let continues = self
            .changes
            .rows
            .last()
            .is_some_and(|last| last.revision == row.revision);
        // The reader joins parts until one ends with a revision, so a revision that was split must end its last part.
        if self.bytes >= FEED_PART_BYTES || self.is_split && !continues {
            self.send(continues);
        }
        self.bytes += OVERHEAD_BYTES + row.key.len() + row.value.len();
        self.changes.rows.push(row);
        if self.is_refused {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    /// Keeps a large row out of the checkpoint's response.
    fn end_rows(&mut self) {
        if self.bytes >= FEED_PART_BYTES {
            self.send(false);
        }
    }

    fn checkpoint(&mut self) -> &mut Checkpoint {
        self.changes.checkpoint.get_or_insert_default()
    }

    fn push_record(&mut self, table: SystemTable, mut name: Bytes, value: Option<Bytes>) {
        if self.bytes >= FEED_PART_BYTES {
            self.send(true);
        }
        self.bytes += OVERHEAD_BYTES + name.len() + value.as_ref().map_or(0, Bytes::len);
        let checkpoint = self.checkpoint();
        let table = match table {
            SystemTable::Lease => {
                let lease = leases::change_of(&name, value.as_deref());
                return checkpoint.leases.get_or_insert_default().leases.extend(lease);
            }
            SystemTable::Auth => &mut checkpoint.users,
            SystemTable::Secret => {
                name = name.slice_ref(v2_users::name_of(&name).unwrap_or_default());
                &mut checkpoint.v2_users
            }
            _ => &mut checkpoint.v2_keys,
        };
        table.get_or_insert_default().records.push(TableRecord { name, value });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_never_joins_more_than_a_part_and_a_revision() {
        let mut joined = 0;
        let mut most = 0;
        let mut sink = |response: FollowResponse| {
            joined += response.changes.unwrap().rows.len();
            most = joined.max(most);
            if !response.more {
                joined = 0;
            }
            ControlFlow::Continue(())
        };
        let mut parts = Parts::new(&mut sink);
        // A part is full after two rows, and each revision but the first has two.
        for number in 1..100 {
            let _ = parts.push_row(Row {
                revision: number / 2,
                value: vec![0; FEED_PART_BYTES / 2].into(),
                ..Row::default()
            });
        }
        assert_eq!(most, 3);
    }
}
