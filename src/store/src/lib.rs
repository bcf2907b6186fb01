//! The replicated state machine: revisions, history, watch, lease and members over one backend file. Sync and
//! deterministic: apply is a pure function of (state, command); no clock, no randomness, no tokio.
//!
//! A module uses only modules of the lines below its own:
//!
//! * [`store`] — the read side: [`Store`], and how it is opened together with the write side;
//! * [`apply`] — the write side: [`Applier`];
//! * [`watch`] — from published changes to the responses of watch streams;
//! * [`state`] — the state in memory that both sides share;
//! * [`command`] — the content of a log entry: commands, their encoding, their outcomes, their kinds; [`validate`] —
//!   checks of a request before it is proposed;
//! * [`tables`] — replicated state beside the keys: leases, members, alarms, limits, origins of batches;
//! * [`lease_ttl`] — the limits of the TTL of a lease;
//! * [`mvcc`] — the index of all versions of all keys;
//! * [`backend`] — the durable store below all of it: one file, one writer, and consistent views for readers;
//! * [`event`] — changes in the form in which watchers get them; [`error`]; [`simulation_hooks`], [`yielding`] and
//!   [`file_reads`], for threads; [`prefix_map`].
//!
//! The feature `testing` adds two things for simulations: `testing`, disks in memory that fail on demand, and
//! `Store::open_stepped`, a store without threads.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod apply;
pub mod backend;
pub mod command;
pub mod error;
pub mod event;
mod file_reads;
pub mod lease_ttl;
pub mod mvcc;
pub mod prefix_map;
mod simulation_hooks;
mod state;
#[cfg(any(test, feature = "testing"))]
mod stepper;
pub mod store;
pub mod tables;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod validate;
pub mod watch;
mod yielding;

pub use apply::{Applier, ApplyEnd, MissingValues};
pub use backend::Applied;
pub use error::Error;
pub use event::EventSink;
pub use file_reads::{allow_file_reads, forbid_file_reads, without_file_reads};
pub use quorate_planted::{self as planted_bugs, planted};
pub use state::Options;
pub use state::footprint::Footprint;
pub use state::hash_kv::HashKv;
pub use state::hash_rows::RowHasher;
pub use state::receive_snapshot::{Incoming, Received};
#[cfg(any(test, feature = "testing"))]
pub use stepper::Stepper;
pub use store::{
    Contents, DetachedPiece, EventsPiece, FEED_PART_BYTES, Feed, FeedSink, FeedStart, Forecast, HistorySize, Image,
    MemoryDemand, Needs, PartialRange, Piece, RangeResult, ReadPace, Reservation, RestoredLease, Restorer, Selection,
    Store, StoredVersion, SystemTables, TxnResult, VIEW_BYTES_MAX, WatchMessage,
};
pub use tables::batch_dedup::Origin;
pub use tables::leases::LeaseInfo;
pub use yielding::without_yielding;
