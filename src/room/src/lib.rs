//! Accounts for the memory, disk and quota of a member. No I/O or clock.

mod account;
mod ceiling;

pub use account::{Account, Charge, Order, Wait};
pub use ceiling::Ceiling;
