//! A disk in memory that fails like a real one, on request and reproducibly.
//!
//! It tracks what has been synced. [`power_loss`](FaultyDisk::power_loss) keeps that; [`Tear`] decides for each
//! unsynced 512-byte sector whether it survives, so that writes are lost, torn and reordered. Handles that were open
//! before the power loss return errors afterwards. All random choices come from a given seed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::{Disk, File};
use file::Content;
use handle::FaultyFile;
use tear::Chooser;

mod file;
mod handle;
mod tear;

pub use tear::Tear;

/// Clones share one disk. [`fork`](Self::fork) makes an independent copy.
#[derive(Clone, Debug, Default)]
pub struct FaultyDisk(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    volume: Mutex<Volume>,
    resumed: Condvar,
}

type Inode = u64;

#[derive(Clone, Debug)]
enum NameChange {
    Create(PathBuf, Inode),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

#[derive(Clone, Debug)]
enum ReadFault {
    Error,
    Stale(Vec<u8>),
    Shifted(i64),
}

#[derive(Clone, Debug, Default)]
struct Volume {
    files: BTreeMap<Inode, Content>,
    names: BTreeMap<PathBuf, Inode>,
    durable_names: BTreeMap<PathBuf, Inode>,
    /// Created, renamed and removed names that are not durable yet, in order.
    pending: Vec<NameChange>,
    dirs: BTreeSet<PathBuf>,
    /// All renames so far, for tests.
    renames: Vec<(PathBuf, PathBuf)>,
    last_inode: Inode,
    /// Number of power losses. Handles that were opened under a lower number return errors.
    power_cycle: u64,
    calls: u64,
    syncs: u64,
    off: bool,
    cut_at: Option<u64>,
    fail_write_at: Option<u64>,
    fail_sync_at: Option<u64>,
    writes: u64,
    capacity: Option<u64>,
    quota: Option<u64>,
    /// How often the quota refused to let a file grow.
    over_quota: u64,
    misreads: BTreeMap<Inode, ReadFault>,
    /// Files up to this one are copied on write.
    last_copied: Inode,
    sync_time: Duration,
    held: bool,
}

fn eio(what: &str) -> io::Error {
    io::Error::other(format!("injected: {what}"))
}

fn not_found(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("no file {}", path.display()))
}

impl FaultyDisk {
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns an independent copy, including unsynced bytes but without the injected faults.
    pub fn fork(&self) -> Self {
        let volume = self.0.volume.lock();
        let Volume {
            files,
            names,
            durable_names,
            pending,
            dirs,
            last_inode,
            power_cycle,
            calls,
            syncs,
            writes,
            ..
        } = &*volume;
        let volume = Volume {
            files: files.clone(),
            names: names.clone(),
            durable_names: durable_names.clone(),
            pending: pending.clone(),
            dirs: dirs.clone(),
            last_inode: *last_inode,
            power_cycle: *power_cycle,
            calls: *calls,
            syncs: *syncs,
            writes: *writes,
            ..Volume::default()
        };
        Self(Arc::new(Shared {
            volume: Mutex::new(volume),
            resumed: Condvar::new(),
        }))
    }

    /// Number of calls so far that change or sync something.
    pub fn calls(&self) -> u64 {
        self.0.volume.lock().calls
    }

    /// Number of file syncs so far.
    pub fn syncs(&self) -> u64 {
        self.0.volume.lock().syncs
    }

    /// Cuts the power after this many more calls that change or sync something. The next such call returns an error,
    /// although its changes may survive. Then everything fails until [`power_loss`](Self::power_loss) decides what
    /// survives.
    pub fn cut_power_after(&self, calls: u64) {
        let mut volume = self.0.volume.lock();
        volume.cut_at = Some(volume.calls + calls);
    }

    /// Whether the power was cut by [`cut_power_after`](Self::cut_power_after) and is not back yet.
    pub fn is_off(&self) -> bool {
        self.0.volume.lock().off
    }

    /// Cuts the power, unless it is off already, and restores it. Removes all injected faults.
    pub fn power_loss(&self, tear: Tear) {
        let mut volume = self.0.volume.lock();
        let volume = &mut *volume;
        let mut chooser = Chooser::new(tear, volume.files.values());
        let kept = match tear {
            Tear::Lose => 0,
            Tear::Keep | Tear::LoseFirst | Tear::LoseLast => volume.pending.len(),
            Tear::Mix(_) => (chooser.next() % (volume.pending.len() as u64 + 1)) as usize,
        };
        for change in volume.pending.drain(..).take(kept) {
            change.apply(&mut volume.durable_names);
        }
        for file in volume.files.values_mut() {
            file.lose_power(&mut chooser);
        }
        volume.names = volume.durable_names.clone();
        let alive: BTreeSet<Inode> = volume.names.values().copied().collect();
        volume.files.retain(|inode, _| alive.contains(inode));
        volume.pending.clear();
        volume.power_cycle += 1;
        volume.off = false;
        volume.held = false;
        volume.cut_at = None;
        volume.fail_write_at = None;
        volume.fail_sync_at = None;
        volume.capacity = None;
        volume.quota = None;
        volume.misreads.clear();
        self.0.resumed.notify_all();
    }

