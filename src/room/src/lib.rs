//! Accounts for the memory, disk and quota of a member. No I/O or clock.
//!
//! * [`Account`] — memory that requests hold; [`Ceiling`] — a limit that can change;
//! * [`ledger`] — what a member reclaims next;
//! * [`usage`] — how much of a limit old revisions may take;
//! * [`volume`] — how the store and the log share a volume.

mod account;
mod ceiling;
pub mod ledger;
pub mod usage;
pub mod volume;

pub use account::{Account, Charge, Order, Wait};
pub use ceiling::Ceiling;
