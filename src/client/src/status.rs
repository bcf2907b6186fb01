//! Tells the kinds of failed requests apart, so that callers need not read messages.

use std::error::Error as _;
use std::sync::Arc;

use quorate_types::Error;
use tonic::Status;

use crate::retry::FailureKind;

pub trait StatusExt {
    /// Whether the server responded with this error of etcd's API.
    fn is(&self, error: Error) -> bool;

    /// Whether the client gave up because it has no connection to any endpoint.
    fn is_unreachable(&self) -> bool;

    /// Whether the request failed because of an outage, of a connection or of the cluster.
    fn is_outage(&self) -> bool;
}

impl StatusExt for Status {
    fn is(&self, error: Error) -> bool {
        // On the wire, only the message identifies an error, because many share a code.
        self.message() == error.text()
    }

    fn is_unreachable(&self) -> bool {
        self.source().is_some_and(|source| source.is::<Unreachable>())
    }

    fn is_outage(&self) -> bool {
        matches!(
            FailureKind::of(self),
            FailureKind::NotSent | FailureKind::NotProcessed | FailureKind::Unavailable
        )
    }
}

#[derive(Debug, thiserror::Error)]
#[error("no endpoint can be reached")]
struct Unreachable;

/// `reasons` has one entry for each endpoint.
pub(crate) fn unreachable(reasons: &[String]) -> Status {
    let mut status = Status::unavailable(format!("{Unreachable}: {}", reasons.join("; ")));
    status.set_source(Arc::new(Unreachable));
    status
}