    /// The `nth` write from now on (1 is the next) fails with EIO after half of its bytes.
    pub fn fail_write(&self, nth: u64) {
        let mut volume = self.0.volume.lock();
        volume.fail_write_at = Some(volume.writes + nth);
    }

    /// The `nth` sync of a file from now on (1 is the next) fails with EIO. The unsynced bytes can still be read and
    /// look clean, but they never become durable unless they are written again.
    pub fn fail_sync(&self, nth: u64) {
        let mut volume = self.0.volume.lock();
        volume.fail_sync_at = Some(volume.syncs + nth);
    }

    /// Limits the total size of all files; growing beyond it fails with `StorageFull`. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.0.volume.lock().capacity = bytes;
    }

    /// Like [`set_capacity`](Self::set_capacity), but [`free_bytes`](Disk::free_bytes) ignores this limit, and growing
    /// beyond it fails with `QuotaExceeded`.
    pub fn set_quota(&self, bytes: Option<u64>) {
        self.0.volume.lock().quota = bytes;
    }

    /// How often the quota has refused to let a file grow.
    pub fn over_quota(&self) -> u64 {
        self.0.volume.lock().over_quota
    }

    /// From now on all present files count as copied on write, and new files do not: as on a disk where an earlier
    /// version created the present files.
    pub fn copy_present_on_write(&self) {
        let mut volume = self.0.volume.lock();
        volume.last_copied = volume.last_inode;
    }

    /// Number of writes to files so far.
    pub fn writes(&self) -> u64 {
        self.0.volume.lock().writes
    }

    /// Total size of all files.
    pub fn used(&self) -> u64 {
        self.0.volume.lock().used()
    }

    /// Makes every sync take this long.
    pub fn slow_syncs(&self, time: Duration) {
        self.0.volume.lock().sync_time = time;
    }

    /// Blocks syncs until called with `false`.
    pub fn hold_syncs(&self, hold: bool) {
        self.0.volume.lock().held = hold;
        self.0.resumed.notify_all();
    }

    /// Makes reads of the file fail with EIO.
    pub fn fail_reads(&self, path: &Path) {
        self.misread(path, |_| ReadFault::Error);
    }

    /// Makes reads of the file return its present contents, whatever is written later.
    pub fn stale_reads(&self, path: &Path) {
        self.misread(path, |content| ReadFault::Stale(content.bytes().to_vec()));
    }

    /// Makes reads of the file return the bytes at `by` bytes beyond the requested offset.
    pub fn shifted_reads(&self, path: &Path, by: i64) {
        self.misread(path, |_| ReadFault::Shifted(by));
    }

    fn misread(&self, path: &Path, how: impl Fn(&Content) -> ReadFault) {
        let mut volume = self.0.volume.lock();
        if let Some(inode) = volume.names.get(path).copied() {
            let misread = how(&volume.files[&inode]);
            volume.misreads.insert(inode, misread);
        }
    }

    /// Ends all injected read faults.
    pub fn heal_reads(&self) {
        self.0.volume.lock().misreads.clear();
    }

    /// Flips one bit of the file, for readers and in the durable bytes.
    pub fn flip(&self, path: &Path, bit: u64) {
        self.corrupt(path, |bytes| {
            if let Some(byte) = bytes.get_mut((bit / 8) as usize) {
                *byte ^= 1 << (bit % 8);
            }
        });
    }

    /// Replaces the bytes at `offset`, for readers and in the durable bytes.
    pub fn overwrite(&self, path: &Path, offset: usize, bytes: &[u8]) {
        self.corrupt(path, |content| {
            if content.len() < offset + bytes.len() {
                content.resize(offset + bytes.len(), 0);
            }
            content[offset..offset + bytes.len()].copy_from_slice(bytes);
        });
    }

    fn corrupt(&self, path: &Path, change: impl Fn(&mut Vec<u8>)) {
        let mut volume = self.0.volume.lock();
        if let Some(inode) = volume.names.get(path).copied()
            && let Some(content) = volume.files.get_mut(&inode)
        {
            content.corrupt(change);
        }
    }

    /// All renames so far, in order.
    pub fn renames(&self) -> Vec<(PathBuf, PathBuf)> {
        self.0.volume.lock().renames.clone()
    }

    /// The contents of the file as readers see them.
    pub fn contents(&self, path: &Path) -> Option<Vec<u8>> {
        let volume = self.0.volume.lock();
        volume.names.get(path).map(|inode| volume.files[inode].bytes().to_vec())
    }

    /// Paths of all files, sorted.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.0.volume.lock().names.keys().cloned().collect()
    }

    fn handle(&self, inode: Inode, power_cycle: u64, writable: bool) -> Arc<dyn File> {
        Arc::new(FaultyFile {
            disk: self.clone(),
            inode,
            power_cycle,
            writable,
        })
    }

    fn find(&self, path: &Path, writable: bool) -> io::Result<Arc<dyn File>> {
        let volume = self.0.volume.lock();
        if volume.off {
            return Err(eio("the power is off"));
        }
        let inode = *volume.names.get(path).ok_or_else(|| not_found(path))?;
        Ok(self.handle(inode, volume.power_cycle, writable))
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<PathBuf, Inode>) {
        match self {
            Self::Create(path, inode) => {
                names.insert(path.clone(), *inode);
            }
            Self::Rename(from, to) => {
                if let Some(inode) = names.remove(from) {
                    names.insert(to.clone(), inode);
                }
            }
            Self::Remove(path) => {
                names.remove(path);
            }
        }
    }

    fn touches(&self, dir: &Path) -> bool {
        let within = |path: &Path| path.parent() == Some(dir);
        match self {
            Self::Create(path, _) | Self::Remove(path) => within(path),
            Self::Rename(from, to) => within(from) || within(to),
        }
    }
}

