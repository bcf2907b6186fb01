//! The data directory. It is inspected, created, checked and locked before any file in it is opened.
//!
//! ```text
//! <data-dir>/            0700
//!   lock                 held by the running process
//!   member/
//!     boot               the number of starts
//!     place              the files and the machine with which the member has last served
//!     peers              a copy of the members table
//!     promise.json       what a member without data has promised to other founders
//!     identity.json      the member's ids; written before any data, and again when the log exists
//!     wal/               the log (or --wal-dir)
//!       wal.lock         held by the running process
//!     store.redb         the backend
//!     snap/db/           a directory, so that etcd can't start here
//!   member.removed/      the data of a member that the cluster removed
//!   staged/, previous/   a restore that waits for the next start, and the data that one has replaced
//! ```
//!
//! The inspection comes first and writes nothing, so a directory of another owner or program is refused unchanged.

mod boot_counter;
mod error;
mod former_logs;
mod founding_promise;
mod identity;
mod lock;
mod permissions;
mod place;
mod removed_member;
pub(crate) mod small_file;
mod superseded;

use quorate_etcdfile::wal::is_segment;
use quorate_os::atomic_file;
use quorate_store::backend::disk::FileLocation;
use quorate_types::ClusterId;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use permissions::DirKind;

pub use boot_counter::Boot;
pub use error::Error;
pub use founding_promise::{Promise, PromisedFounders};
pub use identity::{InitialMembers, Record};
pub use place::{Arrival, PlaceFile};
pub use quorate_history::lineage::History;
pub(crate) use removed_member::MARK as REMOVED;
pub use superseded::{Staging, Superseded};

/// The lock file in the log's directory. Its name differs from the data directory's lock, because `--wal-dir` may name
/// the data directory itself.
const WAL_LOCK: &str = "wal.lock";

/// The directory in the data directory in which a restore or an import creates the new member.
pub(crate) const RESTORING: &str = "restoring";

/// Exists since the cluster has shown that this directory is an older copy.
const ROLLED_BACK: &str = "rolled-back";

/// Exists since `--force-new-cluster` has taken effect, until a start without the flag.
const FORCED: &str = "forced";

/// Exists while this member's data differ from the cluster's.
pub(crate) const QUARANTINED: &str = "doubted";

/// Exists in the log's directory while a repair exchanges its files.
pub(crate) const REPAIRING: &str = "repairing";

/// The paths of a member's files. The directory may not exist yet.
#[derive(Clone, Debug)]
pub(crate) struct Paths {
    pub root: PathBuf,
    pub member: PathBuf,
    pub boot: PathBuf,
    pub identity: PathBuf,
    promise: PathBuf,
    pub store: PathBuf,
    pub wal: PathBuf,
}

