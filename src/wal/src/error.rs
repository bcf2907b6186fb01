//! Errors of the log.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::LogPos;
use crate::segment::SegmentId;

/// An error of the log. Cheap to clone, because one failed sync is reported to many callers.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// Bytes that were durable have changed or are missing. The log does not repair this: the lost entries may have
    /// been acknowledged, and only a peer or a backup still has them.
    #[error(
        "log segment {segment} is corrupt at offset {offset}: {what}. Acknowledged writes may be lost here: \
         restore this member from its peers (remove it, wipe its data directory, add it again). If it has none, run \
         `quoratectl repair` or restore it from a backup"
    )]
    Corrupt {
        segment: SegmentId,
        offset: u64,
        what: String,
    },

    #[error(
        "log segment {segment} has format version {found}, but this program reads versions up to {supported}: start the \
         newer program that wrote it"
    )]
    Version {
        segment: SegmentId,
        found: u32,
        supported: u32,
    },

    /// The log belongs to another member. With one directory, two members would apply and overwrite each other's
    /// entries.
    #[error(
        "log segment {segment} in {} is part of another member's log (owner {found:016x}, expected {expected:016x}): \
         give each member its own log directory",
        dir.display()
    )]
    Owner {
        dir: PathBuf,
        segment: SegmentId,
        found: u64,
        expected: u64,
    },

    #[error("{doing} {}", path.display())]
    Io {
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: Arc<io::Error>,
    },

    #[error("write {bytes} bytes to log segment {segment} at offset {offset}")]
    Write {
        segment: SegmentId,
        offset: u64,
        bytes: usize,
        #[source]
        source: Arc<io::Error>,
    },

    #[error("sync log segment {segment}")]
    Sync {
        segment: SegmentId,
        #[source]
        source: Arc<io::Error>,
    },

    /// The operation had no effect. The log still works: retry when there is space.
    #[error("no disk space for another log segment")]
    NoSpace,

    #[error("the log refuses writes because an earlier write or sync failed; restart to recover the durable entries")]
    Poisoned,

    #[error("the log is closed")]
    Closed,

    /// A mistake of the caller. The operation had no effect.
    #[error("entry {got} does not follow the last entry {last:?}")]
    NotNext { last: Option<LogPos>, got: LogPos },

    /// A mistake of the caller: the largest index cannot be used, because each entry must have a next one.
    #[error("position {pos} is larger than the log allows")]
    OutOfRange { pos: LogPos },

    /// A mistake of the caller: committed entries cannot be removed.
    #[error("cannot truncate the log after index {after:?}, because {committed} is committed")]
    TruncatesCommitted { after: Option<u64>, committed: LogPos },

    #[error("{what} of {bytes} bytes exceeds the log's limit of {max}")]
    TooLarge {
        what: &'static str,
        bytes: usize,
        max: usize,
    },

    /// An invalid option. `problem` says which values are valid.
    #[error("log option {option}: {problem}")]
    Options { option: &'static str, problem: String },
}

impl Error {
    /// Whether a read has failed because of the bytes on the disk, or because the device can't deliver them.
    pub fn is_unreadable(&self) -> bool {
        matches!(self, Self::Corrupt { .. } | Self::Io { .. })
    }

    pub(crate) fn io(doing: &'static str, path: impl Into<PathBuf>, source: io::Error) -> Self {
        if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            return Self::NoSpace;
        }
        Self::Io {
            doing,
            path: path.into(),
            source: Arc::new(source),
        }
    }

    pub(crate) fn corruption(segment: SegmentId, offset: u64, what: impl Into<String>) -> Self {
        Self::Corrupt {
            segment,
            offset,
            what: what.into(),
        }
    }
}
