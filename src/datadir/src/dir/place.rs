//! `place`: where the member has last served. A start compares it with what it finds, to notice a copy or a move.
//!
//! The file names its own inode and birth time, which no copy of a file keeps. Each write creates a new file. So an
//! earlier copy also differs if it is written over the present files.

use super::{Error, small_file};
use quorate_os::atomic_file::StagedFile;
use serde::{Deserialize, Serialize};
use std::fs::{self, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

pub(super) const NAME: &str = "place";

/// How a start differs from the last one that has served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Arrival {
    pub has_copied_files: bool,
    /// Its files or its machine have changed, and its peers were able to dial it before it served.
    pub has_moved: bool,
}

/// The record of a data directory that this process has locked.
#[derive(Clone, Debug)]
pub struct PlaceFile {
    path: PathBuf,
    machine: String,
    written: Option<FileId>,
}

#[derive(Serialize, Deserialize)]
struct Content {
    #[serde(flatten)]
    file: FileId,
    machine: String,
    is_reachable: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct FileId {
    inode: u64,
    /// Nanoseconds since 1970. Not every file system has it.
    born: Option<u64>,
}

impl FileId {
    fn of(metadata: &Metadata) -> Self {
        let born = metadata.created().ok();
        let born = born.and_then(|born| u64::try_from(born.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok());
        let inode = metadata.ino();
        Self { inode, born }
    }

    fn is_at(self, path: &Path) -> Result<bool, Error> {
        let found = Self::of(&fs::metadata(path).map_err(Error::io("inspect", path))?);
        Ok(found.inode == self.inode && found.born.zip(self.born).is_none_or(|(found, own)| found == own))
    }
}

impl PlaceFile {
    /// `machine` is any text that differs where a clone of this machine runs.
    pub fn new(root: &Path, machine: String) -> Self {
        Self {
            path: super::Paths::new(root, None).member.join(NAME),
            machine,
            written: None,
        }
    }

    /// Without a record, nothing speaks against a directory: it is new, restored, or of release 0.5.0 or earlier.
    pub fn arrival(&self) -> Result<Arrival, Error> {
        let Some(raw) = small_file::read(&self.path)? else {
            return Ok(Arrival::default());
        };
        let Ok(content) = serde_json::from_slice::<Content>(&raw) else {
            // The peers can confirm the member, so this corruption needs no repair.
            return Ok(Arrival {
                has_copied_files: true,
                has_moved: true,
            });
        };
        let has_copied_files = !content.file.is_at(&self.path)?;
        Ok(Arrival {
            has_copied_files,
            has_moved: content.is_reachable && (has_copied_files || content.machine != self.machine),
        })
    }

    /// Whether the record exists, and can't be read.
    pub(crate) fn is_corrupt(root: &Path) -> Result<bool, Error> {
        let raw = small_file::read(&Self::new(root, String::new()).path)?;
        Ok(raw.is_some_and(|raw| serde_json::from_slice::<Content>(&raw).is_err()))
    }

    /// Records durably that these files serve on this machine. Does nothing if the record that this process has written
    /// was replaced, because the other files are then a copy too.
    pub fn write(&mut self, is_reachable: bool) -> Result<(), Error> {
        if let Some(written) = self.written
            && !written.is_at(&self.path)?
        {
            return Ok(());
        }
        self.written = Some(self.replace(is_reachable).map_err(Error::io("write", &self.path))?);
        Ok(())
    }

    fn replace(&self, is_reachable: bool) -> io::Result<FileId> {
        let (mut staged, mut file) = StagedFile::at(&self.path.with_extension("tmp"), &self.path)?;
        let content = Content {
            file: FileId::of(&file.metadata()?),
            machine: self.machine.clone(),
            is_reachable,
        };
        file.write_all(&serde_json::to_vec(&content)?)?;
        file.sync_all()?;
        staged.commit()?;
        Ok(content.file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(root: &Path, is_reachable: bool) -> PlaceFile {
        fs::create_dir_all(root.join("member")).unwrap();
        let mut place = PlaceFile::new(root, "here".to_owned());
        place.write(is_reachable).unwrap();
        place
    }

    fn arrival(root: &Path, machine: &str) -> (bool, bool) {
        let arrival = PlaceFile::new(root, machine.to_owned()).arrival().unwrap();
        (arrival.has_copied_files, arrival.has_moved)
    }

    #[test]
    fn another_machine_is_a_move_only_for_a_member_that_peers_can_dial() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(arrival(dir.path(), "here"), (false, false));
        for is_reachable in [true, false] {
            written(dir.path(), is_reachable);
            assert_eq!(arrival(dir.path(), "here"), (false, false));
            assert_eq!(arrival(dir.path(), "there"), (false, is_reachable));
        }
    }

    #[test]
    fn an_earlier_copy_that_is_written_over_the_files_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let mut place = written(dir.path(), true);
        let earlier = fs::read(&place.path).unwrap();
        place.write(true).unwrap();
        for content in [&earlier[..], b"corrupt"] {
            fs::write(&place.path, content).unwrap();
            assert_eq!(arrival(dir.path(), "here"), (true, true));
        }
    }

    #[test]
    fn a_running_member_does_not_vouch_for_a_copy_that_replaces_its_files() {
        let dir = tempfile::tempdir().unwrap();
        let mut place = written(dir.path(), true);
        let copy = dir.path().join("copy");
        fs::copy(&place.path, &copy).unwrap();
        fs::rename(&copy, &place.path).unwrap();
        place.write(true).unwrap();
        assert_eq!(arrival(dir.path(), "here"), (true, true));
    }
}
