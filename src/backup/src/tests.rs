//! Runs writer, prune and replay in simulated time, between a model of a [`cluster`] and a [`faulty_store`].
//!
//! * [`world`] — the operations, and the invariants; [`every_call`] — a fault at each request;
//! * [`search`] — generated sequences of operator actions, and the planted bugs;
//! * [`archive_tier`] — objects that can't be read; [`takeover`] — a drill beside its original;
//! * [`without_epochs`] — continuing what release 0.3 has stored.

mod archive_tier;
mod cluster;
mod every_call;
mod faulty_store;
mod search;
mod takeover;
mod without_epochs;
mod world;
