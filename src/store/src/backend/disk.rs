//! The storage below redb: the file, its checksums, and what happens when the disk is full.
//!
//! ```text
//! redb ── Checksummed (a CRC for every page) ── WaitingDisk (space) ── Disk: FileDisk, or a faulty one in tests
//! ```
//!
//! redb takes any error of its storage as final and serves nothing afterwards. A full disk must not end that way, so
//! [`WaitingDisk`] stands between. It keeps a *reserve* of allocated blocks beside the file. When a write finds no
//! space, it releases a piece of the reserve and retries. When the reserve is used up, it blocks the write until there
//! is space. Only the backend thread writes, so only that thread waits; Views read on. [`quorate_room::volume`]
//! says who may use the reserve. A store with many keys also keeps free space for their tombstones, see
//! [`Backend::keep_room_for`](super::Backend::keep_room_for). A failed sync is never retried: the error is returned and is final.
//!
//! While a new file is being filled, [`BulkWriter`] stands between WaitingDisk and Disk. It turns many small writes
//! into few large ones.

mod bulk_writer;
mod checksummed;
mod file;
mod free_pages;
mod layout;
pub(super) mod trees;

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::damage::KnownDamage;
use super::{Error, Observer};

pub(super) use bulk_writer::BulkWriter;
pub(super) use checksummed::{Checksummed, check_superblock, write_format};
pub use file::{FileDisk, FileLocation, UnnamedLocation};
pub(super) use free_pages::Trimmed;

/// One growing array of bytes with a reserve of space beside it.
pub trait Disk: std::fmt::Debug + Send + Sync + 'static {
    fn size(&self) -> io::Result<u64>;
    /// Fills `out` from `offset`. Reading beyond the end is an error.
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
    /// Like [`Disk::read`], but from the device, whose bytes may differ from those in the page cache.
    fn read_past_cache(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.read(offset, out)
    }
    /// Reads the first data from `offset` on into the page cache, at most as much as `buffer` holds. Returns the offset
    /// behind them. `None` at the end, after an error, and for a disk without a cache.
    fn warm(&self, _offset: u64, _buffer: &mut [u8]) -> Option<u64> {
        None
    }
    /// Added bytes read as zeros. Nothing is durable before the next sync.
    fn set_len(&self, len: u64) -> io::Result<()>;
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Like [`Disk::write`], for large data that is not read soon. It should neither fill the page cache nor delay the
    /// next sync. Offset, length and the address of the data are multiples of 4096.
    fn write_past_cache(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.write(offset, data)
    }
    /// Like [`Disk::write`], for large data that is read soon. It should not delay the next sync.
    fn write_through_cache(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.write(offset, data)
    }
    /// Replaces a range by zeros. Its blocks may be given back to the disk.
    fn clear(&self, offset: u64, len: u64) -> io::Result<()>;
    /// Gives the blocks of a range back to the volume, if that is possible. Each of its bytes stays or becomes zero, and the length
    /// of the array stays. Returns false if it has given nothing back.
    fn trim(&self, _range: Range<u64>) -> io::Result<bool> {
        Ok(false)
    }
    /// Once this returns `Ok`, every earlier write and change of length survives power loss.
    fn sync(&self) -> io::Result<()>;
    /// Bytes that the array occupies on the disk.
    fn allocated(&self) -> io::Result<u64>;
    /// The free space of the volume, if it is known.
    fn available(&self) -> Option<u64> {
        None
    }
    /// Current size of the reserve in bytes.
    fn reserved(&self) -> u64;
    /// Changes the reserve to this size. Shrinking it gives space back to the disk.
    fn reserve(&self, bytes: u64) -> io::Result<()>;
}

/// Reads a [`Disk`] for a check of its bytes.
#[derive(Clone, Copy)]
pub(super) struct Reader<'d> {
    pub disk: &'d dyn Disk,
    pub skips_cache: bool,
}

impl Reader<'_> {
    fn read(self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if self.skips_cache {
            self.disk.read_past_cache(offset, out)
        } else {
            self.disk.read(offset, out)
        }
    }
}

/// The directory entry of the backend file, and of a new file that is created to replace it.
pub trait Location: std::fmt::Debug + Send + Sync + 'static {
    /// Opens the current file, if there is one. Removes unfinished new files.
    fn current(&self) -> Result<Option<Arc<dyn Disk>>, Error>;
    /// Creates an empty new file, without a reserve. There can be only one at a time.
    fn incoming(&self) -> Result<Arc<dyn Disk>, Error>;
    /// Replaces the current file by the last one from [`Location::incoming`], which must have been synced and gets the
    /// reserve. Once this returns `Ok`, that survives power loss. After an error or a crash, the current file is the
    /// old one or the new one.
    fn adopt(&self) -> Result<(), Error>;
    /// Removes the file from `incoming`, unless it has become the current one.
    fn discard(&self);
}

