//! Restricts directories to mode 0700 and files to 0600, so that only their owner can read them. Each start does it
//! again, because mounting a volume with `fsGroup` often widens the modes.
//!
//! A user can replace a file by owning its directory, or by writing to the directory if it has no sticky bit. Root can
//! always do that. So there are two kinds of directories:
//!
//! * a *configured* directory is given by the operator: the data directory and `--wal-dir`. It belongs to this
//!   process's user or to root, as container volumes do: an `emptyDir` has mode 0777, one with `fsGroup` 2775. The mode
//!   of root's directories can't be changed, so the log warns of what it allows;
//! * a *created* directory is created by the member inside a configured one, with mode 0700. Owner and mode are checked
//!   again at each start, so that a directory of another user in its place is refused.

use super::{Error, entries};
use rustix::fs::Access;
use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;
use tracing::warn;

const OTHERS: u32 = 0o077;
const WRITTEN_BY_OTHERS: u32 = 0o022;
const STICKY: u32 = 0o1000;
const ROOT: u32 = 0;

fn user() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Refuses a configured directory that belongs neither to this user nor to root. It may not exist yet. Root may use
/// every directory.
pub(super) fn check_configured(path: &Path) -> Result<(), Error> {
    let may_write = || rustix::fs::access(path, Access::WRITE_OK | Access::EXEC_OK).is_ok();
    check_configured_for(user(), path, may_write)
}

pub(super) fn check_configured_for(user: u32, path: &Path, may_write: impl FnOnce() -> bool) -> Result<(), Error> {
    match found(path, fs::metadata(path))? {
        // If this user can't write to root's directory, the refusal says which owner is needed. The first failing write
        // would not.
        Some(found) if found.uid() == ROOT && may_write() => Ok(()),
        _ => check_owner_for(user, path),
    }
}

/// Refuses a path that belongs to another user. It may not exist yet. Root may use every path.
pub(super) fn check_owner(path: &Path) -> Result<(), Error> {
    check_owner_for(user(), path)
}

pub(super) fn check_owner_for(user: u32, path: &Path) -> Result<(), Error> {
    let refuse = |owner| Error::Owner {
        path: path.to_path_buf(),
        owner,
        user,
    };
    // The owner of a symbolic link decides where it points, so only links of this user and of root are followed.
    // Administrators use them to put a part of the data on another disk.
    if let Some(link) = found(path, fs::symlink_metadata(path))?
        && link.is_symlink()
        && ![user, ROOT].contains(&link.uid())
        && user != ROOT
    {
        return Err(refuse(link.uid()));
    }
    match found(path, fs::metadata(path))? {
        Some(found) if found.uid() != user && user != ROOT && !is_owner_fixed(path, &found) => Err(refuse(found.uid())),
        _ => Ok(()),
    }
}

/// Whether the file system gives even this process's new files to that owner, as SMB and NFS with `all_squash` do.
fn is_owner_fixed(path: &Path, found: &Metadata) -> bool {
    let directory = if found.is_dir() {
        path
    } else {
        path.parent().unwrap_or(path)
    };
    let probe = tempfile::NamedTempFile::new_in(directory).and_then(|file| file.as_file().metadata());
    probe.is_ok_and(|probe| probe.uid() == found.uid() && probe.uid() != user())
}

/// The metadata, or `None` if the path does not exist.
fn found(path: &Path, looked_up: io::Result<Metadata>) -> Result<Option<Metadata>, Error> {
    match looked_up {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io("inspect", path)(error)),
    }
}

/// The two kinds of directories, see above.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DirKind {
    Configured,
    Created,
}

/// Whether root works on a directory of its own for a member of another user, who needs the group's permissions.
pub(super) fn is_shared_with_member(path: &Path, member: &Path) -> bool {
    crate::owner::Owner::of(member).is_some() && fs::metadata(path).is_ok_and(|found| found.uid() == ROOT)
}

