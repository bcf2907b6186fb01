//! Decodes the frames of one segment, and tells a torn write from corruption.
//!
//! etcd takes an unreadable record for a torn write if the file ends within it or one of its sectors is all zeros
//! (`isTornEntry` in `wal/decoder.go`). This reader also looks at what follows, because etcd's rule alone drops synced
//! entries after a zeroed sector or a changed length.

use std::fs::File;
use std::io;

use prost::Message;
use prost::encoding::decode_varint;

use super::frames::read_up_to;
use super::{CHECKSUM, ENTRY, STATE};
use crate::raft::Record;

/// Length of a frame's header. Frames are padded to a multiple of it.
pub const HEADER: usize = 8;
/// A disk writes this many bytes atomically.
const SECTOR: usize = 512;

/// What follows the last good record of a segment.
pub enum Ending {
    /// Only zeros.
    Clean,
    /// A write that a crash interrupted.
    Torn,
    Corrupt(&'static str),
}

pub struct Frame {
    pub record: Record,
    /// Offset of the next frame.
    pub end: usize,
}

/// `offset` is the end of the last good record, and `checksum` its checksum, if there is one.
pub fn ending(file: &File, offset: u64, checksum: Option<u32>) -> io::Result<Ending> {
    let Some(end) = end_of_data(file, offset)? else {
        return Ok(Ending::Clean);
    };
    // A record that reaches beyond these zeros has an empty sector, so it counts as torn without the rest.
    let within_sector = (offset % SECTOR as u64) as usize;
    let len = usize::try_from(end - offset).map_err(io::Error::other)? + within_sector + 2 * SECTOR;
    let mut rest = vec![0; len];
    let read = read_up_to(file, &mut rest, offset - within_sector as u64)?;
    rest.resize(read.max(within_sector), 0);
    Ok(if has_wrong_length(&rest, within_sector, checksum) {
        Ending::Corrupt("has a wrong length")
    } else if !looks_torn(&rest, within_sector) {
        Ending::Corrupt("has a wrong checksum")
    } else if is_synced_after(&rest, within_sector) {
        Ending::Corrupt("is unreadable, and synced entries follow it")
    } else {
        Ending::Torn
    })
}

/// An offset after which the file has only zeros. `None` if that holds for `from`.
fn end_of_data(file: &File, from: u64) -> io::Result<Option<u64>> {
    let mut block = vec![0; 128 * SECTOR];
    let mut offset = from;
    let mut end = None;
    loop {
        let read = read_up_to(file, &mut block, offset)?;
        if read == 0 {
            return Ok(end);
        }
        offset += read as u64;
        if !is_zero(&block[..read]) {
            end = Some(offset);
        }
    }
}

/// The lengths that the header at `offset` gives to its record and to its frame.
pub fn lengths(segment: &[u8], offset: usize) -> Option<(usize, usize)> {
    let header = u64::from_le_bytes(*segment.get(offset..)?.first_chunk()?);
    let len = usize::try_from(header & ((1 << 56) - 1)).ok()?;
    let padding = if header >> 63 == 1 { header >> 56 & 7 } else { 0 };
    (header != 0).then_some((len, len.checked_add(HEADER + padding as usize)?))
}

/// The length of the record at `offset`, and the end of its frame.
fn bounds(segment: &[u8], offset: usize) -> Option<(usize, usize)> {
    let (len, frame_len) = lengths(segment, offset)?;
    let end = offset.checked_add(frame_len)?;
    (end <= segment.len()).then_some((len, end))
}

pub fn frame(segment: &[u8], offset: usize) -> Option<Frame> {
    let (len, end) = bounds(segment, offset).filter(|(_, end)| end.is_multiple_of(HEADER))?;
    let record = Record::decode(&segment[offset + HEADER..][..len]).ok()?;
    Some(Frame { record, end })
}

/// `checksum` is that of the previous record, if there is one.
pub fn continues(record: &Record, checksum: Option<u32>) -> bool {
    match record.kind {
        CHECKSUM => checksum.is_none_or(|checksum| checksum == record.checksum),
        _ => crc32c::crc32c_append(checksum.unwrap_or(0), &record.data) == record.checksum,
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes
        .chunks(SECTOR)
        .all(|sector| *sector == [0; SECTOR][..sector.len()])
}

/// etcd's rule.
fn looks_torn(segment: &[u8], offset: usize) -> bool {
    let Some((len, _)) = bounds(segment, offset) else {
        return true;
    };
    let start = offset + HEADER;
    let (first, rest) = segment[start..][..len].split_at(len.min(SECTOR - start % SECTOR));
    is_zero(first) || rest.chunks(SECTOR).any(is_zero)
}

/// Whether an intact record follows a header that does not describe it.
fn has_wrong_length(segment: &[u8], offset: usize, checksum: Option<u32>) -> bool {
    let start = offset + HEADER;
    let Some(rest) = segment.get(start..) else { return false };
    // A crash can lose the sector that ends with the header, and keep the next one.
    if start.is_multiple_of(SECTOR) && is_zero(&segment[offset..start]) {
        return false;
    }
    let len = encoded_len(rest).filter(|len| len.next_multiple_of(HEADER) <= rest.len());
    len.is_some_and(|len| Record::decode(&rest[..len]).is_ok_and(|record| continues(&record, checksum)))
}

/// The length of a record by its own encoding: three tags, followed by the kind, the checksum and the data's length.
fn encoded_len(record: &[u8]) -> Option<usize> {
    let mut rest = record;
    for _ in 0..5 {
        decode_varint(&mut rest).ok()?;
    }
    let data_len = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
    Some(record.len() - rest.get(data_len..)?.len())
}

/// etcd writes entries, then its state, and then syncs. So a record after both proves that all before it was synced.
fn is_synced_after(segment: &[u8], mut offset: usize) -> bool {
    let mut checksum = None;
    let mut has_entry = false;
    let mut has_state = false;
    while offset < segment.len() {
        let Some(Frame { record, end }) = frame(segment, offset) else {
            offset += HEADER;
            continue;
        };
        if has_state && continues(&record, checksum) {
            return true;
        }
        has_entry |= record.kind == ENTRY;
        has_state |= has_entry && record.kind == STATE;
        checksum = Some(record.checksum);
        offset = end;
    }
    false
}
