//! Runs writer, prune and replay in simulated time, between a model of a [`cluster`] and a [`faulty_store`].
//!
//! * [`world`] — the operations, and the invariants; [`every_call`] — a fault at each request;
//! * [`search`] — generated sequences of operator actions, and the planted bugs.

mod cluster;
mod every_call;
mod faulty_store;
mod search;
mod world;

use std::cell::Cell;

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Faults of release 0.3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    RevisionIsIdentity,
    StrangerAdmitted,
    LastLineageWins,
    ConstantBump,
    HealthFromMemory,
    KeyChangeIgnored,
    PruneUnchecked,
    OwnClockPrunes,
    ClockTrusted,
}

impl Bug {
    pub fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }
}
