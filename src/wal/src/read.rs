//! Reads entries back from segments. Each is checked before it is returned.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::File;
use crate::entry::{Entry, LogPos};
use crate::format::{ENTRY_BODY, Head, RECORD, Record, decode, has_valid_checksum, record_bytes};
use crate::log::Slot;
use crate::segment::Location;
use crate::{Error, segment};

/// Neighbouring entries are fetched with one disk read of at most this many bytes, or of one larger entry.
const RUN_BYTES: u64 = 256 << 10;
/// Small records between two entries, such as votes and batch headers, are read along with them. A larger gap starts a
/// new disk read.
const GAP_BYTES: u64 = 4 << 10;

/// An entry to be read, and the file it is in.
pub(crate) struct EntryRead {
    pub index: u64,
    pub slot: Slot,
    pub file: Arc<dyn File>,
}

impl EntryRead {
    fn extent(&self) -> Range<u64> {
        let start = self.slot.location().offset;
        start..start + record_bytes(ENTRY_BODY + self.slot.len as usize) as u64
    }
}

/// Reads the entries of `requested` into `out`. They must be in the order of writing.
pub(crate) fn read(requested: &[EntryRead], out: &mut Vec<Entry>) -> Result<(), Error> {
    let mut left = requested;
    while let Some(first) = left.first() {
        let segment = first.slot.location().segment;
        let mut run = first.extent();
        let mut count = 1;
        for next in &left[1..] {
            let extent = next.extent();
            let near = next.slot.location().segment == segment && extent.start >= run.end;
            if !near || extent.start - run.end > GAP_BYTES || extent.end - run.start > RUN_BYTES {
                break;
            }
            run.end = extent.end;
            count += 1;
        }
        let mut bytes = vec![0; (run.end - run.start) as usize];
        first
            .file
            .read_at(&mut bytes, run.start)
            .map_err(|e| Error::io("read log segment", segment::SegmentId::file_name(segment), e))?;
        let bytes = Bytes::from(bytes);
        for requested in &left[..count] {
            out.push(check(requested, &bytes, requested.extent().start - run.start)?);
        }
        left = &left[count..];
    }
    Ok(())
}

fn check(requested: &EntryRead, run: &Bytes, at: u64) -> Result<Entry, Error> {
    let at = at as usize;
    let location: Location = requested.slot.location();
    let pos = LogPos {
        term: requested.slot.term,
        index: requested.index,
    };
    let corruption =
        |what: String| Error::corruption(location.segment, location.offset, format!("entry {pos}: {what}"));
    let head = Head::parse(&run[at..at + RECORD]);
    let body = at + RECORD..at + RECORD + ENTRY_BODY + requested.slot.len as usize;
    if head.len != body.len() {
        return Err(corruption(format!(
            "read back with a length of {} instead of {}",
            head.len,
            body.len()
        )));
    }
    if !has_valid_checksum(&run[at..body.end], location) {
        return Err(corruption("read back with a wrong checksum".into()));
    }
    match decode(head.kind, &run[body.clone()]).map_err(corruption)? {
        Record::Entry { pos: found, .. } if found == pos => Ok(Entry {
            pos,
            payload: run.slice(body.start + ENTRY_BODY..body.end),
        }),
        other => Err(corruption(format!("found a {:?} record instead", other.kind()))),
    }
}
