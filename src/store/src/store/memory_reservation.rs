//! The memory that a command will need which is admitted and not applied yet.

use std::any::Any;

use quorate_room::Charge;

/// Must be held until its command is applied or dropped, because the footprint lacks the command until then.
#[derive(Debug)]
pub struct Reservation {
    _state: [Option<Charge>; 2],
    kept_bytes: usize,
    guards: Vec<Box<dyn Any + Send + Sync>>,
}

impl Reservation {
    /// The arguments stand for the fields of [`MemoryDemand`](super::MemoryDemand).
    pub fn new(growth: Option<Charge>, deletion: Option<Charge>, kept_bytes: usize) -> Self {
        Self {
            _state: [growth, deletion],
            kept_bytes,
            guards: Vec::new(),
        }
    }

    /// The caller limits their sum, because a write can wait for this memory.
    pub fn kept_bytes(&self) -> usize {
        self.kept_bytes
    }

    /// Keeps the caller's guard for as long as the reservation, which may be longer than the caller waits.
    pub fn hold(&mut self, guard: Box<dyn Any + Send + Sync>) {
        self.guards.push(guard);
    }
}
