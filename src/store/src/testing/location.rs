//! An in-memory location for backend files that fails on demand.

use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::{MemDisk, Rng, Survives};
use crate::backend::Error;
use crate::backend::disk::{Disk, Location};

#[derive(Debug, Default)]
struct State {
    current: Option<MemDisk>,
    incoming: Option<MemDisk>,
    /// The disk to use for the next incoming file.
    next: Option<MemDisk>,
    /// How many operations the new file's trace had when the file was renamed.
    renamed_at: Option<usize>,
    fail: Option<Fail>,
    /// Whether incoming files are [crashable](MemDisk::crashable).
    crashable: bool,
}

/// The step at which replacing the current file fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fail {
    Rename,
    FolderSync,
}

/// Clones share one location.
#[derive(Clone, Debug, Default)]
pub struct MemLocation(Arc<Mutex<State>>);

impl MemLocation {
    pub fn with(disk: MemDisk) -> Self {
        let location = Self::default();
        location.state().current = Some(disk);
        location
    }

    /// An empty location whose files record what a power loss would leave.
    pub fn crashable() -> Self {
        let location = Self::default();
        location.state().crashable = true;
        location
    }

    /// Cuts the power, or, with [`Survives::All`], just kills the process: see [`MemDisk::power_loss`]. An incoming
    /// file is lost.
    pub fn power_loss(&self, survives: Survives, rng: &mut Rng) -> Self {
        let State { current, incoming, .. } = std::mem::take(&mut *self.state());
        if let Some(incoming) = incoming {
            incoming.power_loss(Survives::Nothing, rng);
        }
        let location = Self::crashable();
        location.state().current = current.map(|disk| disk.power_loss(survives, rng));
        location
    }

    /// An independent, crashable copy with all written bytes.
    pub fn fork(&self) -> Self {
        let location = Self::crashable();
        let image = self.state().current.as_ref().map(MemDisk::image);
        location.state().current = image.map(MemDisk::crashable_with);
        location
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// # Panics
    /// If no file has the name yet.
    pub fn disk(&self) -> MemDisk {
        self.state().current.clone().expect("a file that has the name")
    }

    pub fn set_next_disk(&self, disk: MemDisk) {
        self.state().next = Some(disk);
    }

    pub fn has_incoming(&self) -> bool {
        self.state().incoming.is_some()
    }

    pub fn renamed_at(&self) -> Option<usize> {
        self.state().renamed_at
    }

    pub fn fail(&self, fail: Fail) {
        self.state().fail = Some(fail);
    }
}

impl Location for MemLocation {
    fn current(&self) -> Result<Option<Arc<dyn Disk>>, Error> {
        let mut state = self.state();
        state.incoming = None;
        Ok(state.current.clone().map(|disk| Arc::new(disk) as _))
    }

    fn incoming(&self) -> Result<Arc<dyn Disk>, Error> {
        let mut state = self.state();
        assert!(state.incoming.is_none(), "one at a time");
        let disk = state.next.take().unwrap_or_else(|| {
            if state.crashable {
                MemDisk::crashable()
            } else {
                MemDisk::default()
            }
        });
        state.incoming = Some(disk.clone());
        Ok(Arc::new(disk))
    }

    /// Does not sync the file, because the caller must have done so.
    fn adopt(&self) -> Result<(), Error> {
        let mut state = self.state();
        let failed = || Error::Disk {
            doing: "name new backend file",
            source: Arc::new(io::Error::from_raw_os_error(5)),
        };
        if state.fail == Some(Fail::Rename) {
            return Err(failed());
        }
        let disk = state.incoming.take().ok_or_else(failed)?;
        state.renamed_at = Some(disk.trace_len());
        state.current = Some(disk);
        if state.fail == Some(Fail::FolderSync) {
            return Err(failed());
        }
        Ok(())
    }

    fn discard(&self) {
        self.state().incoming = None;
    }
}
