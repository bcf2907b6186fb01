//! The decisions of the controller, as pure functions: no I/O, no clock and no types of Kubernetes. The search in
//! `tests/model_check` runs them in every state of a small cluster.
//!
//! * [`facts`] — what the controller has observed in one round; [`plan`] — what to do about it;
//! * [`volumes`] — what the controller concludes from volumes, before it has the facts of a cluster;
//! * [`progress`] — the state of a backup, restore, recovery or user; [`reason`] — the reasons of all conditions.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod facts;
pub mod plan;
pub mod progress;
pub mod reason;
pub mod volumes;
