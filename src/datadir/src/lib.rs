//! The data directory of a member. Start, check, repair, restore and import all reach it through this package, so they
//! agree on what it contains and on what counts as corrupt. `FORMAT.md` describes the files.
//!
//! * [`inspect()`] — what a directory contains, without a write;
//! * [`DataDir`] — its layout, locks, identity and markers;
//! * [`open`] — opens store and log, and checks that they belong together;
//! * [`offline`] — checks, repairs and defragments a stopped member;
//! * [`restore`] — creates a directory from a snapshot or from a stopped member; [`export`] — writes a snapshot;
//! * [`new_history`] — marks data that may lack writes which clients have seen;
//! * [`token_signers`] — the public keys of simple tokens; [`peers`] — a copy of the members table;
//! * [`convert`] — replaces etcd's data with ours in the same directory, and ours with etcd's;
//!   [`survey`] — what etcd's members compare before that;
//! * [`owner`] — gives the files that root creates to the member's user;
//! * [`initial_cluster`] — the founders and their ids; [`addresses`] — compares their URLs.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod addresses;
pub mod convert;
mod dir;
pub mod export;
pub mod initial_cluster;
mod inspect;
pub mod new_history;
pub mod offline;
pub mod open;
mod overlay;
pub mod owner;
pub mod peers;
pub mod restore;
mod scratch;
pub mod survey;
pub mod token_signers;
pub mod unproven;

pub use dir::{
    Arrival, Boot, DataDir, Error, History, InitialMembers, PlaceFile, Promise, PromisedFounders, Record, Staging,
    Superseded,
};
pub use inspect::{Contents, inspect};
pub use open::OpenError;
