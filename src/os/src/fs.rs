//! File operations of the log and the store: overwriting in place, direct I/O, holes, preallocation, and freeing
//! removed files gradually.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::{Duration, Instant};

use crate::sys;

/// Switches copy-on-write off for an empty file. Otherwise a file system like btrfs needs new space for each write, and
/// may report as late as at the sync that there is none. Other file systems refuse the flag, so errors are ignored.
pub fn write_in_place(file: &File) {
    let _ = sys::disable_copy_on_write(file);
}

/// Whether the file is copied on write although [`write_in_place`] could have prevented that. Only btrfs has such
/// files.
pub fn is_copied_on_write(file: &File) -> io::Result<bool> {
    sys::is_copied_on_write(file)
}

/// Opens an existing file for aligned writes that bypass the page cache. If this fails, use ordinary writes.
pub fn open_direct(path: &Path) -> io::Result<File> {
    sys::open_direct(path)
}

/// Reads what the device has, and leaves the page cache as it is. A file system without direct I/O gets an ordinary read.
pub fn read_past_cache(file: &File, offset: u64, out: &mut [u8]) -> io::Result<()> {
    match sys::read_direct(file, offset, out) {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
            file.read_exact_at(out, offset)
        }
        result => result,
    }
}

/// Makes a range inside the file read as zeros. Punches a hole where that is possible, and writes zeros elsewhere.
pub fn zero_range(file: &File, offset: u64, len: u64) -> io::Result<()> {
    sys::zero_range(file, offset, len)
}

/// Gives the blocks of a range back to the volume. The fallback returns [`io::ErrorKind::Unsupported`].
pub fn punch_hole(file: &File, offset: u64, len: u64) -> io::Result<()> {
    sys::punch_hole(file, offset, len)
}

/// Allocates blocks for a range, and extends the file if needed. The range must hold no data, because the fallback
/// writes zeros.
pub fn allocate(file: &File, offset: u64, len: u64) -> io::Result<()> {
    sys::allocate(file, offset, len)
}

/// Sends the dirty pages of a range to the device, and waits for it. That makes nothing durable, but keeps a later sync
/// short. The fallback does nothing.
pub fn write_back(file: &File, offset: u64, len: u64) -> io::Result<()> {
    sys::write_back(file, offset, len)
}

/// The first offset from `offset` on that is not known to lie in a hole. `None` at the end of the file.
pub fn next_data(file: &File, offset: u64) -> Option<u64> {
    sys::next_data(file, offset)
}

/// Drops the file's clean pages from the page cache. The fallback returns [`io::ErrorKind::Unsupported`].
pub fn evict_from_cache(file: &File) -> io::Result<()> {
    sys::evict_from_cache(file)
}

/// The space that is left for unprivileged users. `None` if the file system does not report it.
pub fn free_bytes(path: &Path) -> Option<u64> {
    available(&rustix::fs::statvfs(path).ok()?)
}

/// The size of the volume on which `path` is, or would be created. `None` if the file system does not report it.
pub fn volume_bytes(path: &Path) -> Option<u64> {
    let path = std::path::absolute(path).ok()?;
    let volume = path.ancestors().find_map(|path| rustix::fs::statvfs(path).ok())?;
    (volume.f_blocks > 0).then(|| volume.f_blocks.saturating_mul(volume.f_frsize))
}

/// Like [`free_bytes`], for the volume of an open file.
pub fn free_bytes_beside(file: &File) -> Option<u64> {
    available(&rustix::fs::fstatvfs(file).ok()?)
}

fn available(volume: &rustix::fs::StatVfs) -> Option<u64> {
    (volume.f_blocks > 0).then(|| volume.f_bavail.saturating_mul(volume.f_frsize))
}

/// Whether `path` is known to be on a tmpfs.
pub fn is_tmpfs(path: &Path) -> bool {
    sys::is_tmpfs(path)
}

/// Whether a file system is mounted at `path`. A link is none. The fallback misses a bind mount within one file system.
pub fn is_mount_point(path: &Path) -> bool {
    sys::is_mount_point(path)
}

/// A file without a name is freed in pieces of this size. While the kernel frees a piece it holds the journal of ext4,
/// and all syncs on the file system wait for the journal. With a file of 1 GiB freed at once, that takes more than a
/// second, with one of 64 MiB up to 0.2 s, and with pieces of 8 MiB still up to 0.13 s.
const FREE_STEP_BYTES: u64 = 1 << 20;

/// Removes a file that is not read any more, and frees it as [`free`] does.
pub fn discard(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path);
    fs::remove_file(path)?;
    if let Ok(file) = file {
        free(file);
    }
    Ok(())
}

/// Frees a file without a name, on a thread of its own. Does nothing to a file that has one.
pub fn free(file: File) {
    let Ok(stat) = file.metadata() else { return };
    if stat.nlink() > 0 || stat.len() <= FREE_STEP_BYTES {
        return;
    }
    let free = move || truncate_gradually(&file);
    // If the thread can't be started, the kernel frees the file at once.
    let _ = std::thread::Builder::new().name("free".into()).spawn(free);
}

/// Cuts pieces off the end. After each one it sleeps four times as long as the cut took, because a cut that discards
/// blocks on the device also delays the syncs of others.
pub fn truncate_gradually(file: &File) {
    let mut len = file.metadata().map_or(0, |stat| stat.len());
    while len > FREE_STEP_BYTES {
        len -= FREE_STEP_BYTES;
        let start = Instant::now();
        if file.set_len(len).is_err() {
            return;
        }
        std::thread::sleep((4 * start.elapsed()).max(Duration::from_millis(1)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_file_is_freed_in_parts_once_it_has_no_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("large");
        let file = File::create(&path).unwrap();
        file.set_len(5 * FREE_STEP_BYTES).unwrap();
        free(file.try_clone().unwrap());
        std::thread::sleep(Duration::from_millis(20));
        assert_eq!(file.metadata().unwrap().len(), 5 * FREE_STEP_BYTES, "it has a name");
        discard(&path).unwrap();
        assert!(!path.exists());
        let start = Instant::now();
        while file.metadata().unwrap().len() > FREE_STEP_BYTES {
            assert!(start.elapsed() < Duration::from_secs(60), "it is as long as it was");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
