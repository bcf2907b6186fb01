//! The backend file in a real file system, with the reserve file and the unfinished new file beside it.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_os::fs::write_in_place;

use super::{Disk, Location, RELEASE_BYTES};
use crate::backend::Error;

/// `st_blocks` counts in these, whatever the file system's block size is.
const STAT_BLOCK: u64 = 512;

#[derive(Debug)]
pub struct FileDisk {
    file: File,
    /// The same file, opened for writes past the page cache while it is being filled.
    direct: Mutex<Option<File>>,
    reserve: Mutex<Option<File>>,
    reserved: AtomicU64,
}

impl FileDisk {
    /// Opens the file and locks it against other processes.
    fn open(path: &Path, new: bool) -> Result<Arc<Self>, Error> {
        let open = OpenOptions::new()
            .read(true)
            .write(true)
            .create(new)
            .truncate(false)
            .mode(0o600)
            .open(path);
        let file = open.map_err(failed("open backend file", path))?;
        match file.try_lock() {
            Ok(()) => (),
            Err(TryLockError::WouldBlock) => return Err(Error::InUse { path: path.to_owned() }),
            Err(TryLockError::Error(source)) => return Err(failed("lock backend file", path)(source)),
        }
        if new {
            // Drops what an interrupted attempt has written.
            file.set_len(0).map_err(failed("empty backend file", path))?;
            write_in_place(&file);
        }
        Ok(Arc::new(Self {
            file,
            direct: Mutex::default(),
            reserve: Mutex::default(),
            reserved: AtomicU64::new(0),
        }))
    }

    /// Opens the file for direct writes. On a file system without them, ordinary writes are used.
    fn open_direct(&self, path: &Path) {
        *self.direct.lock() = quorate_os::fs::open_direct(path).ok();
    }

    fn open_reserve(&self, path: &Path) -> Result<(), Error> {
        let open = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path);
        let reserve = open.map_err(failed("open reserve file", path))?;
        let stat = reserve.metadata().map_err(failed("stat reserve file", path))?;
        self.reserved
            .store(stat.len().min(stat.blocks() * STAT_BLOCK), Ordering::Release);
        *self.reserve.lock() = Some(reserve);
        Ok(())
    }

    /// Moves the reserve from the replaced file to this one.
    fn take_reserve_of(&self, other: &Self) {
        let reserve = other.reserve.lock().take();
        self.reserved
            .store(other.reserved.swap(0, Ordering::AcqRel), Ordering::Release);
        *self.reserve.lock() = reserve;
    }
}

impl Drop for FileDisk {
    /// Frees a file that was replaced, when its last reader has closed it.
    fn drop(&mut self) {
        if let Ok(file) = self.file.try_clone() {
            quorate_os::fs::free(file);
        }
    }
}

/// A path, with the reserve (`<name>.reserve`) and the unfinished new file (`<name>.incoming`) beside it.
#[derive(Debug)]
pub struct FileLocation {
    path: PathBuf,
    files: Mutex<Files>,
}

/// Weak references, because the backends own the open files.
#[derive(Debug, Default)]
struct Files {
    current: Weak<FileDisk>,
    incoming: Weak<FileDisk>,
}

impl FileLocation {
    pub fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            files: Mutex::default(),
        }
    }

    /// Gives a piece of the reserve of a closed store back to the volume. False if none was left.
    pub fn release_reserve(&self) -> bool {
        let release = || -> io::Result<bool> {
            let reserve = OpenOptions::new().write(true).open(self.reserve_path())?;
            let len = reserve.metadata()?.len();
            reserve.set_len(len.saturating_sub(RELEASE_BYTES))?;
            reserve.sync_all()?;
            Ok(len > 0)
        };
        release().unwrap_or(false)
    }

    fn incoming_path(&self) -> PathBuf {
        with_suffix(&self.path, ".incoming")
    }

    fn reserve_path(&self) -> PathBuf {
        with_suffix(&self.path, ".reserve")
    }

    fn sync_directory(&self) -> Result<(), Error> {
        let directory = self
            .path
            .parent()
            .filter(|directory| !directory.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        let synced = File::open(directory).and_then(|directory| directory.sync_all());
        synced.map_err(failed("sync the folder of backend file", &self.path))
    }
}

