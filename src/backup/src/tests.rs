//! Runs writer, prune and replay in simulated time, between a model of a [`cluster`] and a [`faulty_store`].
//!
//! * [`world`] — the operations, and the invariants; [`every_call`] — a fault at each request;
//! * [`search`] — generated sequences of operator actions, and the planted bugs.

mod cluster;
mod every_call;
mod faulty_store;
mod search;
mod world;
