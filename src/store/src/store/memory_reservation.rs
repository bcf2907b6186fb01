//! The memory that commands will need which are admitted and not applied yet.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::memory_demand::MemoryDemand;

/// The sum of all [`Reservation`]s.
#[derive(Debug, Default)]
pub struct ReservedMemory {
    growth: AtomicUsize,
    deletion: AtomicUsize,
}

/// Must be held until its command is applied or dropped, because the footprint lacks the command until then.
#[derive(Debug)]
pub struct Reservation {
    reserved: Arc<ReservedMemory>,
    demand: MemoryDemand,
    guards: Vec<Box<dyn Any + Send + Sync>>,
}

impl Reservation {
    /// See [`MemoryDemand::loaded`]. The caller limits their sum, because a write can wait for this memory.
    pub fn loaded_bytes(&self) -> usize {
        self.demand.loaded
    }

    /// Keeps the caller's guard for as long as the reservation, which may be longer than the caller waits.
    pub fn hold(&mut self, guard: Box<dyn Any + Send + Sync>) {
        self.guards.push(guard);
    }
}

impl ReservedMemory {
    /// Also returns the demand, with the new sums of growth and deletion.
    pub fn reserve(self: &Arc<Self>, demand: MemoryDemand) -> (Reservation, MemoryDemand) {
        let sum = MemoryDemand {
            growth: self.growth.fetch_add(demand.growth, Ordering::AcqRel) + demand.growth,
            deletion: self.deletion.fetch_add(demand.deletion, Ordering::AcqRel) + demand.deletion,
            loaded: demand.loaded,
        };
        let reserved = Arc::clone(self);
        let reservation = Reservation {
            reserved,
            demand,
            guards: Vec::new(),
        };
        (reservation, sum)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.reserved.growth.fetch_sub(self.demand.growth, Ordering::AcqRel);
        self.reserved.deletion.fetch_sub(self.demand.deletion, Ordering::AcqRel);
    }
}
