//! `member/new-history`: these data may lack writes that clients have seen. The member serves only after its cluster has
//! jumped past the revision in this file.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context;
use quorate_os::atomic_file;

pub(crate) fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("member/new-history")
}

/// `revision` is that of the data.
pub fn mark(data_dir: &Path, revision: i64) -> anyhow::Result<()> {
    let path = path(data_dir);
    let written = atomic_file::replace(&path, format!("{revision}\n").as_bytes());
    written.with_context(|| format!("write {}", path.display()))
}

/// The revision that [`mark`] has recorded, until [`clear`].
pub fn marked(data_dir: &Path) -> anyhow::Result<Option<i64>> {
    let path = path(data_dir);
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.with_context(|| format!("read {}", path.display()))?,
    };
    let corrupt = || format!("{} is corrupt: restore this member again", path.display());
    text.trim().parse().map(Some).with_context(corrupt)
}

pub fn clear(data_dir: &Path) -> anyhow::Result<()> {
    let path = path(data_dir);
    atomic_file::remove(&path).with_context(|| format!("remove {}", path.display()))
}