impl Volume {
    fn used(&self) -> u64 {
        self.names.values().map(|inode| self.files[inode].len() as u64).sum()
    }

    /// Counts a call that changes or syncs something. Returns true if the power is cut during this call.
    fn call(&mut self) -> io::Result<bool> {
        if self.off {
            return Err(eio("the power is off"));
        }
        let cut = self.cut_at == Some(self.calls);
        self.calls += 1;
        self.off |= cut;
        Ok(cut)
    }

    fn rename(&mut self, change: NameChange) -> io::Result<()> {
        let cut = self.call()?;
        change.apply(&mut self.names);
        self.pending.push(change);
        if cut { Err(eio("power cut")) } else { Ok(()) }
    }

    fn alive(&self, power_cycle: u64) -> io::Result<()> {
        if self.off || self.power_cycle != power_cycle {
            return Err(eio("the power went since this file was opened"));
        }
        Ok(())
    }

    /// Checks that the capacity and the quota let a file grow from `from` to `to` bytes.
    fn grow(&mut self, from: usize, to: usize) -> io::Result<()> {
        let more = to.saturating_sub(from) as u64;
        if more > 0 && self.capacity.is_some_and(|capacity| self.used() + more > capacity) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "injected: disk full"));
        }
        if more > 0 && self.quota.is_some_and(|quota| self.used() + more > quota) {
            self.over_quota += 1;
            return Err(io::Error::new(io::ErrorKind::QuotaExceeded, "injected: over quota"));
        }
        Ok(())
    }
}

impl Disk for FaultyDisk {
    /// Directories are durable at once; a power loss never removes them.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let mut volume = self.0.volume.lock();
        volume.call()?;
        volume.dirs.extend(dir.ancestors().map(Path::to_path_buf));
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let volume = self.0.volume.lock();
        if volume.off {
            return Err(eio("the power is off"));
        }
        if !volume.dirs.contains(dir) {
            return Err(not_found(dir));
        }
        let within = volume.names.keys().filter(|path| path.parent() == Some(dir));
        Ok(within
            .filter_map(|path| path.file_name()?.to_str().map(str::to_owned))
            .collect())
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let mut volume = self.0.volume.lock();
        if volume.names.contains_key(path) {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                format!("{} exists", path.display()),
            ));
        }
        if !path.parent().is_some_and(|dir| volume.dirs.contains(dir)) {
            return Err(not_found(path));
        }
        volume.last_inode += 1;
        let inode = volume.last_inode;
        volume.files.insert(inode, Content::default());
        volume.rename(NameChange::Create(path.to_owned(), inode))?;
        Ok(self.handle(inode, volume.power_cycle, true))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.find(path, true)
    }

    fn open_read(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.find(path, false)
    }

    fn is_copied_on_write(&self, path: &Path) -> io::Result<bool> {
        let volume = self.0.volume.lock();
        let inode = volume.names.get(path).ok_or_else(|| not_found(path))?;
        Ok(*inode <= volume.last_copied)
    }

    fn free_bytes(&self, _dir: &Path) -> io::Result<u64> {
        let volume = self.0.volume.lock();
        Ok(volume
            .capacity
            .map_or(u64::MAX, |capacity| capacity.saturating_sub(volume.used())))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut volume = self.0.volume.lock();
        if !volume.names.contains_key(from) {
            return Err(not_found(from));
        }
        volume.renames.push((from.to_owned(), to.to_owned()));
        volume.rename(NameChange::Rename(from.to_owned(), to.to_owned()))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut volume = self.0.volume.lock();
        if !volume.names.contains_key(path) {
            return Err(not_found(path));
        }
        volume.rename(NameChange::Remove(path.to_owned()))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut volume = self.0.volume.lock();
        if volume.call()? {
            return Err(eio("power cut"));
        }
        let volume = &mut *volume;
        let (synced, pending): (Vec<_>, Vec<_>) = volume.pending.drain(..).partition(|change| change.touches(dir));
        synced.iter().for_each(|change| change.apply(&mut volume.durable_names));
        volume.pending = pending;
        Ok(())
    }
}
