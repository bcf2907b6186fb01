//! Exchanges `member/` for the one in `converting/`, in steps that survive an interruption.
//!
//! Between two renames there is no `member/`, and an etcd would found an empty cluster. So the swap begins with a file
//! named `proxy`: etcd then takes the directory for that of a v2 proxy, and starts no member. That file is also the
//! record that the swap is decided, and whoever finds it finishes the swap.

use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use quorate_etcdfile::wal::is_segment;
use quorate_os::atomic_file;

use super::room::{SPARE_BYTES, Space};
use super::{layout, original};
use crate::dir::{Paths, entries, is_log_file};
use crate::offline::{rename, sync_dir};
use crate::owner::Owner;

const STAGING: &str = "converting";
const MARKER: &str = "proxy";
/// The marker has this line, and then the suffix of the old files' new names.
const MARKER_TEXT: &str = "Quorate is exchanging member/. If it was interrupted, repeat its command.\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    ToQuorate,
    ToEtcd,
}

impl Direction {
    /// Of the files that are put aside.
    fn suffix(self) -> &'static str {
        match self {
            Self::ToQuorate => ".etcd",
            Self::ToEtcd => ".quorate",
        }
    }

    fn is_old_log_file(self, name: &str) -> bool {
        match self {
            // etcd prepares its next segment as `0.tmp` or `1.tmp`.
            Self::ToQuorate => is_segment(name) || matches!(name, "0.tmp" | "1.tmp") || name.ends_with(".wal.broken"),
            Self::ToEtcd => is_log_file(name) && !is_segment(name),
        }
    }
}

/// The exclusive permission to stage and swap in a data directory. Dropping it discards an undecided swap.
pub struct Swap {
    paths: Paths,
    /// See [`layout::log_link`].
    log_link: Option<OsString>,
    staging: PathBuf,
    /// Of the directory itself, because a lock file would be a change.
    _lock: File,
}

impl Swap {
    pub fn is_unfinished(paths: &Paths) -> bool {
        paths.root.join(MARKER).is_file()
    }

