//! Gives the files that root creates in a data directory to the user who runs the member, because a member refuses
//! files of another user.
//!
//! That user controls the directory. So the walk follows no symbolic link and skips files with several names: either
//! could lead to a file of root elsewhere.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::{fmt, io};

use anyhow::Context;
use rustix::fs::{Dir, Mode, OFlags, openat};
use rustix::io::Errno;

/// A user other than root, with a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    user: u32,
    group: u32,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "user {} and group {}", self.user, self.group)
    }
}

impl Owner {
    /// The owner of `path`, if this process runs as root and the owner is another user.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let found = fs::metadata(path).ok()?;
        let user = found.uid();
        let group = found.gid();
        (rustix::process::geteuid().is_root() && user != 0).then_some(Self { user, group })
    }

    /// Changes the owner of all files and directories of root at `path` and below it, durably.
    pub(crate) fn chown(self, path: &Path) -> anyhow::Result<()> {
        let mut change = |file: &File, _: &Path| {
            fchown(file, Some(self.user), Some(self.group))?;
            file.sync_all()
        };
        walk(path, &mut change).with_context(|| format!("give {} to {self}", path.display()))
    }
}

/// The files and directories that [`Owner::chown`] would change.
pub(crate) fn files_of_root(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut note = |_: &File, path: &Path| {
        found.push(path.to_owned());
        Ok(())
    };
    walk(path, &mut note).with_context(|| format!("list {}", path.display()))?;
    Ok(found)
}

/// The outermost directory that creating `path` would create. `None` if `path` exists.
pub(crate) fn first_missing(path: &Path) -> Option<PathBuf> {
    // After `..` a missing path can name a directory that exists.
    let missing = path
        .ancestors()
        .take_while(|dir| dir.file_name().is_some() && !dir.exists());
    let is_plain = |dir: &&Path| {
        dir.parent()
            .is_some_and(|above| above.as_os_str().is_empty() || above.exists())
    };
    missing.last().filter(is_plain).map(Path::to_owned)
}

type Visit<'a> = dyn FnMut(&File, &Path) -> io::Result<()> + 'a;

fn walk(path: &Path, visit: &mut Visit<'_>) -> io::Result<()> {
    walk_at(rustix::fs::CWD, path.as_os_str(), path, visit)
}

fn walk_at(parent: BorrowedFd<'_>, name: &OsStr, path: &Path, visit: &mut Visit<'_>) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match openat(parent, name, flags, Mode::empty()) {
        // Missing, a symbolic link, or a socket.
        Err(Errno::NOENT | Errno::LOOP | Errno::NXIO) => return Ok(()),
        opened => File::from(opened?),
    };
    let found = file.metadata()?;
    if found.is_dir() {
        for entry in Dir::read_from(&file)? {
            let entry = entry?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name != "." && name != ".." && name != "lost+found" {
                walk_at(file.as_fd(), name, &path.join(name), visit)?;
            }
        }
    }
    if found.uid() == 0 && (found.is_dir() || found.is_file() && found.nlink() == 1) {
        visit(&file, path)?;
    }
    Ok(())
}
