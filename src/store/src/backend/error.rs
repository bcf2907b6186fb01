//! Errors of the backend. Each variant is something that the caller handles differently.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::{Damage, RowId};

#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    #[error("{doing} {}", path.display())]
    File {
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: Arc<io::Error>,
    },
    /// Another process has locked the file.
    #[error("backend file {} is in use by another process; stop that one first", path.display())]
    InUse { path: PathBuf },
    #[error(
        "backend file has format {found}, this version reads up to {known}: start the version that wrote it, or a newer one"
    )]
    Format { found: u32, known: u32 },
    #[error("this is not a Quorate backend file; use a data directory that Quorate has written, or an empty one")]
    Foreign,
    #[error("{doing}")]
    Disk {
        doing: &'static str,
        #[source]
        source: Arc<io::Error>,
    },
    /// Stored bytes differ from those written. Must never be reported to a client as "not found".
    #[error("backend is corrupt: {what}")]
    Corrupt { what: String },
    #[error("{doing}")]
    Database {
        doing: &'static str,
        #[source]
        source: Arc<redb::Error>,
    },
    /// An earlier commit failed: nothing is made durable any more.
    #[error("the backend accepts no more writes, because an earlier one failed")]
    Poisoned {
        #[source]
        source: Arc<Error>,
    },
    #[error("no space left for the backend file; commits continue when the disk has space again")]
    DiskFull,
    /// The log has failed. A backend without a thread also returns this where it would have to wait for the log.
    #[error("the log has not synced the last entries, so the backend does not commit them")]
    AheadOfLog,
    /// The current file has priority on a full disk.
    #[error(
        "not enough disk space for a second copy of the backend file; nothing was changed. Enlarge the volume, or \
         replace the member, because a new one copies only the live data (see QuorateVolumeFull in the runbook)"
    )]
    NoSpaceForCopy,
    /// A received snapshot has replaced this file.
    #[error("backend file was replaced by a newer one")]
    Replaced,
    /// The received bytes are not a complete, valid snapshot. Nothing was changed.
    #[error("the received snapshot is invalid: {what}; nothing was changed, request it again")]
    Image { what: String },
    #[error("backend is closed")]
    Closed,
}

impl Error {
    /// True if bytes of the file differ from those written, or are missing. A disk that is full, busy or fails has not
    /// corrupt the file, and neither has another release.
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Corrupt { .. } | Self::Foreign => true,
            // The file was cut short.
            Self::Disk { source, .. } => source.kind() == io::ErrorKind::UnexpectedEof,
            Self::Poisoned { source } => source.is_corruption(),
            Self::File { .. }
            | Self::InUse { .. }
            | Self::Format { .. }
            | Self::Database { .. }
            | Self::DiskFull
            | Self::AheadOfLog
            | Self::NoSpaceForCopy
            | Self::Replaced
            | Self::Image { .. }
            | Self::Closed => false,
        }
    }

    /// Describes corruption.
    pub(super) fn damage(&self, is_confined: bool) -> Damage {
        let what = match self {
            Self::Corrupt { what } => what.clone(),
            Self::Foreign => "the head of the file is overwritten".to_owned(),
            Self::Poisoned { source } => return source.damage(is_confined),
            Self::Disk { doing, source } if source.kind() != io::ErrorKind::UnexpectedEof => {
                format!("{doing}: {source}")
            }
            other => format!("{other}: the file was cut short"),
        };
        Damage { what, is_confined }
    }

    pub(crate) fn is_no_space(&self) -> bool {
        matches!(self, Self::File { source, .. } | Self::Disk { source, .. } if super::disk::is_no_space(source))
    }

    pub(super) fn disk(doing: &'static str) -> impl Fn(io::Error) -> Self {
        move |source| Self::Disk {
            doing,
            source: Arc::new(source),
        }
    }

    pub(super) fn database(doing: &'static str) -> impl FnOnce(redb::Error) -> Self {
        move |source| match source {
            redb::Error::Corrupted(what) => Self::Corrupt {
                what: format!("{doing}: {what}"),
            },
            redb::Error::DatabaseClosed => Self::Closed,
            redb::Error::Io(source) if source.kind() == io::ErrorKind::InvalidData => Self::Corrupt {
                what: format!("{doing}: {source}"),
            },
            redb::Error::Io(source) => Self::Disk {
                doing,
                source: Arc::new(source),
            },
            source => Self::Database {
                doing,
                source: Arc::new(source),
            },
        }
    }

    pub(super) fn missing(row: RowId) -> Self {
        Self::Corrupt {
            what: format!("value of revision {}.{} is missing", row.main, row.sub),
        }
    }

    pub(super) fn checksum(row: RowId, table: &'static str) -> Self {
        Self::Corrupt {
            what: format!(
                "checksum of revision {}.{} in table {table} does not match",
                row.main, row.sub
            ),
        }
    }
}

/// Converts redb's error types and adds what was being done: `.during("open table")`.
pub(super) trait Context<T> {
    fn during(self, doing: &'static str) -> Result<T, Error>;
}

impl<T, E: Into<redb::Error>> Context<T> for Result<T, E> {
    fn during(self, doing: &'static str) -> Result<T, Error> {
        self.map_err(|source| Error::database(doing)(source.into()))
    }
}
