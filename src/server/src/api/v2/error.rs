//! Errors of the keys API that come from the request or from consensus. Those of the keys themselves are in
//! [`quorate_store::tables::v2::event`].

use axum::response::Response;
use quorate_edge::admission;
use quorate_edge::http::response::BreakOff;
use quorate_store::tables::v2::{event, json};
use quorate_types::{Code, Error as ApiError, Status};

use super::response;
use crate::access::v2::Refused;
use quorate_telemetry::latency::request::Outcome;

macro_rules! codes {
    ($($name:ident = $code:literal, $message:literal;)*) => {
        /// The numbers and texts are etcd's.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Refusal { $($name = $code,)* }

        impl Refusal {
            const fn message(self) -> &'static str {
                match self { $(Self::$name => $message,)* }
            }
        }
    };
}

codes! {
    NoCredentials = 110, "The request requires user authentication";
    PrevValueRequired = 201, "PrevValue is Required in POST form";
    TtlNotANumber = 202, "The given TTL in POST form is not a number";
    IndexNotANumber = 203, "The given index in POST form is not a number";
    InvalidField = 209, "Invalid field";
    InvalidForm = 210, "Invalid POST form";
    RefreshWithValue = 211, "Value provided on refresh";
    RefreshWithoutTtl = 212, "A TTL must be provided on refresh";
    Internal = 300, "Raft Internal Error";
}

/// An error as the client gets it.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyError {
    number: u16,
    status: u16,
    message: &'static str,
    cause: Vec<u8>,
    index: u64,
    /// For the metrics, if the status does not tell it.
    outcome: Option<Outcome>,
    /// For the metrics and the log, if a limit has caused the error.
    refusal: Option<Box<Status>>,
}

impl KeyError {
    pub fn new(refusal: Refusal, cause: impl Into<Vec<u8>>) -> Self {
        let status = match refusal {
            Refusal::NoCredentials => 401,
            Refusal::Internal => 500,
            _ => 400,
        };
        Self {
            number: refusal as u16,
            status,
            message: refusal.message(),
            cause: cause.into(),
            index: 0,
            outcome: None,
            refusal: None,
        }
    }

    /// A write for which there is no room. The status is not 500, because etcd's client reports that as "no leader".
    pub fn full(cause: String) -> Self {
        Self::new(Refusal::Internal, cause.clone())
            .with_status(507)
            .caused_by(Status::new(Code::ResourceExhausted, cause))
    }

    pub fn caused_by(self, status: Status) -> Self {
        let refusal = status.limit().map(|_| Box::new(status));
        Self { refusal, ..self }
    }

    fn with_status(self, status: u16) -> Self {
        Self { status, ..self }
    }

    pub fn to_response(&self) -> Response {
        let mut body = String::new();
        json::error(&mut body, self.number, self.message, &self.cause, self.index);
        body.push('\n');
        let mut response = response::json(self.status, body);
        response::number(&mut response, response::ETCD_INDEX, self.index);
        if let Some(outcome) = self.outcome {
            response.extensions_mut().insert(outcome);
        }
        if self.cause == ApiError::TurnedAway.text().as_bytes() && self.number == Refusal::Internal as u16 {
            response.extensions_mut().insert(BreakOff);
        }
        if let Some(refusal) = &self.refusal {
            response.extensions_mut().insert(Status::clone(refusal));
        }
        response
    }
}

impl From<event::Error> for KeyError {
    fn from(error: event::Error) -> Self {
        Self {
            number: error.code.number(),
            status: error.code.status(),
            message: error.code.message(),
            cause: error.cause.text().into_owned(),
            index: error.index,
            outcome: None,
            refusal: None,
        }
    }
}

impl From<admission::Refusal> for KeyError {
    fn from(refusal: admission::Refusal) -> Self {
        let (status, code) = match refusal {
            admission::Refusal::Anonymous(_) => return Refused::Credentials.into(),
            admission::Refusal::Truncated => (400, Refusal::InvalidForm),
            _ => (refusal.http_status().as_u16(), Refusal::Internal),
        };
        let cause = Status::from(refusal);
        Self::new(code, cause.message.as_bytes())
            .with_status(status)
            .caused_by(cause)
    }
}

impl From<Refused> for KeyError {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::Credentials => Self::new(Refusal::NoCredentials, "Insufficient credentials"),
            Refused::Undecided(status) => status.into(),
        }
    }
}

impl From<Status> for KeyError {
    fn from(status: Status) -> Self {
        Self::of_status(status.clone()).caused_by(status)
    }
}

impl KeyError {
    fn of_status(status: Status) -> Self {
        if status.is(ApiError::V2NoSpace) {
            return Self::full(status.message.into_owned());
        }
        // Not 500, because etcd's client reports that as "no leader".
        if status.is(ApiError::Standby) {
            return Self::new(Refusal::Internal, status.message.into_owned()).with_status(403);
        }
        let is_above_rate = status.is(ApiError::TooManyRequests) && status.code == Code::ResourceExhausted;
        if is_above_rate || status.is(ApiError::TooManyWatchers) {
            return Self::new(Refusal::Internal, status.message.into_owned()).with_status(429);
        }
        let outcome = Some(Outcome::of_grpc(status.code, status.kind));
        // etcd's v2 API has no error for a missing leader.
        let text = match status.code {
            Code::DeadlineExceeded => ApiError::Timeout.text().to_owned(),
            _ => status.message.into_owned(),
        };
        Self {
            outcome,
            ..Self::new(Refusal::Internal, text)
        }
    }
}

impl From<ApiError> for KeyError {
    fn from(error: ApiError) -> Self {
        Status::from(error).into()
    }
}
