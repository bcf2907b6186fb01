//! Reads records from a segment and checks their checksums.

use super::Segment;
use crate::Error;
use crate::format::{self, Head, RECORD};
use crate::segment::Location;

/// The part of a segment that is in memory. It moves along with the scan.
pub(crate) struct Window<'a> {
    segment: &'a Segment,
    /// Bytes per disk read, unless a record is larger.
    step: u64,
    pub(crate) skips_cache: bool,
    start: u64,
    bytes: Vec<u8>,
}

impl<'a> Window<'a> {
    pub(crate) fn new(segment: &'a Segment, step: u64) -> Self {
        Self {
            segment,
            step,
            skips_cache: false,
            start: 0,
            bytes: Vec::new(),
        }
    }

    /// Returns `len` bytes from offset `at`. The caller must ensure that the file has them.
    pub(crate) fn get(&mut self, at: u64, len: usize) -> Result<&[u8], Error> {
        let end = at + len as u64;
        debug_assert!(end <= self.segment.bytes);
        if at < self.start || end > self.start + self.bytes.len() as u64 {
            let request = (self.segment.bytes - at).min(self.step.max(len as u64));
            self.bytes.resize(request as usize, 0);
            self.start = at;
            let read = if self.skips_cache {
                self.segment.file.read_past_cache(&mut self.bytes, at)
            } else {
                self.segment.file.read_at(&mut self.bytes, at)
            };
            if let Err(e) = read {
                self.bytes.clear();
                return Err(Error::io("read log segment", self.segment.id.file_name(), e));
            }
        }
        let from = (at - self.start) as usize;
        Ok(&self.bytes[from..from + len])
    }

    /// Skips blocks that equal `blank`, starting at offset `at`. Returns the offset of the first other block, or of a
    /// rest that is shorter than a block.
    pub(super) fn skip_blank(&mut self, mut at: u64, blank: &[u8]) -> Result<u64, Error> {
        while at + blank.len() as u64 <= self.segment.bytes && self.get(at, blank.len())? == blank {
            at += blank.len() as u64;
        }
        Ok(at)
    }

    /// Head and body of the record at offset `at`. The inner error says why there is no valid record.
    pub(crate) fn record(&mut self, at: u64) -> Result<Result<(Head, &[u8]), String>, Error> {
        let rest = self.segment.bytes - at;
        if rest < RECORD as u64 {
            return Ok(Err("the segment ends".into()));
        }
        let head = Head::parse(self.get(at, RECORD)?);
        if head.is_blank() {
            return Ok(Err("nothing is written there".into()));
        }
        // Checked before a buffer of that length is allocated: a corrupt length may be up to 4 GiB.
        if (head.len as u64) > rest - RECORD as u64 {
            return Ok(Err(format!(
                "record length {} is more than the {rest} bytes left in the segment",
                head.len
            )));
        }
        let location = Location {
            segment: self.segment.id,
            offset: at,
        };
        let record = self.get(at, RECORD + head.len)?;
        if !format::has_valid_checksum(record, location) {
            return Ok(Err("wrong checksum".into()));
        }
        Ok(Ok((head, &record[RECORD..])))
    }
}
