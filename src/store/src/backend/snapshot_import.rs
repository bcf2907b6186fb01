//! Writes a new file from a stream, see [`snapshot_format`](super::snapshot_format). The store does not use the file
//! yet: after any error in the stream or on the disk the file is discarded and the store is unaffected. The last commit
//! writes the file's position. It is made only after the stream has ended and its counts match.

use std::sync::Arc;

use bytes::Bytes;
use redb::Database;

use super::Options;
use super::change::RowId;
use super::database::{self, CommitMetadata, CopiedRows};
use super::disk::{BulkWriter, Disk, WaitingDisk};
use super::error::{Context, Error};
use super::format::{self, Format, OWN};
use super::snapshot_format::{self, Counts, Decoder, Header, Part, StreamRow, bad};
use super::values::{self, Form, Placement};

pub(crate) struct Import {
    disk: Arc<dyn Disk>,
    writer: Arc<BulkWriter>,
    db: Database,
    decoder: Decoder,
    /// A commit is made after this many received bytes.
    commit_bytes: usize,
    header: Option<Header>,
    end: Option<Counts>,
    /// Rows and records received so far.
    counts: Counts,
    copied: CopiedRows,
    newest: RowId,
    last_key: Bytes,
    /// Received, but not written yet.
    rows: Vec<StreamRow>,
    records: Vec<(Bytes, Bytes)>,
    bytes: usize,
    failed: bool,
    on_rows: OnRows,
}

/// Called with the rows after they were written, in ascending order.
pub(crate) type OnRows = Box<dyn FnMut(Vec<StreamRow>) -> Result<(), Error> + Send>;

impl Import {
    /// Writes to `disk`, which must be empty.
    pub fn new(disk: Arc<dyn Disk>, options: &Options, on_rows: OnRows) -> Result<Self, Error> {
        let commit_bytes = options.commit_bytes;
        let writer = BulkWriter::new(disk.clone(), commit_bytes, options.cached_bytes);
        let opened = database::open(WaitingDisk::new(writer.clone(), 0), options.cache_bytes)?;
        Ok(Self {
            disk,
            writer,
            db: opened.db,
            decoder: Decoder::default(),
            commit_bytes,
            header: None,
            end: None,
            counts: Counts::default(),
            copied: CopiedRows::default(),
            newest: RowId::ZERO,
            last_key: Bytes::new(),
            rows: Vec::new(),
            records: Vec::new(),
            bytes: 0,
            failed: false,
            on_rows,
        })
    }

    pub fn commit_bytes(&self) -> usize {
        self.commit_bytes
    }

    /// Takes the next bytes of the stream, cut anywhere. After an error all further calls fail.
    pub fn push(&mut self, bytes: Bytes) -> Result<(), Error> {
        if self.failed {
            return Err(bad("an earlier part of it was refused"));
        }
        let result = self.take(bytes);
        self.failed = result.is_err();
        result
    }

    fn take(&mut self, bytes: Bytes) -> Result<(), Error> {
        self.decoder.push(bytes);
        while let Some(part) = self.decoder.next()? {
            match part {
                Part::Header(header) => self.header = Some(checked(header)?),
                Part::Rows(form, mut body) => {
                    self.bytes += body.len();
                    while !body.is_empty() {
                        let row = snapshot_format::take_row(form, &mut body)?;
                        self.take_row(row)?;
                    }
                }
                Part::Records(mut body) => {
                    self.bytes += body.len();
                    while !body.is_empty() {
                        let (key, record) = snapshot_format::take_record(&mut body)?;
                        self.take_record(key, record)?;
                    }
                }
                Part::End(end) => self.end = Some(end),
            }
            if self.bytes >= self.commit_bytes {
                self.commit(None)?;
            }
        }
        Ok(())
    }

