//! The traits through which the log uses a file system, and the guarantees that it relies on.
//!
//! [`RealDisk`] uses files and `fdatasync`. The feature `testing` adds a disk in memory with injected faults, and
//! `conformance`, a test suite that both disks pass. The disk in memory can also hold a page-oriented store, because
//! its files can be read, written and resized at any offset.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

#[cfg(any(test, feature = "testing"))]
pub mod conformance;
#[cfg(any(test, feature = "testing"))]
mod faulty;
mod real;

#[cfg(any(test, feature = "testing"))]
pub use faulty::{FaultyDisk, Tear};
pub use real::RealDisk;

/// A file system. Only the user of the disk changes files below its directory.
///
/// This process sees created, renamed and removed files at once. These changes survive power loss once
/// [`sync_dir`](Disk::sync_dir) on the directory has returned `Ok`. Until then a power loss may undo them, the latest
/// first.
pub trait Disk: fmt::Debug + Send + Sync + 'static {
    /// Creates the directory and its parents, readable by the owner only. Succeeds if it exists.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// File names (not directories) in `dir`, in no order. Names that are not UTF-8 are left out.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Creates an empty file, readable and writable by the owner only; `AlreadyExists` if there is one. If the file
    /// system supports it, overwriting the file's bytes later takes no new space.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Opens an existing file for reading and writing; `NotFound` if there is none.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Opens an existing file for reading only. Attempts to change it fail.
    fn open_read(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Whether overwriting this file takes new space, although it would not for a newly created file.
    fn is_copied_on_write(&self, path: &Path) -> io::Result<bool> {
        let _ = path;
        Ok(false)
    }
    /// Free space for files in `dir`. This is a hint: other programs use the same space, and it may ignore quotas.
    fn free_bytes(&self, dir: &Path) -> io::Result<u64>;
    /// Replaces `to` if it exists. An open file stays open.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// An open file stays usable.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Removes a large file whose content is not needed any more. An open file may lose its content, too. The space may
    /// be freed later.
    fn discard(&self, path: &Path) -> io::Result<()> {
        self.remove(path)
    }
    /// Once this returns `Ok`, every earlier change of names in `dir` survives power loss.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
}

/// An open file. All calls take offsets, so threads can share one handle.
pub trait File: fmt::Debug + Send + Sync + 'static {
    fn len(&self) -> io::Result<u64>;

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Shortens the file, or lengthens it with zeros. Durable after [`sync`](File::sync).
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Lengthens an empty file with zeros, and takes their space on the disk. Durable after [`sync`](File::sync).
    fn allocate(&self, len: u64) -> io::Result<()> {
        self.set_len(len)
    }

    /// Fills `buf` from `offset`; `UnexpectedEof` if the file ends too early. Sees every earlier write, synced or not.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()>;

    /// Like [`read_at`](File::read_at), but from the device, whose bytes may differ from those in the page cache.
    fn read_past_cache(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_at(buf, offset)
    }

    /// Writes all of `bytes` at `offset`, and lengthens the file if needed. Nothing is durable yet: a power loss may
    /// keep some of the written sectors and lose others. After an error, any part may have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Once this returns `Ok`, every earlier write and change of length survives power loss. After an error, unsynced
    /// data may never become durable, even if a later call returns `Ok`: it must be written again.
    fn sync(&self) -> io::Result<()>;
}
