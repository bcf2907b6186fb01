//! Sends one commit of the file as a stream, see [`snapshot_format`](super::snapshot_format). Values are sent
//! with their stored CRC. The CRC is checked before, so that corruption is not passed on.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;
use redb::ReadableTable;

use super::change::{RowId, SystemTable};
use super::database::CommitMetadata;
use super::error::{Context, Error};
use super::format::{self, MetaRow, OWN};
use super::shared::Shared;
use super::snapshot_format::{self, Counts, Encoder, Header};
use super::values::{Packer, StoredValue};
use super::view::Tables;
use crate::file_reads;
use crate::yielding::Yielding;

/// Approximate size of a piece; one with a single long row is larger. Together with the framing that is added for the
/// transport, a piece stays below 256 KiB, which is what members send in one frame.
const PIECE_BYTES: usize = 224 << 10;

/// The first record to send. The backend's own records sort before it.
pub(super) const FIRST_RECORD: Bound<&[u8]> = Bound::Included(&[OWN + 1]);

/// One commit, unaffected by later ones. It pins pages of the file, and nothing in memory.
#[derive(Clone)]
pub(crate) struct Image {
    pub(super) tables: Arc<Tables>,
    pub(super) shared: Arc<Shared>,
}

impl Image {
    pub(super) fn new(tables: Arc<Tables>, shared: Arc<Shared>) -> Self {
        Self { tables, shared }
    }

    pub fn metadata(&self) -> &CommitMetadata {
        &self.tables.metadata
    }

    pub fn system(&self, table: SystemTable, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let key = format::system_key(table, key);
        let stored = self.file(self.tables.system.get(&key[..]))?;
        stored
            .map(|bytes| Ok(Bytes::copy_from_slice(format::decode_record(&key, bytes.value())?)))
            .transpose()
    }

    pub fn pieces(&self) -> Pieces {
        Pieces {
            image: self.clone(),
            encoder: Encoder::default(),
            at: Section::Header,
            counts: Counts::default(),
            yielding: Yielding::default(),
        }
    }

