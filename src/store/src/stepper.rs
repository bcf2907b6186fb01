//! A store without threads: the caller runs commits and compaction on its own thread.
//!
//! ```text
//!  apply, compact ──► queue, walk ──► on_work ··► the simulation's task ──► Stepper::commit, Stepper::compact
//! ```
//!
//! For simulations, in which a whole cluster runs on one thread and every run of a seed is identical. The work is done
//! by the code that the threads run otherwise. Nothing waits: a caller that requests a flush, or finds the queue full,
//! makes the commits itself.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::apply::{Applier, Writer};
use crate::backend::disk::Location;
use crate::error::Error;
use crate::event::EventSink;
use crate::simulation_hooks::OnWork;
use crate::state::{Options, Root};
use crate::store::Store;

impl Store {
    /// Like [`Store::open_in`], without any threads, for simulations. `on_work` is called when there may be work
    /// for the [`Stepper`]. It runs on the thread that caused the work, perhaps while locks of the store are held,
    /// so it must only wake a task.
    ///
    /// A commit that finds no space on the disk fails at once, and that is final.
    /// [`Options::background_compaction`] and the commit interval are ignored. The commit size only limits the size
    /// of a single commit.
    pub fn open_stepped(
        location: Box<dyn Location>,
        options: Options,
        sink: Box<dyn EventSink>,
        on_work: impl Fn() + Send + Sync + 'static,
    ) -> Result<(Store, Applier, Stepper), Error> {
        let (store, applier) = Self::open_with(location, options, sink, Some(OnWork::new(on_work)))?;
        let stepper = Stepper {
            root: Arc::downgrade(store.root()),
            writer: Arc::downgrade(applier.writer()),
        };
        Ok((store, applier, stepper))
    }
}

/// Does the work of a store's threads, one piece at a time. It does not keep the store open: after the last
/// [`Store`] and its [`Applier`] are dropped, it has nothing to do.
#[derive(Clone)]
pub struct Stepper {
    root: Weak<Root>,
    writer: Weak<Mutex<Writer>>,
}

impl Stepper {
    /// Makes one commit of queued changes. Returns false if nothing was queued.
    pub fn commit(&self) -> Result<bool, Error> {
        let Some(root) = self.root.upgrade() else {
            return Ok(false);
        };
        let shared = root.current.load_full();
        Ok(shared.backend.commit_step()?)
    }

    /// Like [`Applier::compact_step`], for callers without the applier. `on_work` is not called when an open read
    /// that blocks compaction ends, so try again from time to time.
    pub fn compact(&self, keys_max: usize) -> Result<bool, Error> {
        match self.writer.upgrade() {
            Some(writer) => Writer::compact_step(&writer, keys_max),
            None => Ok(false),
        }
    }
}