impl Location for FileLocation {
    fn current(&self) -> Result<Option<Arc<dyn Disk>>, Error> {
        let path = &self.path;
        if !path.try_exists().map_err(failed("look for backend file", path))? {
            return Ok(None);
        }
        let disk = FileDisk::open(path, false)?;
        disk.open_reserve(&self.reserve_path())?;
        // A new file that a crash has left unfinished. No other process can be writing it, because the current file is
        // locked.
        self.discard();
        self.files.lock().current = Arc::downgrade(&disk);
        Ok(Some(disk))
    }

    fn incoming(&self) -> Result<Arc<dyn Disk>, Error> {
        let path = self.incoming_path();
        let disk = FileDisk::open(&path, true)?;
        disk.open_direct(&path);
        self.files.lock().incoming = Arc::downgrade(&disk);
        Ok(disk)
    }

    fn adopt(&self) -> Result<(), Error> {
        let mut files = self.files.lock();
        let path = &self.path;
        let not_found = || failed("name new backend file", path)(io::ErrorKind::NotFound.into());
        let disk = files.incoming.upgrade().ok_or_else(not_found)?;
        disk.direct.lock().take();
        // Synced before the rename, or a power loss could leave an incomplete file under the final name.
        disk.file.sync_all().map_err(failed("sync new backend file", path))?;
        std::fs::rename(self.incoming_path(), path).map_err(failed("name new backend file", path))?;
        self.sync_directory()?;
        match files.current.upgrade() {
            Some(old) => disk.take_reserve_of(&old),
            None => disk.open_reserve(&self.reserve_path())?,
        }
        *files = Files {
            current: Arc::downgrade(&disk),
            incoming: Weak::new(),
        };
        Ok(())
    }

    fn discard(&self) {
        // If this fails, the file takes space until the next `incoming` empties it.
        let _ = std::fs::remove_file(self.incoming_path());
    }
}

/// Files without a name and without a reserve, for a store that must leave nothing behind, even if it is killed. Clones
/// share the files.
#[derive(Clone, Debug)]
pub struct UnnamedLocation {
    /// Each file has this path for a moment.
    path: PathBuf,
    files: Arc<Mutex<UnnamedFiles>>,
}

#[derive(Debug, Default)]
struct UnnamedFiles {
    current: Option<Arc<FileDisk>>,
    incoming: Option<Arc<FileDisk>>,
}

impl UnnamedLocation {
    pub fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            files: Arc::default(),
        }
    }

    /// Frees the files of the closed store gradually. The end of the process would free them at once, which delays the
    /// syncs of other processes.
    pub fn free(self) {
        let UnnamedFiles { current, incoming } = std::mem::take(&mut *self.files.lock());
        for disk in current.into_iter().chain(incoming) {
            quorate_os::fs::truncate_gradually(&disk.file);
        }
    }
}

impl Location for UnnamedLocation {
    fn current(&self) -> Result<Option<Arc<dyn Disk>>, Error> {
        Ok(self.files.lock().current.clone().map(|disk| disk as _))
    }

    fn incoming(&self) -> Result<Arc<dyn Disk>, Error> {
        let disk = FileDisk::open(&self.path, true)?;
        disk.open_direct(&self.path);
        std::fs::remove_file(&self.path).map_err(failed("unlink backend file", &self.path))?;
        self.files.lock().incoming = Some(disk.clone());
        Ok(disk)
    }

    fn adopt(&self) -> Result<(), Error> {
        let mut files = self.files.lock();
        let disk = files.incoming.take().ok_or(Error::Closed)?;
        disk.direct.lock().take();
        files.current = Some(disk);
        Ok(())
    }

