//! Where a member's directories really are, because a swap renames `member/` with all that is in it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::dir::Paths;

/// The same paths, in which a log inside `member/` begins with that path, however `--wal-dir` spells it. A log behind a
/// [link](log_link) is like one in a `--wal-dir`.
pub fn normalized(paths: &Paths) -> Paths {
    if log_link(paths).is_some() {
        return Paths::new(&paths.root, Some(&resolved(&paths.wal)));
    }
    match resolved(&paths.wal).strip_prefix(resolved(&paths.member)) {
        Ok(inside) if !paths.wal.starts_with(&paths.member) => {
            Paths::new(&paths.root, Some(&paths.member.join(inside)))
        }
        _ => paths.clone(),
    }
}

/// The name in `member/` of a link that keeps the log on another disk.
pub fn log_link(paths: &Paths) -> Option<OsString> {
    let member = resolved(&paths.member);
    let is_in_member = paths.wal.parent().is_some_and(|parent| resolved(parent) == member);
    let leads_out = paths.wal.is_symlink() && !resolved(&paths.wal).starts_with(&member);
    paths
        .wal
        .file_name()
        .filter(|_| is_in_member && leads_out)
        .map(Into::into)
}

/// Resolves the part that exists, because `member/` is missing in the middle of a swap.
fn resolved(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolve = |ancestor: &Path| Some(ancestor.canonicalize().ok()?.join(path.strip_prefix(ancestor).ok()?));
    path.ancestors().find_map(resolve).unwrap_or_else(|| path.clone())
}

/// A mount point can't be renamed. One inside `member/` would hide the new files when it is mounted again.
pub fn refuse_mounts(paths: &Paths) -> Result<()> {
    let whole = "mount the volume at the data directory instead";
    let log = "mount it outside of member/, and name it with --wal-dir";
    let snap = paths.member.join("snap");
    for (dir, advice) in [(&paths.member, whole), (&snap, whole), (&paths.wal, log)] {
        let is_moved = dir.starts_with(&paths.member);
        ensure!(
            !(is_moved && quorate_os::fs::is_mount_point(dir)),
            "{} is a mount point, so it can't be put aside: {advice}",
            dir.display()
        );
    }
    ensure!(
        !paths.wal.is_symlink() || paths.wal.exists(),
        "the link {} leads nowhere: mount the disk of the log",
        paths.wal.display()
    );
    Ok(())
}
