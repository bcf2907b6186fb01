//! Applies the remedies that [`examine`](super::examine()) has found.

use std::fs::File;
use std::path::{Path, PathBuf};

use quorate_types::Lineage;

use super::examine::examine_paths;
use super::{Findings, Fix, Location, NewLog, keeping_owner, move_to_backup, new_log};
use crate::dir::Paths;
use crate::owner::Owner;
use crate::{DataDir, new_history};

/// A data directory under repair. It stays locked from the first check to the last change, because a supervisor may
/// start the member at any moment.
pub struct Repair {
    paths: Paths,
    _lock: File,
}

impl Repair {
    pub fn begin(location: &Location) -> anyhow::Result<Self> {
        let paths = location.stopped()?;
        let lock = DataDir::lock(&paths.root)?;
        if let Some(owner) = Owner::of(&paths.member) {
            owner.chown(&paths.root.join("lock"))?;
        }
        Ok(Self { paths, _lock: lock })
    }

    pub fn examine(&self) -> anyhow::Result<Findings> {
        examine_paths(&self.paths)
    }

    /// Makes one change that the last [`Self::examine`] has proposed, and describes it.
    pub fn apply(&self, fix: &Fix) -> anyhow::Result<String> {
        Ok(match keeping_owner(&self.paths, || self.change(fix))? {
            (done, Some(kept)) => format!("{done}; the old one is in {}", kept.display()),
            (done, None) => done.to_owned(),
        })
    }

    /// Returns what was done, and where the replaced data are.
    fn change(&self, fix: &Fix) -> anyhow::Result<(&'static str, Option<PathBuf>)> {
        let paths = &self.paths;
        Ok(match fix {
            // The caller does this after every change.
            Fix::Owner => ("gave the files to the owner of member/", None),
            Fix::Boot => {
                let kept = self.move_to_backup(&paths.boot, "boot")?;
                DataDir::recreate_boot(&paths.root)?;
                ("made member/boot again", kept)
            }
            Fix::Identity(record) => {
                let kept = self.move_to_backup(&paths.identity, "json")?;
                paths.write_identity(record)?;
                ("wrote member/identity.json again", kept)
            }
            Fix::SetAside(file) => {
                let name = file.file_name().unwrap_or_default().to_string_lossy();
                ("put the corrupt file aside", self.move_to_backup(file, &name)?)
            }
            Fix::NewHistory(revision) => {
                // In place, because a member that starts without this file would reuse the lost history's revisions.
                new_history::mark(&paths.root, *revision)?;
                ("wrote member/new-history again", None)
            }
            Fix::StoreFromLog => (
                "the next start makes a new store",
                self.move_to_backup(&paths.store, "redb")?,
            ),
            Fix::NewLog(log) => {
                self.prepare_log(log)?;
                ("replaced the log", new_log::finish(&paths.wal)?)
            }
            Fix::FinishNewLog => ("replaced the log", new_log::finish(&paths.wal)?),
        })
    }

    fn prepare_log(&self, log: &NewLog) -> anyhow::Result<()> {
        let mut record = self.paths.identity()?;
        // The lost entries may have added a member. It has another history from now on, so the two must refuse each
        // other.
        record.history.lineage = Some(Lineage(rand::random_range(1..=u64::MAX)));
        self.paths.write_identity(&record)?;
        new_history::mark(&self.paths.root, log.revision)?;
        log.prepare(&self.paths.wal, &record)
    }

    fn move_to_backup(&self, file: &Path, kind: &str) -> anyhow::Result<Option<PathBuf>> {
        file.try_exists()?
            .then(|| move_to_backup(file, &self.paths.member, kind))
            .transpose()
    }
}
