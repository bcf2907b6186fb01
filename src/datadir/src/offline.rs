//! Works on the data directory of a stopped member: checks it, repairs it, and gives free space back to the disk.
//!
//! * [`examine()`] runs the checks of a start and changes nothing: it opens the store on an [`Overlay`], which keeps
//!   writes in memory;
//! * `sole_member` proves that a member is the only one of its cluster. Only such a member gets a new log or identity;
//! * [`Repair`] changes only what a [`Fault`] names, and keeps every file that it replaces;
//! * `new_log` replaces the log in steps that survive an interruption.

mod examine;
mod new_log;
mod repair;
mod sole_member;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use quorate_store::backend::disk::{FileLocation, Location as _};
use quorate_store::{Applier, HashKv, Options, Store};

use crate::dir::{Paths, REPAIRING, entries, is_log_file};
use crate::overlay::Overlay;
use crate::owner::Owner;
use crate::{Contents, DataDir, Record, inspect};

pub use examine::examine;
pub use new_log::NewLog;
pub use repair::Repair;

/// The names of replaced files begin with this.
const BACKUP_PREFIX: &str = "damaged";

/// Where the files of a member are.
#[derive(Clone, Debug)]
pub struct Location {
    pub data_dir: PathBuf,
    pub wal_dir: Option<PathBuf>,
}

/// The contents and the faults of a data directory.
#[derive(Debug, Default)]
pub struct Findings {
    /// Names and values.
    pub facts: Vec<(&'static str, String)>,
    pub faults: Vec<Fault>,
}

#[derive(Debug)]
pub struct Fault {
    pub what: String,
    /// The action that [`Repair::apply`] would take, or advice for the operator.
    pub remedy: String,
    pub fix: Option<Fix>,
}

/// A change that lets the member start again.
#[derive(Debug)]
pub enum Fix {
    /// Give the files of root to the member's user.
    Owner,
    /// Write the file with the number of starts again.
    Boot,
    /// Write the identity of a sole member again.
    Identity(Box<Record>),
    /// Put aside a small file that the member can do without.
    SetAside(PathBuf),
    /// Write `member/new-history` again, with this revision.
    NewHistory(i64),
    /// Put the store aside, because the log has everything.
    StoreFromLog,
    /// Replace the log of a sole member. Loses the writes that only its unreadable part had.
    NewLog(NewLog),
    /// Finish an interrupted [`Fix::NewLog`].
    FinishNewLog,
}

impl Fix {
    /// Whether acknowledged writes may be lost.
    pub fn loses_writes(&self) -> bool {
        matches!(self, Self::NewLog(_))
    }
}

impl Location {
    /// The paths of a stopped member whose files may be corrupt.
    pub(crate) fn stopped(&self) -> anyhow::Result<Paths> {
        refuse_running(&self.data_dir)?;
        let paths = Paths::new(&self.data_dir, self.wal_dir.as_deref());
        paths.check()?;
        if paths.is_log_in_use() {
            bail!(
                "a member is running with the log in {}: stop it first",
                paths.wal.display()
            );
        }
        if matches!(inspect(&self.data_dir, self.wal_dir.as_deref()), Ok(Contents::Empty)) {
            bail!("{} has no data of a member", self.data_dir.display());
        }
        Ok(paths)
    }
}

pub(crate) fn refuse_running(data_dir: &Path) -> anyhow::Result<()> {
    if DataDir::is_in_use(data_dir) {
        bail!("a member is running with {}: stop it first", data_dir.display());
    }
    Ok(())
}

/// The files and directories that a member or these commands create. Its directories may hold others.
fn own_files(paths: &Paths) -> anyhow::Result<Vec<PathBuf>> {
    let prefixes = [
        "boot",
        "converted",
        "identity.json",
        "new-history",
        "peers",
        "place",
        "promise.json",
        "store.redb",
        "token-signers",
        BACKUP_PREFIX,
        REPAIRING,
    ];
    let is_own = |name: &String| {
        is_log_file(name) || name == "wal.lock" || prefixes.iter().any(|prefix| name.starts_with(prefix))
    };
    let mut files = vec![paths.root.join("lock"), paths.member.join("wal")];
    for dir in [&paths.member, &paths.wal] {
        files.extend(entries(dir)?.into_iter().filter(is_own).map(|name| dir.join(name)));
    }
    Ok(files)
}

/// Runs `change`, and gives the files that it creates to the owner of `member/`, also if it fails. The data directory
/// itself does not tell the user, because it may be a volume of root.
pub(crate) fn keeping_owner<T>(paths: &Paths, change: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let Some(owner) = Owner::of(&paths.member) else {
        return change();
    };
    let new_wal_dir = crate::owner::first_missing(&paths.wal);
    let changed = change();
    let given =
        own_files(paths).and_then(|files| files.iter().chain(&new_wal_dir).try_for_each(|path| owner.chown(path)));
    changed.and_then(|value| given.map(|()| value))
}

/// Moves `path` into `dir`, under the first free name of `damaged.KIND`, `damaged.2.KIND` and so on.
fn move_to_backup(path: &Path, dir: &Path, kind: &str) -> anyhow::Result<PathBuf> {
    let mut kept = dir.join(format!("{BACKUP_PREFIX}.{kind}"));
    let mut number = 1;
    while kept.symlink_metadata().is_ok() {
        number += 1;
        kept = dir.join(format!("{BACKUP_PREFIX}.{number}.{kind}"));
    }
    rename(path, &kept)?;
    Ok(kept)
}

/// Renames durably.
pub(crate) fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::rename(from, to).with_context(|| format!("rename {} to {}", from.display(), to.display()))?;
    [to, from].into_iter().filter_map(Path::parent).try_for_each(sync_dir)
}

