//! Decides whether a failed request may be retried. The rules are those of etcd's Go client:
//!
//! * A request that no server processed is sent again. Either it never left, or the server refused it while closing.
//! * So is a request that a member has turned away. One that a learner refused is sent again if there are other endpoints.
//! * A read is also retried if the connection broke, or if the server has no leader or is stopping.
//! * A write is not retried then, because the server may have applied it. Unlike etcd's client, this one takes it to
//!   another endpoint if a member has no leader.

use std::error::Error;

use quorate_types::Error as ApiError;
use tonic::{Code, ConnectError, Status};

use crate::status::StatusExt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The connection had closed before the request was sent.
    NotSent,
    /// The server refused the request unread, because it closes the connection.
    NotProcessed,
    /// The server does not accept the token. It did not process the request.
    TokenRefused,
    /// Users or roles changed while the server authorized the request. It did not process it.
    PermissionsChanged,
    /// The server is a learner, which does not process such requests.
    Learner,
    /// The outcome is unknown, or the server can't serve requests now.
    Unavailable,
    /// The server responded with an error that another attempt won't change.
    Refused,
}

impl FailureKind {
    pub fn of(status: &Status) -> Self {
        let mut from_transport = false;
        let mut cause = status.source();
        while let Some(error) = cause {
            from_transport = true;
            if error.is::<ConnectError>() || error.downcast_ref().is_some_and(hyper::Error::is_canceled) {
                return Self::NotSent;
            }
            if error.downcast_ref().is_some_and(is_refusal) {
                return Self::NotProcessed;
            }
            cause = error.source();
        }
        if status.is(ApiError::InvalidAuthToken) || status.is(ApiError::UserEmpty) {
            return Self::TokenRefused;
        }
        if status.is(ApiError::AuthOldRevision) {
            return Self::PermissionsChanged;
        }
        if status.is(ApiError::NotSupportedForLearner) {
            return Self::Learner;
        }
        // tonic reports broken connections with several codes.
        if from_transport || status.code() == Code::Unavailable {
            Self::Unavailable
        } else {
            Self::Refused
        }
    }
}

/// Whether the server refused the stream, or closed the connection with a GOAWAY that leaves the stream out. h2 returns
/// a GOAWAY only as the error of such streams.
fn is_refusal(error: &h2::Error) -> bool {
    error.is_remote()
        && (error.is_go_away() && error.reason() == Some(h2::Reason::NO_ERROR)
            || error.is_reset() && error.reason() == Some(h2::Reason::REFUSED_STREAM))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_server_tells_whether_another_attempt_helps() {
        for (status, kind) in [
            (
                Status::unavailable("etcdserver: leader changed"),
                FailureKind::Unavailable,
            ),
            (
                Status::unavailable("etcdserver: request timed out"),
                FailureKind::Unavailable,
            ),
            (
                Status::unauthenticated("etcdserver: invalid auth token"),
                FailureKind::TokenRefused,
            ),
            (
                Status::invalid_argument("etcdserver: user name is empty"),
                FailureKind::TokenRefused,
            ),
            (
                Status::invalid_argument("etcdserver: revision of auth store is old"),
                FailureKind::PermissionsChanged,
            ),
            (
                Status::invalid_argument("etcdserver: key is not provided"),
                FailureKind::Refused,
            ),
            (Status::unknown("etcdserver: too many requests"), FailureKind::Refused),
        ] {
            assert_eq!(FailureKind::of(&status), kind, "{status:?}");
        }
    }
}
