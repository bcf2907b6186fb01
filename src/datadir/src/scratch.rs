//! A private directory for temporary copies of data.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::Context;

/// A directory for copies. Dropping it removes it.
pub struct Scratch(PathBuf);

impl Scratch {
    /// Creates the directory. One that an interrupted call has left is removed first.
    pub fn new(path: &Path) -> anyhow::Result<Self> {
        let scratch = Self(path.to_owned());
        let _ = fs::remove_dir_all(path);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).with_context(|| format!("create {}", parent.display()))?;
        }
        // Only for this user, because it will have all keys. It fails if another user has created the directory
        // meanwhile.
        let made = fs::DirBuilder::new().mode(0o700).create(path);
        made.with_context(|| format!("create {}", path.display()))?;
        Ok(scratch)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // What remains is removed by the next use of the same place.
        let _ = fs::remove_dir_all(&self.0);
    }
}
