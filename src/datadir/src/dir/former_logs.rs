//! Makes a log on its own disk follow the data directory, which a restore replaces and an operator may put back.
//!
//! ```text
//! <wal-dir>/
//!   *.wal, *.spare            the log of the data directory that started last
//!   before-restore.OWNER/     the log of another one; OWNER is its incarnation, which each file's header names
//!   returning.OWNER/          such a directory while its files move back
//! ```
//!
//! The files move within the log's directory, because that may be a whole volume. Each step depends only on the files
//! that it finds, so a start after a crash repeats it.

use std::fs;
use std::path::PathBuf;

use tracing::warn;

use super::removed_member::{rename, sync};
use super::superseded::create_dirs;
use super::{DataDir, Error, Paths, Record, entries, is_log_file};

/// A file of the log, and the owner in its header. 0 if the header is not valid.
type LogFile = (String, u64);

impl Paths {
    fn kept_log(&self, owner: u64) -> PathBuf {
        self.wal.join(format!("before-restore.{owner:016x}"))
    }

    fn returning_log(&self, owner: u64) -> PathBuf {
        self.wal.join(format!("returning.{owner:016x}"))
    }

    pub(super) fn has_kept_log(&self, record: &Record) -> bool {
        self.kept_log(record.incarnation).exists() || self.returning_log(record.incarnation).exists()
    }

    fn log_files(&self) -> Result<Vec<LogFile>, Error> {
        let with_owner = |name: String| {
            let owner = quorate_wal::owner_of(&self.wal.join(&name));
            (name, owner.unwrap_or(0))
        };
        let names = entries(&self.wal)?.into_iter();
        Ok(names.filter(|name| is_log_file(name)).map(with_owner).collect())
    }

    /// Whether a start may put another log aside. Any other member with a foreign log has a wrong `--wal-dir`.
    fn may_replace_log(&self, record: &Record) -> bool {
        record.began_with_data() && !record.log_made || self.has_kept_log(record)
    }

    /// Whether the start would fail because the log's directory holds the log of another member.
    pub(crate) fn has_foreign_log(&self, record: &Record) -> Result<bool, Error> {
        let is_foreign = |(_, owner): &LogFile| ![0, record.incarnation].contains(owner);
        Ok(!self.may_replace_log(record) && self.log_files()?.iter().any(is_foreign))
    }
}

impl DataDir {
    /// Puts the log of a former data directory aside, and brings back that of this one.
    pub(crate) fn claim_log(&self, record: &Record) -> Result<(), Error> {
        let paths = &self.paths;
        if !paths.may_replace_log(record) {
            return Ok(());
        }
        let wal = &paths.wal;
        let own = record.incarnation;
        let (kept, returning) = (paths.kept_log(own), paths.returning_log(own));
        let files = paths.log_files()?;
        // If the log is in place, an operator has copied it there, and the kept files are older.
        if !returning.exists() && files.iter().all(|(_, owner)| *owner != own) {
            if let Some(former) = files.iter().map(|(_, owner)| *owner).max() {
                let aside = paths.kept_log(former);
                create_dirs(&aside)?;
                sync(wal)?;
                for (name, _) in &files {
                    rename(&wal.join(name), &aside.join(name))?;
                }
                sync(&aside)?;
                warn!(path = %aside.display(), "the log of the former data directory is kept here; delete it together with that directory");
            }
            if kept.exists() {
                rename(&kept, &returning)?;
            }
            sync(wal)?;
        }
        if returning.exists() {
            for name in entries(&returning)? {
                rename(&returning.join(&name), &wal.join(&name))?;
            }
            sync(wal)?;
            fs::remove_dir(&returning).map_err(Error::io("remove", &returning))?;
            sync(wal)?;
            warn!("this data directory has its log from before a restore again");
        }
        Ok(())
    }
}