/// The state of disk space, shared with the handle.
#[derive(Default)]
pub(super) struct Space {
    full: AtomicBool,
    stalled: AtomicBool,
    /// Held while the reserve changes its size, because the log and a defragmentation draw on it too.
    resizing: Mutex<()>,
    observer: OnceLock<Arc<dyn Observer>>,
    is_stopping: Mutex<bool>,
    stopped: Condvar,
}

impl std::fmt::Debug for Space {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Space").finish_non_exhaustive()
    }
}

impl Space {
    /// True while the reserve is not complete.
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Acquire)
    }

    /// True while a write waits for space because the reserve is used up.
    pub fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Acquire)
    }

    /// From now on a write without space fails instead of waiting.
    pub fn stop_waiting(&self) {
        *self.is_stopping.lock() = true;
        self.stopped.notify_all();
    }

    fn resume_waiting(&self) {
        *self.is_stopping.lock() = false;
    }
}

/// Interval of retries of a write without space.
const RETRY: Duration = Duration::from_millis(500);
/// The smallest piece of the reserve that is released for a write without space.
const RELEASE_BYTES: u64 = 4 << 20;

/// A disk whose writes wait for space instead of failing.
#[derive(Clone, Debug)]
pub(super) struct WaitingDisk {
    disk: Arc<dyn Disk>,
    space: Arc<Space>,
    pub damage: Arc<KnownDamage>,
    settled: Arc<free_pages::Settled>,
    reserve_bytes: u64,
}

impl WaitingDisk {
    /// Until [`WaitingDisk::wait_for_space`] is called, a write without space fails once the reserve is used up. So
    /// opening a file on a full disk returns an error instead of blocking.
    pub fn new(disk: Arc<dyn Disk>, reserve_bytes: u64) -> Self {
        let space = Arc::new(Space::default());
        space.stop_waiting();
        Self {
            disk,
            space,
            damage: Arc::default(),
            settled: Arc::default(),
            reserve_bytes,
        }
    }

    /// From now on a write without space waits for it.
    pub fn wait_for_space(&self, observer: &Arc<dyn Observer>) {
        self.space.observer.get_or_init(|| observer.clone());
        self.space.resume_waiting();
    }

    pub fn space(&self) -> &Space {
        &self.space
    }

    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    pub fn reader(&self) -> Reader<'_> {
        Reader {
            disk: self.disk(),
            skips_cache: false,
        }
    }

    /// A handle that does not keep the file open.
    pub fn downgrade(&self) -> Weak<dyn Disk> {
        Arc::downgrade(&self.disk)
    }

    /// Restores the full reserve if the disk has space for it.
    pub fn replenish(&self) {
        let _alone = self.space.resizing.lock();
        let whole = self.disk.reserved() >= self.reserve_bytes || self.disk.reserve(self.reserve_bytes).is_ok();
        self.space.full.store(!whole, Ordering::Release);
    }

    /// Gives at least `bytes` of the reserve back to the volume, or all that is left. False if nothing was left.
    pub fn release(&self, bytes: u64) -> io::Result<bool> {
        let _alone = self.space.resizing.lock();
        self.space.full.store(true, Ordering::Release);
        let reserved = self.disk.reserved();
        if reserved > 0 {
            self.disk.reserve(reserved.saturating_sub(bytes.max(RELEASE_BYTES)))?;
        }
        Ok(reserved > 0)
    }

    pub fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes
    }

    fn with_space(&self, bytes: u64, mut attempt: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        loop {
            match attempt() {
                Err(error) if is_no_space(&error) => {
                    if self.release(bytes)? {
                        continue;
                    }
                    let was_stalled = self.space.stalled.swap(true, Ordering::AcqRel);
                    if let Some(observer) = self.space.observer.get().filter(|_| !was_stalled) {
                        observer.stalled();
                    }
                    let mut is_stopping = self.space.is_stopping.lock();
                    if *is_stopping {
                        return Err(error);
                    }
                    self.space.stopped.wait_for(&mut is_stopping, RETRY);
                }
                result => {
                    self.space.stalled.store(false, Ordering::Release);
                    return result;
                }
            }
        }
    }
}

pub(super) fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl WaitingDisk {
    fn size(&self) -> io::Result<u64> {
        self.disk.size()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.disk.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.with_space(0, || self.disk.set_len(len))
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.with_space(data.len() as u64, || self.disk.write(offset, data))
    }

    fn clear(&self, offset: u64, len: u64) -> io::Result<()> {
        self.with_space(len, || self.disk.clear(offset, len))
    }
}
