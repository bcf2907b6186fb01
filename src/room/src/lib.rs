//! Accounts for the memory, disk and quota of a member. No I/O or clock.
//!
//! * [`ledger`] — what a member reclaims next;
//! * [`usage`] — how much of a limit old revisions may take;
//! * [`volume`] — how the store and the log share a volume.

pub mod ledger;
pub mod usage;
pub mod volume;
