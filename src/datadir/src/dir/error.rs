//! The errors of a data directory, and which of them prove corruption.

use std::io;
use std::path::{Path, PathBuf};

use quorate_types::MemberId;

use super::{WAL_LOCK, entries, is_log_file};

/// Why a data directory can't be used. Each text says what the operator can do.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{doing} {}: {source}", path.display())]
    Io {
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error(
        "{} belongs to user {owner}, and this process runs as user {user}: start it as the owner or change the owner",
        path.display()
    )]
    Owner { path: PathBuf, owner: u32, user: u32 },
    #[error(
        "{} holds data of etcd: use etcd's tools for it, or start Quorate with etcd's flags, which converts it",
        path.display()
    )]
    Foreign { path: PathBuf },
    #[error(
        "{0} holds data of Quorate, and {1} a log of etcd, which may have writes of its own. To go on with Quorate's \
         data, move {0}/snap and the files {1}/*-*.wal elsewhere",
        member.display(),
        wal.display()
    )]
    SharedWithEtcd { member: PathBuf, wal: PathBuf },
    #[error(
        "{} has format {found}, and this version reads formats up to {known}: start the newer version that wrote it",
        path.display()
    )]
    Newer { path: PathBuf, found: u32, known: u32 },
    #[error("a repair of the log in {} was interrupted: run `quoratectl repair` again", path.display())]
    UnfinishedRepair { path: PathBuf },
    #[error("{} can't be read: {reason}", path.display())]
    Corrupt { path: PathBuf, reason: String },
    #[error(
        "{} is missing, but there is data beside it or in --wal-dir: without this file the identity of the member is \
         unknown. Restore the file, or remove the member, wipe both directories and add it again. For a sole member, run \
         `quoratectl repair`",
        path.display()
    )]
    IdentityLost { path: PathBuf },
    #[error("the log of member {member} is not in {}: did an earlier start use another --wal-dir?", path.display())]
    LogMissing { member: MemberId, path: PathBuf },
    #[error(
        "{} was emptied, or was rolled back to an older copy, so the member has lost votes and writes that the others \
         count on: remove the member, empty the directory, add it again, and start it with the variables that `member add` \
         prints. If no quorum is left, as when copies of all members were put back, start one member with \
         --force-new-cluster: the one that did not stop with this error, if there is one",
        path.display()
    )]
    RolledBack { path: PathBuf },
    #[error(
        "{} is a restore or an import that has not finished: wait for it or repeat it. To start without its data, \
         remove that folder",
        path.display()
    )]
    RestoreUnfinished { path: PathBuf },
}

impl Error {
    /// True if files are corrupt or missing for certain. A wrong `--wal-dir` looks much the same, so a missing file
    /// counts only if others show that it was there.
    pub fn is_corrupt(&self) -> bool {
        match self {
            Self::Corrupt { .. } | Self::RolledBack { .. } => true,
            Self::IdentityLost { path } => {
                let has_log = || {
                    entries(&path.with_file_name("wal")).is_ok_and(|names| names.iter().any(|name| is_log_file(name)))
                };
                path.with_file_name("store.redb").exists() || has_log()
            }
            Self::LogMissing { path, .. } => path.join(WAL_LOCK).exists(),
            Self::Io { .. }
            | Self::Owner { .. }
            | Self::Foreign { .. }
            | Self::SharedWithEtcd { .. }
            | Self::RestoreUnfinished { .. }
            | Self::UnfinishedRepair { .. }
            | Self::Newer { .. } => false,
        }
    }

    pub(super) fn corrupt(path: &Path, reason: impl ToString) -> Self {
        Self::Corrupt {
            path: path.to_path_buf(),
            reason: reason.to_string(),
        }
    }

    pub(super) fn io(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io {
            doing,
            path: path.to_path_buf(),
            source,
        }
    }
}
