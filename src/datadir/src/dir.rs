//! The data directory. It is inspected, created, checked and locked before any file in it is opened.
//!
//! ```text
//! <data-dir>/            0700
//!   lock                 held by the running process
//!   member/
//!     boot               the number of starts
//!     promise.json       what a member without data has promised to other founders
//!     identity.json      the member's ids; written before any data, and again when the log exists
//!     wal/               the log (or --wal-dir)
//!       wal.lock         held by the running process
//!     store.redb         the backend
//!   member.removed/      the data of a member that the cluster removed
//! ```
//!
//! The inspection comes first and writes nothing, so a directory of another owner or program is refused unchanged.

mod aside;
mod boot;
mod durable;
mod identity;
mod lock;
mod private;
mod promise;

use quorate_types::{ClusterId, MemberId};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use private::Dir;

pub(crate) use aside::MARK as REMOVED;
pub use boot::Boot;
pub use identity::{History, Origin, Record};
pub use promise::{Promise, Promised};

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
        "{} holds data of etcd, which Quorate does not read in place: make a new directory from it with `quoratectl \
         import`, or give an empty --data-dir and --wal-dir",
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
    Damaged { path: PathBuf, reason: String },
    #[error(
        "{} is missing, but there is data beside it: without this file the identity of the member is unknown. Restore \
         the file, or remove the member, wipe the directory and add it again. For a sole member, run `quoratectl repair`",
        path.display()
    )]
    IdentityLost { path: PathBuf },
    #[error("the log of member {member} is not in {}: did an earlier start use another --wal-dir?", path.display())]
    LogMissing { member: MemberId, path: PathBuf },
    #[error(
        "{} was rolled back to an older copy, so the member has lost votes and writes that the others count on: remove \
         the member, empty the directory and add it again. If no other member is left, start it with \
         --force-new-cluster",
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
    /// True if files are damaged or missing for certain. A wrong `--wal-dir` looks much the same, so a missing file counts
    /// only if others show that it was there.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged { .. } | Self::RolledBack { .. } => true,
            Self::IdentityLost { path } => {
                let has_log = || {
                    entries(&path.with_file_name("wal")).is_ok_and(|names| names.iter().any(|name| is_log_file(name)))
                };
                path.with_file_name("store.redb").exists() || has_log()
            }
            Self::LogMissing { path, .. } => path.join(lock::WAL).exists(),
            Self::Io { .. }
            | Self::Owner { .. }
            | Self::Foreign { .. }
            | Self::SharedWithEtcd { .. }
            | Self::RestoreUnfinished { .. }
            | Self::UnfinishedRepair { .. }
            | Self::Newer { .. } => false,
        }
    }

    fn io(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io {
            doing,
            path: path.to_path_buf(),
            source,
        }
    }
}

/// The folder in the data directory in which a restore or an import makes the new member.
pub(crate) const RESTORING: &str = "restoring";

/// Exists since the cluster has shown that this directory is an older copy.
const ROLLED_BACK: &str = "rolled-back";

/// Exists since `--force-new-cluster` has taken effect, until a start without the flag.
const FORCED: &str = "forced";

/// Exists since a read of the store has found damage, until a start has checked the whole file.
pub(crate) const UNCHECKED: &str = "unchecked";

/// Exists while this member's data differ from the cluster's.
pub(crate) const DOUBTED: &str = "doubted";

/// Exists in the log's directory while a repair exchanges its files.
pub(crate) const REPAIRING: &str = "repairing";

/// The paths of a member's files. The directory may not exist yet.
#[derive(Clone, Debug)]
pub(crate) struct Places {
    pub root: PathBuf,
    pub member: PathBuf,
    pub boot: PathBuf,
    pub identity: PathBuf,
    promise: PathBuf,
    pub store: PathBuf,
    pub wal: PathBuf,
}

impl Places {
    pub fn new(root: &Path, wal_dir: Option<&Path>) -> Self {
        let member = root.join("member");
        Self {
            root: root.to_path_buf(),
            boot: member.join("boot"),
            identity: member.join("identity.json"),
            promise: member.join("promise.json"),
            store: member.join("store.redb"),
            wal: wal_dir.map_or_else(|| member.join("wal"), Path::to_path_buf),
            member,
        }
    }

