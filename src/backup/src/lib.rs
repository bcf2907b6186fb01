//! Continuous backup: the change stream of a cluster, in a directory or an object store. `FORMAT.md` describes the
//! objects.
//!
//! ```text
//!   chain:  segment 1 ─ 2 ─ 3 ─ 4 ─ 5      gap      segment 6 ─ 7 ─ …
//!           base ┘          base ┘                  base ┘
//! ```
//!
//! * [`store`] — the directory or bucket; `object` — checksums, compression and [`encryption`];
//! * [`catalog`] — what a backup contains, and which moments can be restored;
//! * [`lineages`] — several backups at one location;
//! * [`writer`] — keeps a backup current; [`prune`] — deletes what is too old; [`verify`] — reads all of it;
//! * [`replay`] — the state at one moment, for a restore or an [`undo`].

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod catalog;
pub mod encryption;
mod headers;
pub mod lineages;
mod object;
pub mod prune;
pub mod replay;
pub mod store;
pub mod undo;
pub mod verify;
pub mod writer;

pub use headers::{Base, Moment, format_time};
