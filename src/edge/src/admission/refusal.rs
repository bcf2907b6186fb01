//! The reason why a request is not admitted. Each protocol puts the [`Status`] into its own form of an error.

use http::StatusCode;
use quorate_types::refusal::Limit;
use quorate_types::{Code, Error, Status};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The body is longer than the limit of its entry point.
    TooLarge { limit: usize },
    /// The body is too long for an anonymous caller. The status says why the caller is anonymous.
    Anonymous(Status),
    /// The client disconnected before the end of the body.
    Truncated,
    /// The body did not arrive within its deadline.
    Timeout,
    /// The client may retry.
    Overload(Cause),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Requests,
    Anonymous,
    Bodies,
    Stalled,
    Evicted,
}

impl Cause {
    pub const ALL: [Self; 5] = [
        Self::Requests,
        Self::Anonymous,
        Self::Bodies,
        Self::Stalled,
        Self::Evicted,
    ];

    /// The value of the metric's label.
    pub fn label(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Anonymous => "anonymous",
            Self::Bodies => "bodies",
            Self::Stalled => "stalled",
            Self::Evicted => "evicted",
        }
    }

    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Requests | Self::Evicted => {
                "too many open requests and watches for the memory limit of this member, try again later"
            }
            Self::Anonymous => {
                "too many open requests without a user for the memory limit of this member, log in or try again later"
            }
            Self::Bodies => "too many large requests at a time, try again later",
            Self::Stalled => "the request arrived too slowly while others waited for its memory, try again later",
        }
    }
}

impl Refusal {
    pub fn http_status(&self) -> StatusCode {
        match self {
            Self::TooLarge { .. } | Self::Anonymous(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Truncated => StatusCode::BAD_REQUEST,
            Self::Timeout => StatusCode::REQUEST_TIMEOUT,
            Self::Overload(_) => StatusCode::TOO_MANY_REQUESTS,
        }
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::TooLarge { limit } => Status::new(
                Code::ResourceExhausted,
                format!("request body is larger than the {limit} bytes allowed"),
            )
            .because_of(Limit::RequestSize),
            Refusal::Anonymous(status) => status,
            Refusal::Truncated => Status::new(Code::InvalidArgument, "unexpected EOF"),
            Refusal::Timeout => Error::DeadlineExceeded.into(),
            Refusal::Overload(cause) => Status::new(Code::ResourceExhausted, cause.text()).because_of(Limit::Overload),
        }
    }
}
