//! Reads the entries that survive in a corrupt log.
//!
//! The checksum of a record covers its segment and offset. So a valid record can be recognized after any corruption,
//! and the old records of a reused file are not valid.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::window::Window;
use super::{BLANK, READ_BYTES, Segment};
use crate::format::{self, HEADER, Head, Kind, RECORD, Record, record_bytes};
use crate::{Entry, Error};

/// The owners that the valid headers name.
pub(crate) fn owners(segments: &[Segment]) -> Result<BTreeSet<u64>, Error> {
    segments
        .iter()
        .filter_map(|segment| owner(segment).transpose())
        .collect()
}

fn owner(segment: &Segment) -> Result<Option<u64>, Error> {
    if segment.bytes < HEADER as u64 {
        return Ok(None);
    }
    let mut window = Window::new(segment, HEADER as u64);
    Ok(window.get(0, HEADER)?.try_into().ok().and_then(format::header_owner))
}

/// See [`crate::check::salvage`].
pub(crate) fn entries(segments: &[Segment], own: u64, from: u64) -> Result<Vec<Entry>, Error> {
    let has_foreign = owners(segments)?.iter().any(|owner| *owner != own);
    let mut found = Salvaged {
        from,
        session: 0,
        entries: BTreeMap::new(),
    };
    for segment in segments {
        // Beside the files of another member, a file without a header may be one of them.
        if owner(segment)?.map_or(!has_foreign, |owner| owner == own) {
            found.read(segment)?;
        }
    }
    Ok(found.entries.into_values().collect())
}

struct Salvaged {
    from: u64,
    session: u32,
    entries: BTreeMap<u64, Entry>,
}

impl Salvaged {
    fn read(&mut self, segment: &Segment) -> Result<(), Error> {
        let mut window = Window::new(segment, READ_BYTES);
        let mut at = HEADER as u64;
        loop {
            if at.is_multiple_of(BLANK.len() as u64) {
                at = window.skip_blank(at, &BLANK)?;
            }
            if at + RECORD as u64 > segment.bytes {
                return Ok(());
            }
            at += self.record(&mut window, at)?.unwrap_or(8);
        }
    }

    /// Replays the record at this offset and returns its length, if there is one.
    fn record(&mut self, window: &mut Window<'_>, at: u64) -> Result<Option<u64>, Error> {
        let bytes = window.get(at, RECORD)?;
        let head = Head::parse(bytes);
        // These checks save the checksum over a random length. A lower session is left from a torn batch.
        if Kind::from_byte(head.kind).is_none() || bytes[9..12] != [0; 3] || head.session < self.session {
            return Ok(None);
        }
        let Ok((head, body)) = window.record(at)? else {
            return Ok(None);
        };
        self.session = head.session;
        match format::decode(head.kind, body) {
            Ok(Record::Entry { pos, payload }) => {
                // The record of the truncation before this entry may be lost.
                self.entries.split_off(&pos.index);
                if pos.index >= self.from {
                    let payload = Bytes::copy_from_slice(payload);
                    self.entries.insert(pos.index, Entry { pos, payload });
                }
            }
            Ok(Record::Truncate(Some(last))) => self.entries.retain(|index, _| *index <= last.index),
            Ok(Record::Truncate(None) | Record::Reset { .. }) => self.entries.clear(),
            _ => {}
        }
        Ok(Some(record_bytes(head.len) as u64))
    }
}
