//! Replaces the log of a sole member, and keeps the old files.
//!
//! The log's directory may be a mount point, so its files move one by one. A part of them could look like a whole,
//! shorter log. So no member starts while `repairing/` exists, and the next repair continues from there:
//!
//! ```text
//! 1. write repairing.tmp/new/, create repairing.tmp/old/    an interruption leaves the old log as it was
//! 2. rename repairing.tmp/ to repairing/
//! 3. move the old files to repairing/old/, and rename that to damaged.log/
//! 4. move the files of repairing/new/ into the log's directory, and remove repairing/
//! ```

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use quorate_raft::log_store::begin_after;
use quorate_wal::{Entry, LogPos, RealDisk, Wal};

use super::{move_to_backup, rename, sync_dir};
use crate::Record;
use crate::dir::{REPAIRING, entries, is_log_file};
use crate::scratch::Scratch;

/// The contents of the new log.
#[derive(Debug)]
pub struct NewLog {
    /// The last entry in the store.
    pub(super) applied: LogPos,
    /// The readable entries that follow it.
    pub(super) entries: Vec<Entry>,
    /// The revision after these entries.
    pub(super) revision: i64,
    /// Readable entries after a gap. They can't be applied, because their effects depend on the missing ones.
    pub(super) dropped: usize,
}

impl NewLog {
    pub(super) fn describe(&self) -> String {
        let lost = match self.dropped {
            0 => "Later writes are lost, if there were any".to_owned(),
            dropped => format!("More than {dropped} later entries are lost"),
        };
        format!(
            "begin a new log with the {} readable entries that the store lacks, which gives revision {}. {lost}",
            self.entries.len(),
            self.revision
        )
    }

    /// Steps 1 and 2.
    pub(super) fn prepare(&self, wal: &Path, record: &Record) -> anyhow::Result<()> {
        let create = |dir: &Path| {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
            created.with_context(|| format!("create {}", dir.display()))
        };
        create(wal)?;
        let staging = Scratch::new(&wal.join(format!("{REPAIRING}.tmp")))?;
        create(&staging.path().join("old"))?;
        let mut options = quorate_wal::Options::new(staging.path().join("new"));
        options.owner = record.incarnation;
        let (log, _) = Wal::open(options, Arc::new(RealDisk)).context("create the new log")?;
        begin_after(&log, record.member.0, self.applied, &self.entries).context("write the new log")?;
        log.close().context("close the new log")?;
        sync_dir(staging.path())?;
        sync_dir(&wal.join(".."))?;
        rename(staging.path(), &wal.join(REPAIRING))
    }
}

/// Steps 3 and 4. Returns the directory with the old files, if this call has created one.
pub(super) fn finish(wal: &Path) -> anyhow::Result<Option<PathBuf>> {
    let staging = wal.join(REPAIRING);
    let old = staging.join("old");
    let mut kept = None;
    if old.try_exists()? {
        move_log(wal, &old)?;
        if entries(&old)?.is_empty() {
            fs::remove_dir(&old).with_context(|| format!("remove {}", old.display()))?;
            sync_dir(&staging)?;
        } else {
            kept = Some(move_to_backup(&old, wal, "log")?);
        }
    }
    move_log(&staging.join("new"), wal)?;
    fs::remove_dir_all(&staging).with_context(|| format!("remove {}", staging.display()))?;
    sync_dir(wal)?;
    Ok(kept)
}

fn move_log(from: &Path, to: &Path) -> anyhow::Result<()> {
    let mut names = entries(from)?.into_iter().filter(|name| is_log_file(name));
    names.try_for_each(|name| rename(&from.join(&name), &to.join(&name)))
}
