//! Applies the remedies that [`examine`](super::examine()) has found.

use std::fs::File;
use std::path::{Path, PathBuf};

use quorate_types::Lineage;

use super::examine::examine_places;
use super::{Examined, Mend, NewLog, Place, keep, keeping_owner, new_log};
use crate::DataDir;
use crate::dir::Places;
use crate::owner::Owner;

/// A data directory under repair. It stays locked from the first check to the last change, because a supervisor may start
/// the member at any moment.
pub struct Repair {
    places: Places,
    _lock: File,
}

impl Repair {
    pub fn begin(place: &Place) -> anyhow::Result<Self> {
        let places = place.stopped()?;
        let lock = DataDir::lock(&places.root)?;
        if let Some(owner) = Owner::of(&places.member) {
            owner.take(&places.root.join("lock"))?;
        }
        Ok(Self { places, _lock: lock })
    }

    pub fn examine(&self) -> anyhow::Result<Examined> {
        examine_places(&self.places)
    }

    /// Makes one change that the last [`Self::examine`] has proposed, and describes it.
    pub fn apply(&self, mend: &Mend) -> anyhow::Result<String> {
        Ok(match keeping_owner(&self.places, || self.change(mend))? {
            (done, Some(kept)) => format!("{done}; the old one is in {}", kept.display()),
            (done, None) => done.to_owned(),
        })
    }

    /// Returns what was done, and where the replaced data are.
    fn change(&self, mend: &Mend) -> anyhow::Result<(&'static str, Option<PathBuf>)> {
        let places = &self.places;
        Ok(match mend {
            // The caller does this after every change.
            Mend::Owner => ("gave the files to the owner of member/", None),
            Mend::Boot => {
                let kept = self.keep(&places.boot, "boot")?;
                DataDir::make_boot_again(&places.root)?;
                ("made member/boot again", kept)
            }
            Mend::Identity(record) => {
                let kept = self.keep(&places.identity, "json")?;
                places.write_identity(record)?;
                ("wrote member/identity.json again", kept)
            }
            Mend::Unchecked => {
                DataDir::mark_checked(&places.root)?;
                ("the next start does not check again", None)
            }
            Mend::StoreFromLog => ("the next start makes a new store", self.keep(&places.store, "redb")?),
            Mend::NewLog(log) => {
                self.prepare_log(log)?;
                ("replaced the log", new_log::finish(&places.wal)?)
            }
            Mend::FinishNewLog => ("replaced the log", new_log::finish(&places.wal)?),
        })
    }

    fn prepare_log(&self, log: &NewLog) -> anyhow::Result<()> {
        let mut record = self.places.identity()?;
        // The lost entries may have added a member. It has another history from now on, so the two must refuse each other.
        record.history.lineage = Some(Lineage(rand::random_range(1..=u64::MAX)));
        self.places.write_identity(&record)?;
        log.prepare(&self.places.wal, &record)
    }

    fn keep(&self, file: &Path, kind: &str) -> anyhow::Result<Option<PathBuf>> {
        file.try_exists()?
            .then(|| keep(file, &self.places.member, kind))
            .transpose()
    }
}
