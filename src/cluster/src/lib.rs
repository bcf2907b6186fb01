//! How a member finds its cluster, and how it reaches the other members.
//!
//! * [`bootstrap`] — opens the data directory and determines this member's identity;
//! * [`peer`] — connections to and from other members.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod bootstrap;
pub mod peer;
