//! Continuous backup: the change stream of a cluster, in a directory or an object store. `FORMAT.md` describes the
//! objects.
//!
//! ```text
//!   chain:  segment 1 ─ 2 ─ 3 ─ 4 ─ 5      gap      segment 6 ─ 7 ─ …
//!           base ┘          base ┘                  base ┘
//! ```
//!
//! * [`store`] — the directory or bucket; `object` — checksums, compression and [`encryption`];
//! * [`catalog`] — what the backup of one lineage contains, and which moments can be restored;
//! * [`family`] — all lineages at a location, and the choice among them; `clock` — from a time to a position;
//! * [`writer`] — keeps a backup current; [`prune`] — deletes what is too old; [`verify`] — reads all of it;
//! * [`replay`] — the state at one moment, for a restore or an [`undo`]; [`key_log`] — when keys have changed.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod catalog;
mod clock;
pub mod encryption;
mod error;
pub mod family;
mod headers;
pub mod key_log;
mod object;
pub mod prune;
pub mod replay;
pub mod store;
mod target;
#[cfg(test)]
mod tests;
pub mod undo;
pub mod verify;
pub mod writer;

pub use error::{Error, Result};
pub use headers::{Base, Moment, lineage_name};
pub use quorate_stream::format_time;
pub use target::Target;
