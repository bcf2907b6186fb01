//! Tests of the hub, step by step, against a simple in-memory store ([`world`]).

mod behaviour;
mod catch_up;
mod large_events;
mod model;
mod permissions;
mod prevs;
mod progress;
mod slow;
mod threads;
mod world;