    fn take_row(&mut self, row: StreamRow) -> Result<(), Error> {
        let StreamRow { id, meta, value, form } = &row;
        let revision = self.header.map_or(0, |header| header.revision);
        if *id <= self.newest || id.main > revision {
            return Err(bad(format!("revision {}.{} is out of order", id.main, id.sub)));
        }
        let decoded = format::decode_meta(*id, meta).map_err(as_bad)?;
        let sealed_len = match (value, form) {
            (None, _) => None,
            (Some(sealed), Form::Sealed) => {
                format::decode_value(*id, sealed).map_err(as_bad)?;
                Some(sealed.len())
            }
            // The sender has unpacked it to check its CRC, and the frame's CRC has covered it since.
            (Some(packed), Form::Packed) => Some(values::sealed_len(packed).unwrap_or_default()),
        };
        if sealed_len != (!decoded.tombstone).then(|| format::stored_value_len(decoded.value_len)) {
            return Err(bad(format!("revision {}.{} has a wrong value length", id.main, id.sub)));
        }
        self.newest = *id;
        self.counts.rows += 1;
        self.rows.push(row);
        Ok(())
    }

    fn take_record(&mut self, key: Bytes, record: Bytes) -> Result<(), Error> {
        if key <= self.last_key || key.first() == Some(&OWN) {
            return Err(bad(format!("system record {} is out of order", key.escape_ascii())));
        }
        format::decode_record(&key, &record).map_err(as_bad)?;
        self.copied.size.add_record(key.len(), record.len());
        self.last_key = key.clone();
        self.counts.records += 1;
        self.records.push((key, record));
        Ok(())
    }

    fn commit(&mut self, whole: Option<Header>) -> Result<(), Error> {
        let write = match whole {
            Some(_) => database::begin(&self.db)?,
            None => database::begin_without_quick_repair(&self.db)?,
        };
        {
            self.copied.append(&write, &self.rows)?;
            let mut system = write.open_table(format::SYSTEM).during("open table system")?;
            for (key, record) in &self.records {
                system.insert(&key[..], &record[..]).during("write a system record")?;
            }
            if let Some(Header {
                applied,
                revision,
                compacted,
            }) = whole
            {
                let metadata = CommitMetadata {
                    applied,
                    // This file has no earlier commit that a restart could fall back to.
                    applied_before: applied,
                    revision,
                    compacted,
                    size: self.copied.size,
                    format: Format::Pieces,
                    placement: Placement::default(),
                    bound: self.newest,
                    installed: applied,
                };
                database::put_metadata(&mut system, &metadata)?;
                database::put_position(&mut system, format::INSTALLED_RECORD, metadata.installed)?;
            }
        }
        write.commit().during("write a received snapshot")?;
        self.records.clear();
        self.bytes = 0;
        (self.on_rows)(std::mem::take(&mut self.rows))
    }

    /// Ends the import after the last bytes. When it returns, the file is durable and closed.
    pub fn finish(mut self) -> Result<Arc<dyn Disk>, Error> {
        if self.failed {
            return Err(bad("an earlier part of it was refused"));
        }
        let (Some(header), Some(end), true) = (self.header, self.end, self.decoder.is_whole()) else {
            return Err(bad("it is incomplete"));
        };
        if end != self.counts {
            return Err(bad(format!("it has {:?} instead of {end:?}", self.counts)));
        }
        self.commit(Some(header))?;
        self.db.close().during("close the file of a received snapshot")?;
        self.writer.finish().during("sync the file of a received snapshot")?;
        Ok(self.disk)
    }
}

fn checked(header: Header) -> Result<Header, Error> {
    let Header {
        applied: _,
        revision,
        compacted,
    } = header;
    if revision < 1 {
        return Err(bad("it is of an empty store"));
    }
    if !(-1..=revision).contains(&compacted) {
        return Err(bad(format!("compacted revision {compacted}, revision {revision}")));
    }
    Ok(header)
}

/// Reports corruption in the stream as an invalid snapshot, because this member's own data is not corrupt.
fn as_bad(error: Error) -> Error {
    bad(error.to_string())
}
