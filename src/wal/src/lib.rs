//! The durable log. A write is acknowledged to the client only after its entry is synced here.
//!
//! ```text
//!  callers ──append, vote, truncate, purge──► queue ──► writer thread: one write + one sync per batch
//!     ▲                                                   │            │
//!     └── read: recent from memory, older from segments   │            └─► Done callbacks, in order
//!                                                         ▼
//!            1.wal ──► 2.wal ──► 3.wal ──► 4.wal (prepared: allocated, synced, named)
//!              ▲ purged: recycled                  ▲ helper thread
//! ```
//!
//! Votes, the committed position and the entries share one sequence of records, so that one sync covers them all and
//! their order on disk is the order of the calls. The byte layout and the rules of recovery are in `FORMAT.md`.
//!
//! Invariants:
//! - A [`Done`] callback gets `Ok` only after a sync that covers its operation.
//! - After a failed write or sync this [`Wal`] acknowledges no further operation. Reads still work.
//! - Recovery may drop the latest operations that were not acknowledged. It keeps every acknowledged one and all before
//!   it, or reports [`Error::Corrupt`]. It never repairs silently.
//! - Every entry read back from disk is checked against a checksum that covers its location as well as its bytes.
//!
//! This package stores bytes. It uses no async code and none of raft's types.
//!
//! For simulations there is a log without threads (feature `testing`). It uses the same writer, but the caller decides
//! when the writer handles the next batch.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod batch;
pub mod check;
pub mod disk;
mod entry;
mod error;
mod format;
mod log;
mod options;
mod owner;
mod preallocate;
mod queue;
mod read;
mod recover;
mod scan;
mod scrub;
mod segment;
#[cfg(any(test, feature = "testing"))]
mod stepper;
mod wal;
mod writer;
mod zeros_ahead;

pub use disk::{Disk, File, RealDisk};
pub use entry::{Done, Entry, LogPos};
pub use error::Error;
pub use options::{Observer, Options, Recovered, SLOW_SYNC, Torn};
pub use owner::owner_of;
pub use scrub::Scrub;
pub use segment::SegmentId;
#[cfg(any(test, feature = "testing"))]
pub use stepper::Stepper;
pub use wal::Wal;
