//! What a backup in a directory needs besides `object_store`: private modes, synced parents and a lock.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use object_store::local::LocalFileSystem;

use crate::headers::{BASE_DATA, BASES, SEGMENTS};
use crate::{Error, Result};

const PARTS: [&str; 3] = [SEGMENTS, BASES, BASE_DATA];

pub fn open(directory: &Path, create: bool) -> Result<LocalFileSystem> {
    if create {
        create_durably(directory).map_err(failure("create", directory))?;
    }
    fs::read_dir(directory).map_err(failure("open", directory))?;
    let files = LocalFileSystem::new_with_prefix(directory).map_err(Error::unavailable)?;
    Ok(files.with_fsync(true))
}

/// The parts get their own mode, because the directory may have been there before, and be open to all.
pub fn create_parts(directory: &Path) -> Result<()> {
    let created = PARTS.iter().try_for_each(|name| create_durably(&directory.join(name)));
    created.map_err(failure("create", directory))
}

/// Excludes other writers while the file is open, and removes what a killed one has left. `None` on a file system
/// without locks.
pub fn lock(directory: &Path) -> Result<Option<File>> {
    let lock = File::create(directory.join("lock")).map_err(failure("lock", directory))?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(Error::other_writer(directory.display())),
        Err(TryLockError::Error(_)) => return Ok(None),
    }
    remove_unfinished(directory).map_err(failure("clean", directory))?;
    Ok(Some(lock))
}

fn remove_unfinished(directory: &Path) -> io::Result<()> {
    for name in PARTS {
        for entry in fs::read_dir(directory.join(name))? {
            let path = entry?.path();
            // `object_store` writes `NAME#1` and renames it.
            let suffix = path.to_str().and_then(|path| path.rsplit_once('#'));
            if suffix.is_some_and(|(_, number)| number.parse::<u32>().is_ok()) {
                fs::remove_file(path)?;
            }
        }
    }
    Ok(())
}

/// Creates a directory and its missing parents. A new directory survives a power cut only if its parent is synced.
fn create_durably(directory: &Path) -> io::Result<()> {
    let directory = std::path::absolute(directory)?;
    let missing = directory.ancestors().take_while(|path| !path.exists()).count();
    // Only for this user, because a backup has all keys and password hashes.
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
    let mut parents = directory.ancestors().skip(1).take(missing);
    parents.try_for_each(|parent| File::open(parent)?.sync_all())
}

fn failure(verb: &str, directory: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::Unavailable(format!("{verb} {}: {error}", directory.display()))
}