    /// Refuses directories of another owner and data of etcd. Reads only.
    pub fn check(&self) -> Result<(), Error> {
        private::check_place(&self.root)?;
        // `fixtures` holds the certificates that the member generates for itself.
        for made in [&self.member, &self.root.join("fixtures")] {
            private::check_owner(made)?;
        }
        match self.wal_kind() {
            Dir::Place => private::check_place(&self.wal)?,
            Dir::Made => private::check_owner(&self.wal)?,
        }
        self.refuse_etcd()
    }

    pub fn has_marker(&self, name: &str) -> bool {
        self.member.join(name).exists()
    }

    /// Creates or removes an empty file durably.
    fn set_marker(&self, name: &str, exists: bool) -> Result<(), Error> {
        let path = self.member.join(name);
        match (path.exists(), exists) {
            (false, true) => durable::replace(&path, b"").map_err(Error::io("write", &path)),
            (true, false) => std::fs::remove_file(&path)
                .and_then(|()| File::open(&self.member)?.sync_all())
                .map_err(Error::io("remove", &path)),
            _ => Ok(()),
        }
    }

    fn wal_kind(&self) -> Dir {
        if self.wal.starts_with(&self.member) {
            Dir::Made
        } else {
            Dir::Place
        }
    }

    /// etcd keeps `member/snap/db` (bbolt) and names its log segments `<16 hex>-<16 hex>.wal`.
    fn refuse_etcd(&self) -> Result<(), Error> {
        let db = self.member.join("snap/db");
        // An etcd that was started here by mistake creates its database, fails to read our log, and exits.
        let is_ours = self.identity.exists();
        if db.exists() && !is_ours {
            return Err(Error::Foreign { path: db });
        }
        let is_segment = |name: &str| {
            let stem = name.strip_suffix(".wal").and_then(|stem| stem.split_once('-'));
            let hex = |part: &str| part.len() == 16 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
            stem.is_some_and(|(sequence, index)| hex(sequence) && hex(index))
        };
        match entries(&self.wal)?.into_iter().find(|name| is_segment(name)) {
            Some(_) if is_ours => Err(Error::SharedWithEtcd {
                member: self.member.clone(),
                wal: self.wal.clone(),
            }),
            Some(name) => Err(Error::Foreign {
                path: self.wal.join(name),
            }),
            None => Ok(()),
        }
    }

    fn has_log(&self) -> Result<bool, Error> {
        Ok(entries(&self.wal)?.iter().any(|name| is_log_file(name)))
    }

    fn holds_data(&self) -> Result<bool, Error> {
        Ok(self.identity.exists() || self.store.exists() || self.has_log()?)
    }