    fn discard(&self) {
        self.files.lock().incoming = None;
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn failed(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::File {
        doing,
        path: path.to_owned(),
        source: Arc::new(source),
    }
}

impl Disk for FileDisk {
    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(out, offset)
    }

    fn read_past_cache(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        quorate_os::fs::read_past_cache(&self.file, offset, out)
    }

    fn warm(&self, offset: u64, buffer: &mut [u8]) -> Option<u64> {
        // A hole would fill the cache with zeros, and redb may leave half of the file unwritten.
        let first = quorate_os::fs::next_data(&self.file, offset)?;
        let len = self.file.read_at(buffer, first).ok()?;
        (len > 0).then_some(first + len as u64)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file.write_all_at(data, offset)
    }

    fn write_past_cache(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut direct = self.direct.lock();
        if let Some(file) = &*direct {
            match file.write_all_at(data, offset) {
                // Some file systems accept `O_DIRECT` when a file is opened, and then refuse such writes. Use ordinary
                // ones from now on.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => *direct = None,
                result => return result,
            }
        }
        drop(direct);
        self.write(offset, data)
    }

    fn write_through_cache(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.write(offset, data)?;
        quorate_os::fs::write_back(&self.file, offset, data.len() as u64)
    }

    fn clear(&self, offset: u64, len: u64) -> io::Result<()> {
        // Punching a hole does not make a file longer.
        let end = offset + len;
        if self.size()? < end {
            self.file.set_len(end)?;
        }
        quorate_os::fs::zero_range(&self.file, offset, len)
    }

    fn trim(&self, range: Range<u64>) -> io::Result<bool> {
        let Some(first) = quorate_os::fs::next_data(&self.file, range.start).filter(|first| *first < range.end) else {
            return Ok(false);
        };
        quorate_os::fs::punch_hole(&self.file, first, range.end - first).map(|()| true)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn allocated(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.blocks() * STAT_BLOCK)
    }

    fn available(&self) -> Option<u64> {
        quorate_os::fs::free_bytes_beside(&self.file)
    }

    fn reserved(&self) -> u64 {
        self.reserved.load(Ordering::Acquire)
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        let reserve = self.reserve.lock();
        let Some(reserve) = &*reserve else {
            // Only the current file has a reserve.
            return if bytes == 0 {
                Ok(())
            } else {
                Err(io::ErrorKind::Unsupported.into())
            };
        };
        let now = self.reserved();
        if bytes > now {
            if let Err(error) = preallocate(reserve, now, bytes) {
                // A partial reserve would only keep the disk full.
                let _ = reserve.set_len(now);
                return Err(error);
            }
        } else {
            reserve.set_len(bytes)?;
        }
        self.reserved.store(bytes, Ordering::Release);
        Ok(())
    }
}

/// Allocates the reserve in the pieces in which it is released later, because btrfs frees the blocks of one call only
/// together.
fn preallocate(file: &File, from: u64, to: u64) -> io::Result<()> {
    let mut at = from;
    while at < to {
        let len = (to - at).min(RELEASE_BYTES);
        quorate_os::fs::allocate(file, at, len)?;
        at += len;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If the file system refuses a direct write, as it does for an odd length, the data is written through the page
    /// cache.
    #[test]
    fn what_is_written_past_the_cache_is_read_back() {
        const BLOCK: usize = 4096;
        let directory = tempfile::tempdir().unwrap();
        let location = FileLocation::new(&directory.path().join("backend"));
        let disk = location.incoming().unwrap();
        let file = location.files.lock().incoming.upgrade().unwrap();
        let is_direct = || file.direct.lock().is_some();
        let has_direct = quorate_os::fs::open_direct(&location.incoming_path()).is_ok();
        assert_eq!(is_direct(), has_direct);
        let memory = vec![7; 4 * BLOCK];
        let begin = memory.as_ptr().align_offset(BLOCK);
        let blocks = &memory[begin..][..2 * BLOCK];
        let mut out = vec![0; 2 * BLOCK];
        for (offset, len) in [(0, 2 * BLOCK), (BLOCK, 100), (4 * BLOCK, 2 * BLOCK)] {
            disk.write_past_cache(offset as u64, &blocks[..len]).unwrap();
            disk.read(offset as u64, &mut out[..len]).unwrap();
            assert_eq!(out[..len], blocks[..len], "{len} at {offset}");
            out.fill(0);
            assert_eq!(is_direct(), has_direct && offset == 0, "after {len} at {offset}");
        }
        disk.sync().unwrap();
        location.adopt().unwrap();
        assert_eq!(
            std::fs::read(directory.path().join("backend")).unwrap().len(),
            6 * BLOCK
        );
    }
}
