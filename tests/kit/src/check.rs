//! Checks that a recorded history is linearizable: one store that performs one operation after the other could have
//! given all the responses.
//!
//! These are pure functions without processes, sockets or clocks, so that simulations and tests of real processes use
//! the same checks.
//!
//! - [`history`]: the recorded operations, with the times of their calls and responses, and the events of watchers
//! - [`revisions`]: quick checks of the revisions in the responses. Each change has its own revision, revisions follow
//!   real time, and a read returns what the key held at its revision.
//! - [`linear`]: searches for an order of all operations on a key that explains every response, with the algorithm of
//!   Wing and Gong and Lowe's cache of visited states
//! - [`watch`]: checks that watchers got every event once and in order
//! - [`list`]: checks that the pages of a list show one recent revision
//!
//! An operation with an unknown outcome may have been applied at any time after its call, or never. A complete record
//! of all events ([`Truth`]) shows which of them were applied.

pub mod history;
pub mod linear;
pub mod list;
pub mod revisions;
#[cfg(test)]
mod sample;
pub mod watch;

pub use history::{Change, Event, History, Kv, Op, Outcome, Previous, Request, Response, Time};
pub use list::{List, Page};
pub use watch::{Batch, Keys, Truth, Watcher};

/// Describes why no correct store can have produced the history.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Violation(pub String);

/// Runs all checks. Without `truth`, each operation with an unknown outcome may or may not have been applied, and
/// watchers are not checked.
pub fn all(history: &History, truth: Option<&Truth>, watchers: &[Watcher]) -> Result<(), Violation> {
    revisions::check(history, truth)?;
    linear::check(history, truth)?;
    if let Some(truth) = truth {
        for watcher in watchers {
            watch::check(watcher, truth)?;
        }
    }
    Ok(())
}