    /// The identity file, or `None` if there is no data. Refuses a member whose log existed and is missing now, because
    /// the member has lost writes that it acknowledged.
    pub fn record(&self) -> Result<Option<Record>, Error> {
        self.refuse_unfinished_repair()?;
        match self.identity() {
            Ok(record) => self.require_log(&record).map(|()| Some(record)),
            Err(Error::IdentityLost { .. }) if !self.holds_data()? => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub fn identity(&self) -> Result<Record, Error> {
        identity::read(&self.identity)?.ok_or_else(|| Error::IdentityLost {
            path: self.identity.clone(),
        })
    }

    pub fn write_identity(&self, record: &Record) -> Result<(), Error> {
        identity::write(&self.identity, record)
    }

    pub fn require_log(&self, record: &Record) -> Result<(), Error> {
        if record.log_made && !self.has_log()? {
            return Err(Error::LogMissing {
                member: record.member,
                path: self.wal.clone(),
            });
        }
        Ok(())
    }

    pub fn refuse_unfinished_repair(&self) -> Result<(), Error> {
        match self.wal.join(REPAIRING).exists() {
            true => Err(Error::UnfinishedRepair { path: self.wal.clone() }),
            false => Ok(()),
        }
    }

    pub fn is_log_in_use(&self) -> bool {
        lock::is_held(&self.wal.join(lock::WAL))
    }
}

pub(crate) fn is_log_file(name: &str) -> bool {
    name.ends_with(".wal") || name.ends_with(".spare")
}

/// The names in a directory; empty if it does not exist.
pub(crate) fn entries(dir: &Path) -> Result<Vec<String>, Error> {
    let names = match std::fs::read_dir(dir) {
        Ok(found) => found
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    };
    names.map_err(Error::io("list", dir))
}

/// A data directory that this process has locked. Dropping it releases the locks.
#[derive(Debug)]
pub struct DataDir {
    places: Places,
    _locks: [File; 2],
}

impl DataDir {
    /// Creates missing directories and takes the locks. Waits if another process holds them. Restricts the mode of
    /// existing files and directories that belong to a member.
    pub fn open(root: &Path, wal_dir: Option<&Path>) -> Result<Self, Error> {
        let places = Places::new(root, wal_dir);
        places.check()?;
        private::make_dir(root, Dir::Place, places.holds_data()?, |name| {
            matches!(name, "lock" | "member" | "fixtures" | aside::KEPT | aside::NEXT)
        })?;
        private::warn_of_parent(root);
        let lock = lock::take(&root.join("lock"), "data directory")?;
        // The process that held the lock may have written the other files, so check them again.
        places.check()?;
        places.record()?;
        let holds_data = places.holds_data()?;
        let of_member = |name: &str| {
            ["boot", "identity.json", "promise.json", "store.redb"]
                .iter()
                .any(|file| name.starts_with(file))
        };
        private::make_dir(&places.member, Dir::Made, holds_data, |name| {
            name == "wal" || of_member(name)
        })?;
        private::make_dir(&places.wal, places.wal_kind(), false, |name| {
            is_log_file(name) || name == lock::WAL
        })?;
        let wal_lock = lock::take(&places.wal.join(lock::WAL), "wal directory")?;
        for (dir, ours) in [
            (&places.member, &of_member as &dyn Fn(&str) -> bool),
            (&places.wal, &is_log_file),
        ] {
            for name in entries(dir)?.iter().filter(|name| ours(name)) {
                private::tighten_file(&dir.join(name))?;
            }
        }
        Ok(Self {
            places,
            _locks: [lock, wal_lock],
        })
    }

    /// Notes durably that the cluster has removed this member. The next start moves its data aside. `by` names the
    /// cluster, if this member's identity can't be read.
    pub fn mark_removed(root: &Path, by: Option<ClusterId>) -> Result<(), Error> {
        aside::mark(&Places::new(root, None), by)
    }

    /// If the cluster has removed this member, moves its data aside. From then on the directory holds a member without
    /// data, which belongs to that cluster. Waits while another process holds the lock.
    pub fn set_removed_aside(root: &Path, wal_dir: Option<&Path>) -> Result<(), Error> {
        aside::finish(&Places::new(root, wal_dir))
    }

    /// What this member has promised to other founders; `None` if nothing yet.
    pub fn promise(&self) -> Result<Option<Promise>, Error> {
        promise::read(&self.places.promise)
    }

    /// Writes the promise durably. Only then may other members hear of it.
    pub fn write_promise(&self, promise: &Promise) -> Result<(), Error> {
        promise::write(&self.places.promise, promise)
    }

    /// Removes the promise, which has no meaning once the member has an identity.
    pub fn forget_promise(&self) {
        // If this fails, the file remains without effect.
        let _ = std::fs::remove_file(&self.places.promise);
    }

    /// Whether each start since the last forced one has had `--force-new-cluster`.
    pub fn is_forced(root: &Path) -> bool {
        Places::new(root, None).has_marker(FORCED)
    }

    pub fn set_forced(root: &Path, is_forced: bool) -> Result<(), Error> {
        Places::new(root, None).set_marker(FORCED, is_forced)
    }

    /// Whether this directory has turned out to be an older copy.
    pub fn is_rolled_back(root: &Path) -> bool {
        Places::new(root, None).has_marker(ROLLED_BACK)
    }

    pub fn set_rolled_back(root: &Path, is_rolled_back: bool) -> Result<(), Error> {
        Places::new(root, None).set_marker(ROLLED_BACK, is_rolled_back)
    }

    /// Replaces the history in the identity file durably. The caller's process holds the lock.
    pub fn write_history(root: &Path, history: History) -> Result<(), Error> {
        let path = Places::new(root, None).identity;
        match identity::read(&path)? {
            Some(record) => identity::write(&path, &Record { history, ..record }),
            None => Err(Error::IdentityLost { path }),
        }
    }

    /// Notes durably that this member's data differ from the cluster's.
    pub fn mark_doubted(root: &Path) -> Result<(), Error> {
        Places::new(root, None).set_marker(DOUBTED, true)
    }

    pub fn forget_doubt(root: &Path) -> Result<(), Error> {
        Places::new(root, None).set_marker(DOUBTED, false)
    }

    /// Whether [`Self::mark_unchecked`] was called for this directory, and not [`Self::mark_checked`] since.
    pub fn is_unchecked(root: &Path) -> bool {
        Places::new(root, None).member.join(UNCHECKED).exists()
    }

    /// Notes durably that a read of the store has found damage. The next start checks the whole file, because it would
    /// serve until the next such read otherwise.
    pub fn mark_unchecked(root: &Path) -> Result<(), Error> {
        Places::new(root, None).set_marker(UNCHECKED, true)
    }

    pub fn mark_checked(root: &Path) -> Result<(), Error> {
        Places::new(root, None).set_marker(UNCHECKED, false)
    }

    /// The identity of a member whose other files may be damaged. `None` if it can't be read.
    pub fn identity(root: &Path) -> Option<Record> {
        identity::read(&Places::new(root, None).identity).ok().flatten()
    }

    /// Whether a process uses the directory. Reads only.
    pub fn is_in_use(root: &Path) -> bool {
        lock::is_held(&root.join("lock"))
    }

    /// Keeps members from starting with the directory, until the result is dropped. Waits while a process uses it.
    pub fn lock(root: &Path) -> Result<File, Error> {
        lock::take(&root.join("lock"), "data directory")
    }

    /// Whether the file with the number of starts can be read. Reads only.
    pub fn has_boot(root: &Path) -> bool {
        boot::is_readable(&Places::new(root, None).boot)
    }

    /// Makes the file with the number of starts again.
    pub fn make_boot_again(root: &Path) -> Result<(), Error> {
        boot::make_again(&Places::new(root, None).boot)
    }

    /// Store and log of a member, also if they are damaged.
    pub fn files(root: &Path, wal_dir: Option<&Path>) -> (PathBuf, PathBuf) {
        let places = Places::new(root, wal_dir);
        (places.store, places.wal)
    }

    /// Whether the directory holds a member's identity. Reads only.
    pub fn is_initialized(root: &Path) -> bool {
        Places::new(root, None).identity.exists()
    }

    pub fn root(&self) -> &Path {
        &self.places.root
    }

    pub(crate) fn places(&self) -> &Places {
        &self.places
    }

    pub fn wal(&self) -> &Path {
        &self.places.wal
    }

    pub fn store(&self) -> PathBuf {
        self.places.store.clone()
    }

    /// The identity file that the member's first start wrote; `None` for a new member.
    pub fn record(&self) -> Result<Option<Record>, Error> {
        self.places.record()
    }

    /// Writes the identity file durably. A new member does this before it writes any data.
    pub fn write_record(&self, record: &Record) -> Result<(), Error> {
        self.places.write_identity(record)
    }

    /// Counts this start durably, before the member sends anything to its peers.
    /// `again`: the file with the count must exist, because an earlier start wrote it.
    pub fn count_boot(&self, again: bool) -> Result<Boot, Error> {
        boot::count(&self.places.boot, again)
    }

    /// Records durably that the log exists. From then on a start without the log is refused.
    pub fn mark_log_made(&self) -> Result<(), Error> {
        match self.places.record()? {
            Some(record) if !record.log_made => self.write_record(&Record {
                log_made: true,
                ..record
            }),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
