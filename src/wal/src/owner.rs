//! Checks that all files in the log's directory belong to one owner, before any of their contents are used.

use std::io::Read;
use std::path::Path;

use crate::Error;
use crate::format::{self, HEADER};
use crate::segment::SegmentId;

/// The owner in the header of a segment or a spare. `None` if the file has no valid header, or can't be read.
pub fn owner_of(file: &Path) -> Option<u64> {
    let mut header = [0; HEADER];
    std::fs::File::open(file).ok()?.read_exact(&mut header).ok()?;
    format::header_owner(&header)
}

/// The owner that all headers in a directory have to name.
#[derive(Debug)]
pub(crate) struct Owner<'a> {
    dir: &'a Path,
    /// If the caller gave no owner, the one that the first valid header names.
    expected: Option<u64>,
}

impl<'a> Owner<'a> {
    /// With `owner` 0, the first valid header decides.
    pub(crate) fn new(dir: &'a Path, owner: u64) -> Self {
        Self {
            dir,
            expected: (owner != 0).then_some(owner),
        }
    }

    /// Checks the owner in one file's header. Returns false if the header is not valid, because it then names no owner.
    pub(crate) fn check(&mut self, segment: SegmentId, header: &[u8; HEADER]) -> Result<bool, Error> {
        let Some(found) = format::header_owner(header) else {
            return Ok(false);
        };
        let expected = *self.expected.get_or_insert(found);
        if found != expected {
            return Err(Error::Owner {
                dir: self.dir.to_path_buf(),
                segment,
                found,
                expected,
            });
        }
        Ok(true)
    }

    /// The owner to write to the headers of new segments.
    pub(crate) fn number(&self) -> u64 {
        self.expected.unwrap_or(0)
    }
}
