//! Moves the data of a removed member aside, so that its process can continue as a member without data. One copy is
//! kept.
//!
//! ```text
//! the cluster removes the member ─► member/removed ─► next start: --wal-dir's files to <wal-dir>/removed.ID
//!                                                                 member.next/promise.json
//!                                                                 member ─► member.removed, member.next ─► member
//! ```
//!
//! The mark `member/removed` is in the directory that is moved last. So a crash at any point repeats the steps, and a
//! start never finds a directory that looks new but belonged to a cluster.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::Path;

use quorate_os::atomic_file;
use quorate_types::{ClusterId, MemberId};
use tracing::warn;

use super::{Error, Paths, Promise, Record, entries, founding_promise, identity, is_log_file, lock};

/// The directories of the old data and of the new, empty member.
pub(super) const REMOVED_DIR: &str = "member.removed";
pub(super) const NEXT_DIR: &str = "member.next";

pub(crate) const MARK: &str = "removed";

pub(super) fn mark(paths: &Paths, by: Option<ClusterId>) -> Result<(), Error> {
    let path = paths.member.join(MARK);
    let by = by.map(|cluster| cluster.to_string()).unwrap_or_default();
    atomic_file::replace(&path, by.as_bytes()).map_err(Error::io("write", &path))
}

/// The cluster that has removed this member. A member that did not know it could found another one.
fn removed_by(paths: &Paths, record: Option<&Record>) -> Result<ClusterId, Error> {
    if let Some(record) = record {
        return Ok(record.cluster);
    }
    let path = paths.member.join(MARK);
    let mark = fs::read_to_string(&path).map_err(Error::io("read", &path))?;
    let cluster = u64::from_str_radix(&mark, 16).map(ClusterId);
    cluster.map_err(|error| Error::Corrupt {
        path,
        reason: format!("it names no cluster, and neither does identity.json: {error}"),
    })
}

pub(super) fn finish(paths: &Paths) -> Result<(), Error> {
    let kept = paths.root.join(REMOVED_DIR);
    let next = paths.root.join(NEXT_DIR);
    let is_marked = || paths.member.join(MARK).exists();
    let is_half = || !paths.member.exists() && next.exists();
    if !is_marked() && !is_half() {
        return Ok(());
    }
    paths.check()?;
    let _lock = lock::take(&paths.root.join("lock"), "data directory")?;
    if is_marked() {
        let record = match identity::read(&paths.identity) {
            Err(error) if error.is_corrupt() => None,
            read => read?,
        };
        let belongs_to = Some(removed_by(paths, record.as_ref())?);
        let link = fs::read_link(paths.member.join("wal")).ok();
        if !paths.wal.starts_with(&paths.member) || link.is_some() {
            let member = record.as_ref().map_or(MemberId(0), |record| record.member);
            move_log(&paths.wal, member)?;
        }
        remove(&next)?;
        create_dir(&next)?;
        if let Some(target) = link {
            let path = next.join("wal");
            symlink(target, &path).map_err(Error::io("create the link", &path))?;
        }
        let promise = Promise {
            incarnation: rand::random(),
            list: None,
            belongs_to,
        };
        founding_promise::write(&next.join("promise.json"), &promise)?;
        remove(&kept)?;
        // Otherwise a power cut could leave neither directory, and the member would look new.
        sync(&paths.root)?;
        rename(&paths.member, &kept)?;
    }
    if is_half() {
        rename(&next, &paths.member)?;
        warn!(path = %kept.display(), "the cluster has removed this member; its data is kept here");
    }
    sync(&paths.root)
}

/// Moves the log's files into a directory beside them, because `--wal-dir` may be a mounted volume and thus can't be
/// moved itself. Removes those of earlier removals.
fn move_log(wal: &Path, member: MemberId) -> Result<(), Error> {
    let ours = format!("{MARK}.{member}");
    let names = entries(wal)?;
    let is_older = |name: &&String| name.starts_with(&format!("{MARK}.")) && **name != ours;
    for name in names.iter().filter(is_older) {
        remove(&wal.join(name))?;
    }
    if !names.contains(&ours) {
        create_dir(&wal.join(&ours))?;
    }
    for name in names.iter().filter(|name| is_log_file(name)) {
        rename(&wal.join(name), &wal.join(&ours).join(name))?;
    }
    sync(wal)
}

fn create_dir(path: &Path) -> Result<(), Error> {
    DirBuilder::new()
        .mode(0o700)
        .create(path)
        .map_err(Error::io("create directory", path))
}

pub(super) fn remove(path: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::io("remove", path)(error)),
        _ => Ok(()),
    }
}

pub(super) fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    fs::rename(from, to).map_err(Error::io("rename", from))
}

pub(super) fn sync(dir: &Path) -> Result<(), Error> {
    let synced = File::open(dir).and_then(|dir| dir.sync_all());
    synced.map_err(Error::io("sync directory", dir))
}
