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
//! * [`replay`] — the state at one moment, for a restore or an [`undo`].

#![cfg_attr(test, allow(clippy::unwrap_used))]

/// Whether a test has planted this fault, to show that the search finds it.
macro_rules! planted {
    ($bug:ident) => {{
        #[cfg(test)]
        let is_planted = crate::tests::Bug::$bug.is_planted();
        #[cfg(not(test))]
        let is_planted = false;
        is_planted
    }};
}

pub mod catalog;
mod clock;
pub mod encryption;
mod error;
pub mod family;
mod headers;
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
pub use headers::{Base, Moment, format_time, lineage_name};
pub use target::Target;