impl Paths {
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
        self.check_owners()?;
        self.refuse_etcd()
    }

    pub fn check_owners(&self) -> Result<(), Error> {
        permissions::check_configured(&self.root)?;
        // `fixtures` holds the certificates that the member generates for itself.
        for created in [&self.member, &self.root.join("fixtures")] {
            permissions::check_owner(created)?;
        }
        match self.wal_kind() {
            DirKind::Configured => permissions::check_configured(&self.wal),
            DirKind::Created => permissions::check_owner(&self.wal),
        }
    }

    pub fn has_marker(&self, name: &str) -> bool {
        self.member.join(name).exists()
    }

    /// Creates or removes an empty file durably.
    fn set_marker(&self, name: &str, exists: bool) -> Result<(), Error> {
        let path = self.member.join(name);
        match (path.exists(), exists) {
            (false, true) => atomic_file::replace(&path, b"").map_err(Error::io("write", &path)),
            (true, false) => atomic_file::remove(&path).map_err(Error::io("remove", &path)),
            _ => Ok(()),
        }
    }

    fn wal_kind(&self) -> DirKind {
        if self.wal.starts_with(&self.member) {
            DirKind::Created
        } else {
            DirKind::Configured
        }
    }

    /// etcd keeps `member/snap/db` (bbolt) and names its log segments `<16 hex>-<16 hex>.wal`.
    fn refuse_etcd(&self) -> Result<(), Error> {
        let db = self.member.join("snap/db");
        // Beside the data of an earlier release, an etcd that was started by mistake has created its database, has failed
        // to read our log, and has exited.
        let is_ours = self.identity.exists();
        if db.is_file() && !is_ours {
            return Err(Error::Foreign { path: db });
        }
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

    /// Whether the directory has files of etcd, and no member of ours.
    pub fn holds_etcd(&self) -> bool {
        matches!(self.refuse_etcd(), Err(Error::Foreign { .. }))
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
        if record.log_made && !self.has_log()? && !self.has_kept_log(record) {
            return Err(Error::LogMissing {
                member: record.member,
                path: self.wal.clone(),
            });
        }
        Ok(())
    }

    pub fn refuse_unfinished_repair(&self) -> Result<(), Error> {
        if self.wal.join(REPAIRING).exists() {
            return Err(Error::UnfinishedRepair { path: self.wal.clone() });
        }
        Ok(())
    }

    pub fn is_log_in_use(&self) -> bool {
        lock::is_held(&self.wal.join(WAL_LOCK))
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
    paths: Paths,
    _locks: [File; 2],
}

impl DataDir {
    /// Creates missing directories and takes the locks. Waits if another process holds them. Restricts the mode of
    /// existing files and directories that belong to a member.
    pub fn open(root: &Path, wal_dir: Option<&Path>) -> Result<Self, Error> {
        let paths = Paths::new(root, wal_dir);
        paths.check()?;
        if !permissions::is_shared_with_member(root, &paths.member) {
            permissions::create_dir(root, DirKind::Configured, paths.holds_data()?, |name| {
                matches!(
                    name,
                    "lock" | "member" | "fixtures" | removed_member::REMOVED_DIR | removed_member::NEXT_DIR
                ) || matches!(name, superseded::STAGED | superseded::PREVIOUS)
            })?;
        }
        permissions::warn_of_parent(root);
        let lock = lock::take(&root.join("lock"), "data directory")?;
        // The process that held the lock may have written the other files, so check them again.
        paths.check()?;
        paths.record()?;
        let holds_data = paths.holds_data()?;
        let of_member = |name: &str| {
            [
                "boot",
                "identity.json",
                "peers",
                place::NAME,
                "promise.json",
                "store.redb",
            ]
            .iter()
            .any(|file| name.starts_with(file))
        };
        permissions::create_dir(&paths.member, DirKind::Created, holds_data, |name| {
            name == "wal" || of_member(name)
        })?;
        if !permissions::is_shared_with_member(&paths.wal, &paths.member) {
            permissions::create_dir(&paths.wal, paths.wal_kind(), false, |name| {
                is_log_file(name) || name == WAL_LOCK
            })?;
        }
        let wal_lock = lock::take(&paths.wal.join(WAL_LOCK), "wal directory")?;
        for (dir, ours) in [
            (&paths.member, &of_member as &dyn Fn(&str) -> bool),
            (&paths.wal, &is_log_file),
        ] {
            for name in entries(dir)?.iter().filter(|name| ours(name)) {
                permissions::restrict_file(&dir.join(name))?;
            }
        }
        Ok(Self {
            paths,
            _locks: [lock, wal_lock],
        })
    }

    /// Records durably that the cluster has removed this member. The next start moves its data aside. `by` names the
    /// cluster, if this member's identity can't be read.
    pub fn mark_removed(root: &Path, by: Option<ClusterId>) -> Result<(), Error> {
        removed_member::mark(&Paths::new(root, None), by)
    }

    /// If the cluster has removed this member, moves its data aside. From then on the directory holds a member without
    /// data, which belongs to that cluster. Waits while another process holds the lock.
    pub fn set_removed_aside(root: &Path, wal_dir: Option<&Path>) -> Result<(), Error> {
        removed_member::finish(&Paths::new(root, wal_dir))
    }

    /// The promise of this member to other founders; `None` if it has made none.
    pub fn promise(&self) -> Result<Option<Promise>, Error> {
        founding_promise::read(&self.paths.promise)
    }

    /// Writes the promise durably. Only then may other members learn of it.
    pub fn write_promise(&self, promise: &Promise) -> Result<(), Error> {
        founding_promise::write(&self.paths.promise, promise)
    }

    /// Removes the promise, which has no meaning once the member has an identity.
    pub fn forget_promise(&self) {
        // If this fails, the file remains without effect.
        let _ = std::fs::remove_file(&self.paths.promise);
    }

    /// Whether each start since the last forced one has had `--force-new-cluster`.
    pub fn is_forced(root: &Path) -> bool {
        Paths::new(root, None).has_marker(FORCED)
    }

    pub fn set_forced(root: &Path, is_forced: bool) -> Result<(), Error> {
        Paths::new(root, None).set_marker(FORCED, is_forced)
    }

    /// Whether this directory has turned out to be an older copy.
    pub fn is_rolled_back(root: &Path) -> bool {
        Paths::new(root, None).has_marker(ROLLED_BACK)
    }

    pub fn set_rolled_back(root: &Path, is_rolled_back: bool) -> Result<(), Error> {
        Paths::new(root, None).set_marker(ROLLED_BACK, is_rolled_back)
    }

    /// Replaces the history in the identity file durably. The caller's process holds the lock.
    pub fn write_history(root: &Path, history: History) -> Result<(), Error> {
        let path = Paths::new(root, None).identity;
        match identity::read(&path)? {
            Some(record) => identity::write(&path, &Record { history, ..record }),
            None => Err(Error::IdentityLost { path }),
        }
    }

    /// Records durably that this member's data differ from the cluster's.
    pub fn mark_quarantined(root: &Path) -> Result<(), Error> {
        Paths::new(root, None).set_marker(QUARANTINED, true)
    }

    pub fn clear_quarantine(root: &Path) -> Result<(), Error> {
        Paths::new(root, None).set_marker(QUARANTINED, false)
    }

    /// The identity of a member whose other files may be corrupt. `None` if it can't be read.
    pub fn identity(root: &Path) -> Option<Record> {
        identity::read(&Paths::new(root, None).identity).ok().flatten()
    }

    /// Whether a process uses the directory. Reads only.
    pub fn is_in_use(root: &Path) -> bool {
        lock::is_held(&root.join("lock"))
    }

    /// Keeps members from starting with the directory, until the result is dropped. Waits while a process uses it.
    pub fn lock(root: &Path) -> Result<File, Error> {
        lock::take(&root.join("lock"), "data directory")
    }

    /// Whether the file with the number of starts is intact. Reads only.
    pub fn has_boot(root: &Path) -> bool {
        boot_counter::is_intact(&Paths::new(root, None).boot)
    }

    /// Recreates the file with the number of starts.
    pub fn recreate_boot(root: &Path) -> Result<(), Error> {
        boot_counter::recreate(&Paths::new(root, None).boot)
    }

    /// Store and log of a member, also if they are corrupt.
    pub fn files(root: &Path, wal_dir: Option<&Path>) -> (PathBuf, PathBuf) {
        let paths = Paths::new(root, wal_dir);
        (paths.store, paths.wal)
    }

    /// Whether the directory holds a member's identity. Reads only.
    pub fn is_initialized(root: &Path) -> bool {
        Paths::new(root, None).identity.exists()
    }

    /// Whether a start would find the log of another member. Reads only.
    pub fn has_foreign_log(root: &Path, wal_dir: Option<&Path>, record: &Record) -> Result<bool, Error> {
        Paths::new(root, wal_dir).has_foreign_log(record)
    }

    pub fn root(&self) -> &Path {
        &self.paths.root
    }

    pub(crate) fn paths(&self) -> &Paths {
        &self.paths
    }

    pub fn wal(&self) -> &Path {
        &self.paths.wal
    }

    pub fn store(&self) -> PathBuf {
        self.paths.store.clone()
    }

    /// The identity file that the member's first start wrote; `None` for a new member.
    pub fn record(&self) -> Result<Option<Record>, Error> {
        self.paths.record()
    }

    /// Writes the identity file durably. A new member does this before it writes any data.
    pub fn write_record(&self, record: &Record) -> Result<(), Error> {
        self.paths.write_identity(record)
    }

    /// Completes a directory that a restore or a conversion has filled, so that only Quorate starts on it.
    pub(crate) fn complete(&self, record: &Record) -> Result<(), Error> {
        self.count_boot(false)?;
        self.keep_etcd_out()?;
        self.write_record(record)
    }

    /// Puts a directory in the place of etcd's database. Otherwise an etcd that is started here by mistake, and finds no
    /// log, would found an empty cluster. Unlike a file, a directory also fails the scripts that copy the database as a
    /// backup. Installers take the path for the sign of a member that has joined.
    pub fn keep_etcd_out(&self) -> Result<(), Error> {
        let database = self.paths.member.join("snap/db");
        if database.symlink_metadata().is_ok_and(|found| !found.is_dir()) {
            return Ok(());
        }
        let owner = crate::owner::Owner::of(&self.paths.member);
        for dir in [&self.paths.member.join("snap"), &database] {
            permissions::create_dir(dir, DirKind::Created, true, |_| true)?;
        }
        // A failure leaves directories of root, which the member never opens.
        let _ = owner.map(|owner| owner.chown(&self.paths.member.join("snap")));
        Ok(())
    }

    /// Counts this start durably, before the member sends anything to its peers.
    /// `again`: the file with the count must exist, because an earlier start wrote it.
    pub fn count_boot(&self, again: bool) -> Result<Boot, Error> {
        boot_counter::count(&self.paths.boot, again, || {
            FileLocation::new(&self.paths.store).release_reserve()
        })
    }

    /// Records durably that the log exists. From then on a start without the log is refused.
    pub fn mark_log_created(&self) -> Result<(), Error> {
        match self.paths.record()? {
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