/// Creates a directory with mode 0700, or restricts an existing one that belongs to a member. It does if `known` is
/// true or if `ours` accepts every name in it. Other directories, such as `/tmp`, keep their mode, and so do those of
/// root.
pub(super) fn create_dir(path: &Path, kind: DirKind, known: bool, ours: impl Fn(&str) -> bool) -> Result<(), Error> {
    let Some(found) = found(path, fs::metadata(path))? else {
        create_durably(path)?;
        // Some network file systems give all new files to one user, so check the owner.
        return check_owner(path);
    };
    let mode = found.permissions().mode() & 0o7777;
    if mode & OTHERS == 0 {
        return Ok(());
    }
    if found.uid() == ROOT && user() != ROOT {
        // With mode 0700 this process could not use root's directory either.
        warn_of_exchange(path, mode);
        return Ok(());
    }
    let shown = path.display();
    // A new file system has the directory `lost+found` at its root.
    if !known && !entries(path)?.iter().all(|name| name == "lost+found" || ours(name)) {
        warn!(path = %shown, mode = format_args!("{mode:o}"), "other users can access this directory; its mode is unchanged because it also holds other files");
        return Ok(());
    }
    match fs::set_permissions(path, Permissions::from_mode(0o700)) {
        Ok(()) => {
            warn!(path = %shown, mode = format_args!("{mode:o}"), "other users could access this directory; its mode is now 0700");
            Ok(())
        }
        // Root without the needed capability gets this error, and so do file systems with fixed modes.
        Err(error) if is_not_permitted(&error) && (kind == DirKind::Configured || is_harmless(&found)) => {
            warn!(path = %shown, mode = format_args!("{mode:o}"), %error, "other users can access this directory, and its mode can't be changed");
            warn_of_exchange(path, mode);
            Ok(())
        }
        Err(error) => Err(Error::io("restrict to 0700", path)(error)),
    }
}

fn warn_of_exchange(path: &Path, mode: u32) {
    if mode & WRITTEN_BY_OTHERS != 0 && mode & STICKY == 0 {
        warn!(path = %path.display(), mode = format_args!("{mode:o}"), "other users can rename files in this directory; its sticky bit would prevent that");
    }
}

/// For a mode that can't be changed. Only root gets this far with a file that another user could have put there. For anybody
/// else, the file system fixes the modes.
fn is_harmless(found: &Metadata) -> bool {
    found.mode() & WRITTEN_BY_OTHERS == 0 || user() != ROOT
}

fn is_not_permitted(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported
    )
}

/// Creates a directory and its missing parents, and syncs the parent of each, because a new directory survives a crash
/// only if its parent is synced.
fn create_durably(path: &Path) -> Result<(), Error> {
    let above = match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => return Ok(()),
    };
    if !above.exists() {
        create_durably(above)?;
    }
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        created => created.map_err(Error::io("create directory", path))?,
    }
    let synced = File::open(above).and_then(|above| above.sync_all());
    synced.map_err(Error::io("sync directory", above))
}

/// Restricts a file to mode 0600. It may not exist yet.
pub(super) fn restrict_file(path: &Path) -> Result<(), Error> {
    if !path.exists() {
        return Ok(());
    }
    check_owner(path)?;
    let mode = mode(path)?;
    if mode & OTHERS == 0 {
        return Ok(());
    }
    match fs::set_permissions(path, Permissions::from_mode(0o600)) {
        Ok(()) => {
            warn!(path = %path.display(), mode = format_args!("{mode:o}"), "other users could access this file; its mode is now 0600");
            Ok(())
        }
        Err(error) if is_not_permitted(&error) && fs::metadata(path).is_ok_and(|found| is_harmless(&found)) => {
            warn!(path = %path.display(), mode = format_args!("{mode:o}"), %error, "other users can access this file, and its mode can't be changed");
            Ok(())
        }
        Err(error) => Err(Error::io("restrict to 0600", path)(error)),
    }
}

/// Warns if other users can rename the data directory and put another one in its place. Only the owner of the parent
/// directory can prevent that.
pub(super) fn warn_of_parent(path: &Path) {
    let Some(parent) = fs::canonicalize(path)
        .ok()
        .and_then(|path| Some(path.parent()?.to_path_buf()))
    else {
        return;
    };
    let is_wide = |mode: u32| mode & WRITTEN_BY_OTHERS != 0 && mode & STICKY == 0;
    if let Ok(mode) = mode(&parent).map(|mode| mode & 0o7777)
        && is_wide(mode)
    {
        warn!(path = %parent.display(), mode = format_args!("{mode:o}"), "other users can rename the data directory, because they can write to its parent");
    }
}

fn mode(path: &Path) -> Result<u32, Error> {
    let metadata = fs::metadata(path).map_err(Error::io("inspect", path))?;
    Ok(metadata.permissions().mode() & 0o7777)
}
