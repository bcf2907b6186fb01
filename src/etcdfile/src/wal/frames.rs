//! Reads the records of a segment one after another, through a buffer.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use prost::Message;

use super::ENTRY;
use super::segment::{self, HEADER};
use crate::raft::{Entry, Record};

const READ_BYTES: usize = 64 << 10;

pub struct Frames<'a> {
    file: &'a File,
    /// Of the next frame.
    offset: u64,
    /// From `start` on, it has the file's bytes at `offset`.
    buffer: Vec<u8>,
    start: usize,
}

impl<'a> Frames<'a> {
    pub fn at(file: &'a File, offset: u64) -> Self {
        Self {
            file,
            offset,
            buffer: Vec::new(),
            start: 0,
        }
    }

    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The next record, if it continues the checksum of the previous one.
    pub fn next_after(&mut self, checksum: Option<u32>) -> io::Result<Option<Record>> {
        Ok(self.next()?.filter(|record| segment::continues(record, checksum)))
    }

    /// Skips the other kinds of records.
    pub fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        while let Some(record) = self.next()? {
            if record.kind == ENTRY {
                return Ok(Entry::decode(&record.data[..]).ok());
            }
        }
        Ok(None)
    }

    /// `None` if no complete frame follows.
    fn next(&mut self) -> io::Result<Option<Record>> {
        let header = self.peek(HEADER)?.and_then(|header| segment::lengths(header, 0));
        let Some((_, frame_len)) = header else { return Ok(None) };
        let Some(frame) = self.peek(frame_len)?.and_then(|bytes| segment::frame(bytes, 0)) else {
            return Ok(None);
        };
        self.offset += frame.end as u64;
        self.start += frame.end;
        Ok(Some(frame.record))
    }

    /// `None` if the file ends before.
    fn peek(&mut self, len: usize) -> io::Result<Option<&[u8]>> {
        if self.buffer.len() - self.start < len {
            let left = self.file.metadata()?.len().saturating_sub(self.offset);
            let left = usize::try_from(left).unwrap_or(usize::MAX);
            if left < len {
                return Ok(None);
            }
            self.buffer.resize(len.max(READ_BYTES).min(left), 0);
            self.start = 0;
            let read = read_up_to(self.file, &mut self.buffer, self.offset)?;
            self.buffer.truncate(read);
        }
        Ok(self.buffer[self.start..].get(..len))
    }
}

/// Reads less only at the end of the file. A running member shortens a segment when it begins the next one.
pub fn read_up_to(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}