    pub fn lock(paths: &Paths) -> Result<Self> {
        let root = paths.root.display();
        let lock = File::open(&paths.root).with_context(|| format!("open {root}"))?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => bail!("another process is converting {root}: stop it first"),
            // NFS locks no directory. The locks of the files still keep a running member's data safe.
            Ok(()) | Err(TryLockError::Error(_)) => {}
        }
        let log_link = layout::log_link(paths);
        let paths = layout::normalized(paths);
        layout::refuse_mounts(&paths)?;
        Ok(Self {
            staging: paths.root.join(STAGING),
            paths,
            log_link,
            _lock: lock,
        })
    }

    /// Finishes an interrupted swap, as [`Self::finish`] does. Only then `member/` shows where the log is.
    pub fn resume(&mut self, paths: &Paths) -> Result<Option<(Direction, PathBuf)>> {
        let finished = self.finish()?;
        self.log_link = layout::log_link(paths);
        self.paths = layout::normalized(paths);
        Ok(finished)
    }

    pub fn root(&self) -> &Path {
        &self.paths.root
    }

    /// The new member is made in `member/` below it.
    pub fn staging(&self) -> &Path {
        &self.staging
    }

    /// Refuses to stage etcd's files of this size unless etcd then has room for its log.
    pub fn check_space(&self, bytes: u64) -> Result<()> {
        let shortages = Space::of(&self.paths.root, Some(&self.paths.wal)).shortages(bytes + SPARE_BYTES);
        ensure!(shortages.is_empty(), shortages.join("; "));
        Ok(())
    }

    pub fn discard_staged(&self) -> Result<()> {
        remove_all(&self.staging)
    }

    /// The staged member is complete and synced. Returns the new path of the old one.
    pub fn commit(&self, direction: Direction) -> Result<PathBuf> {
        let mut suffix = direction.suffix().to_owned();
        for number in 2.. {
            if !self.kept_member(&suffix).exists() && !self.kept_log(&suffix).exists() {
                break;
            }
            suffix = format!("{}.{number}", direction.suffix());
        }
        match direction {
            Direction::ToQuorate => original::record(&self.staging, &suffix)?,
            Direction::ToEtcd => self.name_staged_log()?,
        }
        // Staged too, so that it has the member's owner from the start.
        let marker = self.staging.join(MARKER);
        let written = atomic_file::replace(&marker, format!("{MARKER_TEXT}{suffix}").as_bytes());
        written.with_context(|| format!("write {}", marker.display()))?;
        if let Some(owner) = Owner::of(&self.paths.member) {
            owner.chown(&self.staging)?;
        }
        rename(&marker, &self.paths.root.join(MARKER))?;
        self.finish()?;
        Ok(self.kept_member(&suffix))
    }

    /// etcd would found a new cluster if its log were not at its `--wal-dir`, also where that is inside `member/`.
    fn name_staged_log(&self) -> Result<()> {
        let staged = self.staging.join("member");
        match self.paths.wal.strip_prefix(&self.paths.member) {
            Ok(inside) if inside != Path::new("wal") => rename(&staged.join("wal"), &staged.join(inside)),
            _ => Ok(()),
        }
    }

    /// Does the steps that are missing. Returns the direction and the new path of the old member, if a swap was decided.
    fn finish(&self) -> Result<Option<(Direction, PathBuf)>> {
        if !Self::is_unfinished(&self.paths) {
            return Ok(None);
        }
        let marker = self.paths.root.join(MARKER);
        let text = fs::read_to_string(&marker).with_context(|| format!("read {}", marker.display()))?;
        let suffix = text.strip_prefix(MARKER_TEXT).unwrap_or_default();
        let directions = [Direction::ToQuorate, Direction::ToEtcd];
        let Some(direction) = directions
            .into_iter()
            .find(|direction| suffix.starts_with(direction.suffix()))
        else {
            bail!("{} is no file of Quorate: move it away", marker.display());
        };
        let staged = self.staging.join("member");
        if staged.exists() {
            let link = self.log_link.as_ref().map(|name| staged.join(name));
            // Once the link exists, the staged log is the real one, which must not be moved onto itself.
            let is_linked = entries(&staged)?.iter().any(|name| staged.join(name).is_symlink());
            if !self.paths.wal.starts_with(&self.paths.member) && !is_linked {
                self.swap_separate_log(direction, suffix, &staged)?;
                link.map_or(Ok(()), |link| self.link_log(&staged, &link))?;
            }
            if self.paths.member.symlink_metadata().is_ok() {
                rename(&self.paths.member, &self.kept_member(suffix))?;
            }
            rename(&staged, &self.paths.member)?;
        }
        self.discard_staged()?;
        fs::remove_file(&marker).with_context(|| format!("remove {}", marker.display()))?;
        sync_dir(&self.paths.root)?;
        Ok(Some((direction, self.kept_member(suffix))))
    }

    /// The log in a `--wal-dir` may be on another file system, so it moves within that directory.
    fn swap_separate_log(&self, direction: Direction, suffix: &str, staged: &Path) -> Result<()> {
        let wal = &self.paths.wal;
        let kept = self.kept_log(suffix);
        fs::create_dir_all(&kept).with_context(|| format!("create {}", kept.display()))?;
        Owner::of(staged).map_or(Ok(()), |owner| owner.chown(&kept))?;
        sync_dir(wal)?;
        for name in entries(wal)?.iter().filter(|name| direction.is_old_log_file(name)) {
            rename(&wal.join(name), &kept.join(name))?;
        }
        let staged_log = staged.join("wal");
        for name in entries(&staged_log)?.iter().filter(|name| is_segment(name)) {
            let new_segment = staged_log.join(name);
            let path = wal.join(name);
            original::copy(&new_segment, &path)?;
            sync_dir(wal)?;
            Owner::of(staged).map_or(Ok(()), |owner| owner.chown(&path))?;
            // An etcd without its --wal-dir must not start from a second copy.
            fs::remove_file(&new_segment).with_context(|| format!("remove {}", new_segment.display()))?;
        }
        Ok(())
    }

    fn link_log(&self, staged: &Path, link: &Path) -> Result<()> {
        remove_all(&staged.join("wal"))?;
        let linked = std::os::unix::fs::symlink(&self.paths.wal, link);
        linked.with_context(|| format!("create the link {}", link.display()))?;
        sync_dir(staged)
    }

    pub fn kept_member(&self, suffix: &str) -> PathBuf {
        self.paths.root.join(format!("member{suffix}"))
    }

    pub fn kept_log(&self, suffix: &str) -> PathBuf {
        match self.paths.wal.strip_prefix(&self.paths.member) {
            Ok(inside) => self.kept_member(suffix).join(inside),
            Err(_) => self.paths.wal.join(format!("wal{suffix}")),
        }
    }
}

fn remove_all(directory: &Path) -> Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("remove {}", directory.display())),
    }
}

impl Drop for Swap {
    fn drop(&mut self) {
        if !Self::is_unfinished(&self.paths) {
            // What remains is removed by the next attempt.
            let _ = self.discard_staged();
        }
    }
}
