//! Tells corrupt data from everything else that keeps a directory from opening. A disk that is full, busy, read-only or
//! returns I/O errors has not lost the data. Neither are they corrupt if another release has written them, or if a
//! setting leads to the wrong place.

use std::path::{Path, PathBuf};

use quorate_types::{ClusterId, MemberId};

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Bytes have changed or are missing for certain, so no retry can succeed.
    #[error(transparent)]
    Corrupt(Cause),
    /// The data may be intact. The caller must not replace them.
    #[error(transparent)]
    Unavailable(Cause),
}

#[derive(Debug, thiserror::Error)]
pub enum Cause {
    #[error(transparent)]
    Directory(crate::Error),
    #[error("open {}", path.display())]
    Store {
        path: PathBuf,
        source: quorate_store::Error,
    },
    #[error("open the log in {}", path.display())]
    Log { path: PathBuf, source: quorate_wal::Error },
    #[error(transparent)]
    Mismatch(Mismatch),
}

/// Files that are valid, and can't be of one member.
#[derive(Debug, thiserror::Error)]
pub enum Mismatch {
    #[error(
        "{} is missing or empty, and the data that this member was restored with are in no log: restore it again, or \
         remove the member and add it again",
        store.display()
    )]
    StoreLost { store: PathBuf },
    #[error(
        "{} knows member {member} with another data directory: the files in this one do not belong together. \
         `quoratectl check` says what can be done",
        store.display()
    )]
    OtherIncarnation { store: PathBuf, member: MemberId },
    #[error(
        "{} holds data of cluster {found}, and this member is of cluster {own}: the files in the data directory do not \
         belong together",
        store.display()
    )]
    OtherCluster {
        store: PathBuf,
        found: ClusterId,
        own: ClusterId,
    },
    #[error(
        "{} ends at entry {applied}, and the log in {} has none before {first}: the store has lost data, or the two do \
         not belong together",
        store.display(),
        wal.display()
    )]
    Gap {
        store: PathBuf,
        applied: u64,
        wal: PathBuf,
        first: u64,
    },
}

impl OpenError {
    pub fn is_corrupt(&self) -> bool {
        matches!(self, Self::Corrupt(_))
    }

    /// Whether the store has lost data, so that a peer's copy would repair the member. A store of another member may be
    /// somebody's only one.
    pub fn is_store_lost(&self) -> bool {
        use Mismatch::{Gap, StoreLost};
        matches!(
            self,
            Self::Corrupt(Cause::Store { .. } | Cause::Mismatch(Gap { .. } | StoreLost { .. }))
        )
    }

    fn new(is_corrupt: bool, cause: Cause) -> Self {
        if is_corrupt {
            Self::Corrupt(cause)
        } else {
            Self::Unavailable(cause)
        }
    }

    pub(crate) fn of_store(source: quorate_store::Error, path: &Path) -> Self {
        let is_corrupt = matches!(&source, quorate_store::Error::Backend(error) if error.is_corruption());
        let path = path.to_owned();
        Self::new(is_corrupt, Cause::Store { path, source })
    }

    pub(crate) fn of_log(source: quorate_wal::Error, path: &Path, root: &Path) -> Self {
        let is_corrupt = match &source {
            quorate_wal::Error::Corrupt { .. } => true,
            // Elsewhere, `--wal-dir` may name the log of another member.
            quorate_wal::Error::Owner { dir, .. } => dir.starts_with(root),
            _ => false,
        };
        let path = path.to_owned();
        Self::new(is_corrupt, Cause::Log { path, source })
    }
}

impl From<crate::Error> for OpenError {
    fn from(error: crate::Error) -> Self {
        Self::new(error.is_corrupt(), Cause::Directory(error))
    }
}

impl From<Mismatch> for OpenError {
    fn from(mismatch: Mismatch) -> Self {
        Self::Corrupt(Cause::Mismatch(mismatch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_store::backend;
    use quorate_wal::Error::{Io, NoSpace, Owner, Version};
    use std::fs;
    use std::io;
    use std::sync::Arc;

    const DATA: &str = "/data";

    fn is_corrupt(error: quorate_wal::Error) -> bool {
        OpenError::of_log(error, Path::new(DATA), Path::new(DATA)).is_corrupt()
    }

    #[test]
    fn only_changed_or_missing_bytes_are_corruption() {
        let store = |error| OpenError::of_store(quorate_store::Error::Backend(error), Path::new(DATA)).is_corrupt();
        let disk = |kind: io::ErrorKind| backend::Error::Disk {
            doing: "read",
            source: Arc::new(kind.into()),
        };
        assert!(store(backend::Error::Corrupt { what: "page 7".into() }));
        assert!(store(backend::Error::Foreign), "its head is overwritten");
        assert!(store(disk(io::ErrorKind::UnexpectedEof)), "it was cut short");
        for kind in [
            io::ErrorKind::PermissionDenied,
            io::ErrorKind::StorageFull,
            io::ErrorKind::Other,
        ] {
            assert!(!store(disk(kind)), "{kind}");
        }
        assert!(!store(backend::Error::DiskFull));
        assert!(!store(backend::Error::InUse { path: DATA.into() }));
        assert!(
            !store(backend::Error::Format { found: 9, known: 1 }),
            "of a newer release"
        );
    }

    #[test]
    fn a_log_of_another_member_is_corruption_only_within_the_data_directory() {
        let segment = quorate_wal::SegmentId(1);
        let owner = |dir: &str| Owner {
            dir: dir.into(),
            segment,
            found: 1,
            expected: 2,
        };
        assert!(is_corrupt(owner("/data/member/wal")));
        assert!(!is_corrupt(owner("/wal")));
        assert!(!is_corrupt(NoSpace));
        assert!(!is_corrupt(Version {
            segment,
            found: 9,
            supported: 1
        }));
        let source = Arc::new(io::Error::from_raw_os_error(5));
        assert!(!is_corrupt(Io {
            doing: "read log segment",
            path: DATA.into(),
            source
        }));
    }

    /// A setting that leads to the wrong place looks like lost files.
    #[test]
    fn a_missing_file_is_corruption_if_others_show_that_it_was_there() {
        let temp = tempfile::tempdir().unwrap();
        let refusal =
            |wal_dir: Option<&Path>| OpenError::from(crate::inspect(temp.path(), wal_dir).unwrap_err()).is_corrupt();
        let member = temp.path().join("member");
        fs::create_dir_all(member.join("wal")).unwrap();
        let elsewhere = temp.path().join("elsewhere");
        fs::create_dir(&elsewhere).unwrap();
        fs::write(elsewhere.join("0000000000000001.wal"), b"").unwrap();
        assert!(!refusal(Some(&elsewhere)), "it may be the log of another member");
        fs::write(member.join("store.redb"), b"").unwrap();
        assert!(refusal(None), "the identity is lost");

        let identity = r#"{"format": 2, "cluster_id": "c1", "member_id": "8e9", "incarnation": "7", "log_made": true}"#;
        fs::write(member.join("identity.json"), identity).unwrap();
        assert!(!refusal(None), "an earlier start may have had another --wal-dir");
        fs::write(member.join("wal/wal.lock"), b"").unwrap();
        assert!(refusal(None), "the log was here");
        fs::write(member.join("identity.json"), &identity[..40]).unwrap();
        assert!(refusal(None));
        fs::write(member.join("identity.json"), r#"{"format": 9}"#).unwrap();
        assert!(!refusal(None), "of a newer release");
    }
}
