//! etcd's files from before a switch. They are the way back for a member whose new cluster has given it nothing newer.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use anyhow::{Context, Result};
use quorate_etcdfile::wal::is_segment;
use quorate_os::atomic_file;

use super::swap::Swap;
use crate::dir::entries;
use crate::dir::small_file;
use crate::offline::sync_dir;

/// Has the suffix of the files' new names.
const FILE: &str = "member/converted-from";

pub fn record(root: &Path, suffix: &str) -> Result<()> {
    let path = root.join(FILE);
    atomic_file::replace(&path, suffix.as_bytes()).with_context(|| format!("write {}", path.display()))
}

/// `None` if the member in this data directory was not converted.
pub fn suffix(root: &Path) -> Result<Option<String>> {
    let content = small_file::read(&root.join(FILE))?;
    Ok(content.map(|suffix| String::from_utf8_lossy(&suffix).into_owned()))
}

/// Copies the files, because whatever is staged is deleted after an interruption.
pub fn stage(swap: &Swap, suffix: &str) -> Result<()> {
    let member = swap.staging().join("member");
    let [snap, wal] = ["snap", "wal"].map(|name| member.join(name));
    let kept_snap = swap.kept_member(suffix).join("snap");
    let kept_wal = swap.kept_log(suffix);
    let snapshots = entries(&kept_snap)?
        .into_iter()
        .filter(|name| name.ends_with(".snap") || name.ends_with(".snap.db"));
    let of_snap = snapshots
        .chain(["db".to_owned()])
        .map(|name| (kept_snap.join(&name), snap.join(name)));
    let segments = entries(&kept_wal)?.into_iter().filter(|name| is_segment(name));
    let of_wal: Vec<_> = segments.map(|name| (kept_wal.join(&name), wal.join(name))).collect();
    anyhow::ensure!(!of_wal.is_empty(), "{} has no log of etcd", kept_wal.display());
    let copies: Vec<_> = of_snap.chain(of_wal).collect();
    let sizes = copies
        .iter()
        .map(|(from, _)| from.metadata().map_or(0, |file| file.len()));
    swap.check_space(sizes.sum())?;
    for dir in [&snap, &wal] {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        created.with_context(|| format!("create {}", dir.display()))?;
    }
    copies.iter().try_for_each(|(from, to)| copy(from, to))?;
    [&snap, &wal, &member, swap.staging()]
        .into_iter()
        .try_for_each(sync_dir)
}

/// The caller syncs the directory.
pub fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = fs::copy(from, to).and_then(|_| File::open(to)?.sync_all());
    copied.with_context(|| format!("copy {} to {}", from.display(), to.display()))
}
