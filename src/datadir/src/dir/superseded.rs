//! Replaces a member's data after the cluster was restored or recovered without it. The old data stay until an
//! operator drops them.
//!
//! ```text
//! <data-dir>/
//!   staged/token, data/member, result    a restored member that waits for the next start; `result` is written last
//!   previous/NAME/member                 superseded data
//! ```
//!
//! Each start decides by the ids in the data, so it can repeat the steps after a crash, and never moves the new data.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorate_os::atomic_file;
use quorate_store::Store;
use quorate_types::{ClusterId, Lineage};
use tracing::warn;

use super::removed_member::{remove, rename, sync};
use super::{Error, Paths, entries, founding_promise, identity, lock};

pub(super) const STAGED: &str = "staged";
pub(super) const PREVIOUS: &str = "previous";

/// Which data no longer belong to the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Superseded {
    /// A restore has created this cluster, so the data of all others.
    pub by_cluster: Option<ClusterId>,
    /// 0 stands for data without a lineage, as in a cluster that an earlier release has founded.
    pub lineages: Vec<Lineage>,
}

impl Superseded {
    /// Moves superseded data aside, and a staged restore into their place. Waits while another process holds the lock.
    pub fn set_aside(&self, root: &Path) -> Result<(), Error> {
        if *self == Self::default() || !root.exists() {
            return Ok(());
        }
        let paths = Paths::new(root, None);
        let staging = Staging::at(root);
        paths.check()?;
        let _lock = lock::take(&root.join("lock"), "data directory")?;
        let staged = staging.result().and_then(|_| staging.cluster().ok());
        let is_staged = staged.is_some() && staged == self.by_cluster;
        let record = match identity::read(&paths.identity) {
            Err(error) if error.is_corrupt() => None,
            read => read?,
        };
        let lineage = record
            .as_ref()
            .map(|record| record.history.lineage.unwrap_or(Lineage(0)));
        let is_other = |cluster: ClusterId| self.by_cluster.is_some_and(|restored| restored != cluster);
        if let Some(lineage) = lineage.filter(|lineage| self.lineages.contains(lineage)) {
            keep(&paths, &format!("lineage-{lineage}"))?;
        } else if let Some(restored) = self.by_cluster {
            let promised = || founding_promise::read(&paths.promise).ok()??.belongs_to;
            match record {
                Some(record) if !is_other(record.cluster) => return Ok(()),
                None if !is_staged && !promised().is_some_and(is_other) => return Ok(()),
                _ if paths.holds_data()? => keep(&paths, &format!("before-{restored}"))?,
                _ => remove(&paths.member)?,
            }
        }
        if is_staged {
            rename(&staging.data_dir().join("member"), &paths.member)?;
            sync(root)?;
            remove(&staging.dir)?;
            warn!("this member starts with the restored data");
        }
        Ok(())
    }

    /// Deletes superseded data and an unused restore. Returns the directories that existed.
    pub fn delete(root: &Path, dry_run: bool) -> Result<Vec<PathBuf>, Error> {
        let previous = root.join(PREVIOUS);
        let mut found: Vec<_> = entries(&previous)?.iter().map(|name| previous.join(name)).collect();
        found.extend(Some(root.join(STAGED)).filter(|staged| staged.exists()));
        if !dry_run {
            found.iter().try_for_each(|directory| remove(directory))?;
        }
        Ok(found)
    }
}

fn keep(paths: &Paths, name: &str) -> Result<(), Error> {
    let previous = paths.root.join(PREVIOUS);
    let mut kept = previous.join(name);
    let mut copies = 1;
    while kept.join("member").exists() {
        copies += 1;
        kept = previous.join(format!("{name}.{copies}"));
    }
    create_dirs(&kept)?;
    sync(&previous)?;
    sync(&paths.root)?;
    rename(&paths.member, &kept.join("member"))?;
    sync(&kept)?;
    warn!(path = %kept.display(), "this member's data are superseded; they are kept here");
    sync(&paths.root)
}

pub(super) fn create_dirs(path: &Path) -> Result<(), Error> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(Error::io("create directory", path))
}

/// The place where a restore creates a member while the old one keeps running.
#[derive(Debug)]
pub struct Staging {
    dir: PathBuf,
}

impl Staging {
    fn at(root: &Path) -> Self {
        Self { dir: root.join(STAGED) }
    }

    /// Keeps what an earlier attempt with the same token has left, and deletes the rest.
    pub fn open(root: &Path, token: &str) -> Result<Self, Error> {
        let staging = Self::at(root);
        let path = staging.dir.join("token");
        if fs::read_to_string(&path).ok().as_deref() != Some(token) {
            // First, so that an interrupted deletion does not look like a complete restore.
            let _ = fs::remove_file(staging.dir.join("result"));
            remove(&staging.dir)?;
            create_dirs(&staging.dir)?;
            atomic_file::replace(&path, token.as_bytes()).map_err(Error::io("write", &path))?;
            sync(root)?;
        }
        Ok(staging)
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    pub fn clear(&self) -> Result<(), Error> {
        remove(&self.data_dir())
    }

    pub fn cluster(&self) -> Result<ClusterId, Error> {
        Ok(Paths::new(&self.data_dir(), None).identity()?.cluster)
    }

    /// Whether the data directory has data that the staged member would replace.
    pub fn would_replace_data(root: &Path) -> Result<bool, Error> {
        Paths::new(root, None).holds_data()
    }

    /// The users of the staged member that have the role root. `None` if it requires no logins.
    pub fn administrators(&self) -> anyhow::Result<Option<Vec<String>>> {
        let file = Paths::new(&self.data_dir(), None).store;
        let (store, _applier) = Store::open(&file, quorate_store::Options::default(), Box::new(()))?;
        let mut users = store.auth(|auth| auth.users());
        users.retain(|name| store.user_permissions(name.as_bytes()).is_some_and(|user| user.is_root));
        Ok(store.auth_revision().map(|_| users))
    }

    /// `None` until the restore is complete.
    pub fn result(&self) -> Option<String> {
        fs::read_to_string(self.dir.join("result")).ok()
    }

    pub fn complete(&self, result: &str) -> Result<(), Error> {
        let path = self.dir.join("result");
        atomic_file::replace(&path, result.as_bytes()).map_err(Error::io("write", &path))
    }
}
