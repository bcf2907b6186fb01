//! A gRPC status: the code and the text that clients match on.

use crate::refusal::Refusal;
use crate::{Code, Error};
use std::borrow::Cow;
use std::fmt;

/// The error of a call that failed.
#[derive(Clone, Debug, Eq)]
pub struct Status {
    pub code: Code,
    pub message: Cow<'static, str>,
    /// The catalogued error that this status was created from. It is not sent to clients.
    pub kind: Option<Error>,
    /// See [`Status::because_of`].
    pub refusal: Option<Box<Refusal>>,
}

impl Status {
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            code,
            message: message.into(),
            kind: None,
            refusal: None,
        }
    }

    pub fn is(&self, error: Error) -> bool {
        self.kind == Some(error)
    }

    /// Whether the caller lacks a valid login or a permission.
    pub fn is_auth_error(&self) -> bool {
        let refusals = [
            Error::UserEmpty,
            Error::UserNotFound,
            Error::PermissionDenied,
            Error::InvalidAuthToken,
            Error::AuthOldRevision,
        ];
        self.kind.is_some_and(|kind| refusals.contains(&kind))
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        Self {
            kind: Some(error),
            ..Self::new(error.code(), error.text())
        }
    }
}

/// Compares the parts that a client receives.
impl PartialEq for Status {
    fn eq(&self, other: &Self) -> bool {
        self.code == other.code && self.message == other.message
    }
}

impl fmt::Display for Status {
    /// The form in which Go clients print it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rpc error: code = {} desc = {}", self.code.name(), self.message)
    }
}

impl std::error::Error for Status {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_does_not_follow_from_the_text() {
        let error = Error::PermissionDenied;
        let typed = Status::from(error);
        let lookalike = Status::new(error.code(), error.text());
        assert!(typed.is(error) && !typed.is(Error::UserEmpty) && !lookalike.is(error));
        assert_eq!(typed, lookalike);
    }
}
