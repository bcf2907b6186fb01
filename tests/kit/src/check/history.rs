//! The record of what clients did and what watchers got.
//!
//! Each write has a value that no other write uses, so that a value identifies the operation that wrote it.

use std::fmt;

use bytes::Bytes;

use super::Violation;

/// A point in time. The recorder chooses the unit, because only the order matters. One operation precedes another if it
/// was served strictly before the other was called.
pub type Time = u64;

/// All operations of all clients, in no particular order.
#[derive(Clone, Debug, Default)]
pub struct History {
    pub ops: Vec<Op>,
}

/// One operation on one key.
#[derive(Clone, PartialEq, Eq)]
pub struct Op {
    pub client: usize,
    pub key: Bytes,
    pub called: Time,
    /// When the client got the response, or gave up waiting for it.
    pub returned: Time,
    pub request: Request,
    pub outcome: Outcome,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Request {
    Get {
        serializable: bool,
    },
    Put(Bytes),
    /// Puts the value if the key still has this modification revision. With `None`, if the key is absent.
    Swap(Option<i64>, Bytes),
    Delete,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The revision in the response's header, and the response.
    Done(i64, Response),
    /// The operation was certainly not applied and never will be.
    Failed,
    /// The operation may have been applied, may still be applied later, or never.
    Unknown,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Response {
    Got(Option<Kv>),
    Put(Previous),
    Swapped,
    /// The key did not have the expected revision. Contains what it held instead.
    NotSwapped(Option<Kv>),
    Deleted(Previous),
    /// The key was absent.
    NotDeleted,
}

/// The key's value before a write, if the client asked for it.
#[derive(Clone, PartialEq, Eq)]
pub enum Previous {
    NotAsked,
    Was(Option<Kv>),
}

/// The value and revisions of a key.
#[derive(Clone, PartialEq, Eq)]
pub struct Kv {
    pub value: Bytes,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
}

/// One change, as a watcher gets it.
#[derive(Clone, PartialEq, Eq)]
pub struct Event {
    pub revision: i64,
    pub key: Bytes,
    pub change: Change,
    pub previous: Previous,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Change {
    Put(Kv),
    Delete,
}

impl Op {
    /// The revision of this operation's change, if its response confirms one.
    pub fn changed_at(&self) -> Option<i64> {
        match &self.outcome {
            Outcome::Done(revision, Response::Put(_) | Response::Swapped | Response::Deleted(_)) => Some(*revision),
            _ => None,
        }
    }

    /// The value that this operation writes if it succeeds.
    pub fn value(&self) -> Option<&Bytes> {
        match &self.request {
            Request::Put(value) | Request::Swap(_, value) => Some(value),
            Request::Get { .. } | Request::Delete => None,
        }
    }

    /// The key's value according to this operation's response, and the newest revision to which that applies.
    pub fn saw(&self) -> Option<(&Option<Kv>, i64)> {
        let Outcome::Done(revision, response) = &self.outcome else {
            return None;
        };
        match response {
            Response::Got(found) | Response::NotSwapped(found) => Some((found, *revision)),
            Response::NotDeleted => Some((&None, *revision)),
            Response::Put(Previous::Was(found)) | Response::Deleted(Previous::Was(found)) => {
                Some((found, revision - 1))
            }
            Response::Put(Previous::NotAsked) | Response::Deleted(Previous::NotAsked) | Response::Swapped => None,
        }
    }

    pub fn is_serializable(&self) -> bool {
        matches!(self.request, Request::Get { serializable: true })
    }
}

/// Checks each operation by itself: its times, that its response fits the request, and that its value is unique.
pub(super) fn check_shape(history: &History) -> Result<(), Violation> {
    let mut written = std::collections::HashMap::new();
    for op in &history.ops {
        if op.returned < op.called {
            return Err(Violation(format!("returned before it was called: {op:?}")));
        }
        let fits = match (&op.request, &op.outcome) {
            (_, Outcome::Failed | Outcome::Unknown) => true,
            (Request::Get { .. }, Outcome::Done(_, Response::Got(_)))
            | (Request::Put(_), Outcome::Done(_, Response::Put(_)))
            | (Request::Swap(..), Outcome::Done(_, Response::Swapped | Response::NotSwapped(_)))
            | (Request::Delete, Outcome::Done(_, Response::Deleted(_) | Response::NotDeleted)) => true,
            (Request::Get { .. } | Request::Put(_) | Request::Swap(..) | Request::Delete, Outcome::Done(..)) => false,
        };
        if !fits {
            return Err(Violation(format!("the response does not fit the request: {op:?}")));
        }
        if let Some(value) = op.value()
            && let Some(other) = written.insert(value, op)
        {
            return Err(Violation(format!("two writes have the same value: {other:?}, {op:?}")));
        }
    }
    Ok(())
}

impl fmt::Debug for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key.escape_ascii();
        write!(f, "[{}..{}] client {} {key} ", self.called, self.returned, self.client)?;
        match &self.request {
            Request::Get { serializable: false } => write!(f, "get")?,
            Request::Get { serializable: true } => write!(f, "get (serializable)")?,
            Request::Put(value) => write!(f, "put {}", value.escape_ascii())?,
            Request::Swap(expected, value) => {
                write!(f, "put {} if at {}", value.escape_ascii(), expected.unwrap_or(0))?;
            }
            Request::Delete => write!(f, "delete")?,
        }
        match &self.outcome {
            Outcome::Failed => write!(f, " -> failed"),
            Outcome::Unknown => write!(f, " -> unknown"),
            Outcome::Done(revision, response) => write!(f, " -> {response:?} @{revision}"),
        }
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Got(found) => write!(f, "{}", Shown(found)),
            Self::Put(previous) => write!(f, "done{previous:?}"),
            Self::Swapped => write!(f, "swapped"),
            Self::NotSwapped(found) => write!(f, "not swapped, {}", Shown(found)),
            Self::Deleted(previous) => write!(f, "deleted{previous:?}"),
            Self::NotDeleted => write!(f, "nothing to delete"),
        }
    }
}

impl fmt::Debug for Previous {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAsked => Ok(()),
            Self::Was(found) => write!(f, ", was {}", Shown(found)),
        }
    }
}

impl fmt::Debug for Kv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value.escape_ascii();
        write!(
            f,
            "{value} (created {}, modified {}, version {})",
            self.create_revision, self.mod_revision, self.version
        )
    }
}

impl fmt::Debug for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key.escape_ascii();
        match &self.change {
            Change::Put(kv) => write!(f, "@{} {key} = {kv:?}{:?}", self.revision, self.previous),
            Change::Delete => write!(f, "@{} {key} deleted{:?}", self.revision, self.previous),
        }
    }
}

/// Prints what a key holds, or "nothing".
pub(super) struct Shown<'a>(pub(super) &'a Option<Kv>);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(kv) => write!(f, "{kv:?}"),
            None => write!(f, "nothing"),
        }
    }
}