    /// Calls `each` with the rows and their values, ascending, until it breaks. Corruption causes an error before
    /// `each` sees the row.
    pub(super) fn each_row(
        &self,
        from: Bound<RowId>,
        mut each: impl FnMut(RowId, &[u8], Option<StoredValue<'_>>) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let range = (from, Bound::Unbounded);
        let mut values = self.tables.values.reader(|error| self.shared.read_failed(error));
        for row in self.file(self.tables.meta.range(range))? {
            let (id, meta) = self.file(row)?;
            let id = id.value();
            let meta = meta.value();
            let flow = if format::decode_meta(id, meta)?.tombstone {
                each(id, meta, None)
            } else {
                values.read_stored(id, |value| {
                    format::decode_value(id, value.sealed)?;
                    Ok(each(id, meta, Some(value)))
                })?
            };
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Calls `each` with the decoded rows and their values, ascending, until it breaks. With `values` false, the values
    /// are empty and their pages are not read.
    pub fn each_version(
        &self,
        values: bool,
        mut each: impl FnMut(&MetaRow<'_>, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        if !values {
            for row in self.file(self.tables.meta.iter())? {
                let (id, meta) = self.file(row)?;
                if each(&format::decode_meta(id.value(), meta.value())?, b"").is_break() {
                    break;
                }
            }
            return Ok(());
        }
        let mut outcome = Ok(());
        self.each_row(Bound::Unbounded, |id, meta, value| {
            let decoded = format::decode_meta(id, meta).and_then(|meta| {
                let value = value.map(|value| format::decode_value(id, value.sealed)).transpose()?;
                Ok((meta, value.unwrap_or_default()))
            });
            match decoded {
                Ok((meta, value)) => each(&meta, value),
                Err(error) => {
                    outcome = Err(error);
                    ControlFlow::Break(())
                }
            }
        })?;
        outcome
    }

    /// Reads all records of one system table, ascending by key.
    pub fn scan_system(&self, table: SystemTable, each: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), Error> {
        let from = [table as u8];
        for record in self.file(self.tables.system.range(&from[..]..))? {
            let (key, bytes) = self.file(record)?;
            let Some(name) = key.value().strip_prefix(&from) else {
                break;
            };
            each(name, format::decode_record(key.value(), bytes.value())?);
        }
        Ok(())
    }

    /// Like `each_row`, for system records with their keys in the file. The backend's own records are in
    /// [`CommitMetadata`].
    pub(super) fn each_record(
        &self,
        from: Bound<&[u8]>,
        mut each: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        for record in self.file(self.tables.system.range((from, Bound::Unbounded)))? {
            let (key, record) = self.file(record)?;
            format::decode_record(key.value(), record.value())?;
            if each(key.value(), record.value()).is_break() {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn record(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let stored = self.file(self.tables.system.get(key))?;
        stored
            .map(|record| {
                format::decode_record(key, record.value())?;
                Ok(Bytes::copy_from_slice(record.value()))
            })
            .transpose()
    }

    pub(super) fn file<T>(&self, result: Result<T, impl Into<redb::Error>>) -> Result<T, Error> {
        file_reads::assert_allowed();
        let result = result.during("read an image out of the file");
        result.inspect_err(|error| self.shared.read_failed(error))
    }
}

/// Iterates over the pieces of the stream. It ends after the first error.
pub(crate) struct Pieces {
    image: Image,
    encoder: Encoder,
    at: Section,
    counts: Counts,
    yielding: Yielding,
}

enum Section {
    Header,
    Rows(Bound<RowId>),
    Records(Bound<Vec<u8>>),
    End,
    Done,
}

impl Iterator for Pieces {
    type Item = Result<Bytes, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let piece = match std::mem::replace(&mut self.at, Section::Done) {
                Section::Header => {
                    self.at = Section::Rows(Bound::Unbounded);
                    Ok(Some(self.header()))
                }
                Section::Rows(from) => self.rows(from),
                Section::Records(from) => self.records(from),
                Section::End => self.encoder.end(self.counts).map(Some),
                Section::Done => return None,
            };
            match piece {
                Ok(None) => {}
                Ok(Some(piece)) => return Some(Ok(piece)),
                Err(error) => {
                    self.at = Section::Done;
                    return Some(Err(error));
                }
            }
        }
    }
}

impl Pieces {
    fn header(&mut self) -> Bytes {
        let CommitMetadata {
            applied,
            revision,
            compacted,
            applied_before: _,
            size: _,
            format: _,
            placement: _,
            bound: _,
            installed: _,
        } = *self.image.metadata();
        self.encoder.header(&Header {
            applied,
            revision,
            compacted,
        })
    }

    /// Builds the next piece of rows. Each piece begins with a new search, so no page of the file is held between two
    /// pieces.
    fn rows(&mut self, from: Bound<RowId>) -> Result<Option<Bytes>, Error> {
        let Self {
            image,
            at,
            counts,
            yielding,
            ..
        } = self;
        let mut body = Encoder::body(PIECE_BYTES);
        let begun = body.len();
        *at = Section::Records(Bound::Unbounded);
        let mut packer = Packer::default();
        // Without compression, because that bounds the work for a piece, and the memory that its receiver needs.
        let mut plain_len = begun;
        image.each_row(from, |id, meta, value| {
            let sent = value.map(|value| value.packed.unwrap_or_else(|| packer.pack(value.sealed)));
            let before = body.len();
            snapshot_format::put_row(&mut body, id, meta, sent);
            counts.rows += 1;
            let sealed_len = value.map_or(0, |value| value.sealed.len());
            let row_len = body.len() - before - sent.map_or(0, <[u8]>::len) + sealed_len;
            yielding.pass(row_len);
            plain_len += row_len;
            if plain_len.max(body.len()) < PIECE_BYTES {
                return ControlFlow::Continue(());
            }
            *at = Section::Rows(Bound::Excluded(id));
            ControlFlow::Break(())
        })?;
        let any = body.len() > begun;
        any.then(|| self.encoder.rows(body)).transpose()
    }

    fn records(&mut self, from: Bound<Vec<u8>>) -> Result<Option<Bytes>, Error> {
        let Self { image, at, counts, .. } = self;
        let from = match &from {
            Bound::Unbounded => FIRST_RECORD,
            from => from.as_ref().map(Vec::as_slice),
        };
        let mut body = Encoder::body(0);
        let begun = body.len();
        *at = Section::End;
        image.each_record(from, |key, record| {
            snapshot_format::put_record(&mut body, key, record);
            counts.records += 1;
            if body.len() < PIECE_BYTES {
                return ControlFlow::Continue(());
            }
            *at = Section::Records(Bound::Excluded(key.to_vec()));
            ControlFlow::Break(())
        })?;
        let any = body.len() > begun;
        any.then(|| self.encoder.records(body)).transpose()
    }
}