pub(crate) fn sync_dir(dir: &Path) -> anyhow::Result<()> {
    File::open(dir)
        .and_then(|dir| dir.sync_all())
        .with_context(|| format!("sync {}", dir.display()))
}

/// Opens a store without changing its file.
pub(crate) fn open_on_overlay(file: Overlay, check_all: bool) -> Result<(Store, Applier), quorate_store::Error> {
    let mut options = Options {
        background_compaction: false,
        ..Default::default()
    };
    options.backend.check_all = check_all;
    options.backend.reserve_bytes = 0;
    Store::open_in(Box::new(file), options, Box::new(()))
}

/// The hash of all keys up to a revision, or of all there are, as the members compute it. Includes what the store has,
/// but not the rest of the log.
pub fn hash(location: &Location, revision: i64) -> anyhow::Result<HashKv> {
    refuse_running(&location.data_dir)?;
    let (path, _) = DataDir::files(&location.data_dir, location.wal_dir.as_deref());
    let (store, _applier) = open_on_overlay(Overlay::open(&path)?, false)?;
    Ok(store.hash_now(revision)?)
}

/// Gives the free space of the store back to the disk. Returns its size before and after.
pub fn defragment(location: &Location) -> anyhow::Result<(u64, u64)> {
    let paths = location.stopped()?;
    paths.record()?;
    // The lock is held until the new file has its owner, because a supervisor may start the member at any moment.
    let locked = keeping_owner(&paths, || {
        Ok(DataDir::open(&location.data_dir, location.wal_dir.as_deref())?)
    })?;
    keeping_owner(&paths, || {
        let path = locked.store();
        lending_reserve(&path, |options| {
            let (store, applier) =
                Store::open(&path, options, Box::new(())).with_context(|| format!("open {}", path.display()))?;
            let before = store.sizes().total_bytes;
            store.defragment()?;
            let after = store.sizes().total_bytes;
            applier.close()?;
            Ok((before, after))
        })
    })
}

/// Lets a copy of the store use the space of its reserve, which a stopped member does not need. `work` gets the options
/// of a store without a reserve.
fn lending_reserve<T>(path: &Path, work: impl FnOnce(Options) -> anyhow::Result<T>) -> anyhow::Result<T> {
    let location = FileLocation::new(path);
    let mut reserve_bytes = 0;
    if let Some(disk) = location.current()? {
        reserve_bytes = disk.reserved();
        disk.reserve(0).context("release the reserve")?;
    }
    let mut options = Options::for_tools();
    options.backend.reserve_bytes = 0;
    let result = work(options);
    // Otherwise the log could take that space at the next start. The file that was dropped is freed gradually.
    if let Ok(Some(disk)) = location.current() {
        let deadline = Instant::now() + Duration::from_secs(5);
        while disk.reserve(reserve_bytes).is_err() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(20));
        }
        // Opening the store may have taken a page of that space. The next start makes up what is missing.
        if disk.reserved() < reserve_bytes {
            let _ = disk.reserve(reserve_bytes.saturating_sub(1 << 20));
        }
    }
    result
}
