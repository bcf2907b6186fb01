//! Where a member's directories really are, because a swap renames `member/` with all that is in it.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::dir::Paths;

/// The same paths, in which a log inside `member/` begins with that path, however `--wal-dir` spells it.
pub fn normalized(paths: &Paths) -> Paths {
    match resolved(&paths.wal).strip_prefix(resolved(&paths.member)) {
        Ok(inside) if !paths.wal.starts_with(&paths.member) => {
            Paths::new(&paths.root, Some(&paths.member.join(inside)))
        }
        _ => paths.clone(),
    }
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
        !(paths.wal.starts_with(&paths.member) && paths.wal.is_symlink()),
        "{} is a link, so the new log would leave its disk: name the link's target with --wal-dir",
        paths.wal.display()
    );
    Ok(())
}
