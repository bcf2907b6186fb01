//! Turns the JSON values in the body of a request into messages. A value is returned as soon as it is complete, because
//! the client of a stream may send the next one much later.

use quorate_edge::admission::{Charge, Received, Refusal, Ticket};
use quorate_edge::http::RequestBody;
use quorate_edge::http::body::Framing;
use quorate_edge::rpc::{Method, Rpc};
use quorate_types::refusal::Limit;
use quorate_types::{Code, Status, schema};

use super::json_scanner::Scanner;
use super::json_to_proto::read;
use crate::api::v3::Services;

/// A text may have more bytes than its message, because of base64, names and spaces.
const TEXT_PER_MESSAGE: usize = 2;

/// Reads the requests of one call.
pub struct Decoder<'a> {
    pub rpc: &'a Rpc<Services>,
    pub method: Method,
    pub input: &'static schema::Message,
    pub ticket: &'a Ticket,
}

/// A protobuf message, with the memory that is reserved for it.
pub struct Decoded {
    pub message: Received,
    _decoding: Option<Charge>,
}

pub enum Error {
    /// The text is no valid request.
    Invalid(String),
    Refused(Status),
}

impl Decoder<'_> {
    /// An empty body is an empty message.
    pub async fn only(&self, body: RequestBody) -> Result<Decoded, Error> {
        let text = body.only_message(Scanner::default(), self.text_bytes_max()).await?;
        self.decode(text.unwrap_or_default())
    }

    /// The next message of a stream, or `None` at the end of the body.
    pub async fn next(&self, body: &mut RequestBody) -> Result<Option<Decoded>, Error> {
        let text = body.next_message(Scanner::default(), self.text_bytes_max()).await?;
        text.map(|text| self.decode(text)).transpose()
    }

    fn text_bytes_max(&self) -> usize {
        self.rpc.limits().message_bytes_max.saturating_mul(TEXT_PER_MESSAGE)
    }

    /// The message takes the place of its text in the reserved memory.
    fn decode(&self, mut message: Received) -> Result<Decoded, Error> {
        if !message.bytes.is_empty() {
            // An operation of a transaction is two nested messages.
            let nested_max = self.ticket.elements_max().saturating_mul(2);
            message.bytes = read(self.input, &message.bytes, nested_max)
                .map_err(Error::Invalid)?
                .into();
        }
        let decoding = self.rpc.check_message(self.method, self.ticket, &message.bytes);
        let _decoding = decoding.map_err(Error::Refused)?;
        Ok(Decoded { message, _decoding })
    }
}

impl Error {
    pub fn of_stream(self) -> Status {
        match self {
            Self::Invalid(text) => Self::Invalid(format!("Failed to decode request: {text}")).into(),
            refused => refused.into(),
        }
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        match error {
            Error::Invalid(text) => Status::new(Code::InvalidArgument, text),
            Error::Refused(status) => status,
        }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Truncated => Self::Invalid("unexpected EOF".to_owned()),
            Refusal::TooLarge { limit } => Self::Refused(
                Status::new(
                    Code::ResourceExhausted,
                    format!("the request has more than the {limit} bytes of JSON that --max-request-bytes allows"),
                )
                .because_of(Limit::RequestSize),
            ),
            other => Self::Refused(other.into()),
        }
    }
}

impl Framing for Scanner {
    type Error = Error;

    fn separator_len(&self, bytes: &[u8]) -> usize {
        let is_space = |byte: &&u8| matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
        bytes.iter().take_while(is_space).count()
    }

    fn scan(&mut self, bytes: &[u8]) -> Result<Option<usize>, Error> {
        self.feed(bytes).map_err(Error::Invalid)
    }

    fn is_complete_at_end(&mut self) -> bool {
        self.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use futures_util::stream::{self, StreamExt};
    use quorate_edge::admission::Admission;

    async fn body(parts: &[&'static str], ends: bool) -> RequestBody {
        let parts: Vec<_> = parts.iter().map(|part| Ok::<_, std::io::Error>(*part)).collect();
        let body = if ends {
            Body::from_stream(stream::iter(parts))
        } else {
            Body::from_stream(stream::iter(parts).chain(stream::pending()))
        };
        let ticket = Admission::new(Default::default()).connect().await.admit(0).unwrap();
        RequestBody::new(ticket, body)
    }

    async fn next(body: &mut RequestBody) -> Option<bytes::Bytes> {
        let value = body.next_message(Scanner::default(), 10).await;
        value.map_err(Status::from).unwrap().map(|value| value.bytes)
    }

    #[tokio::test]
    async fn values_are_returned_before_the_body_ends() {
        let mut open = body(&["{\"a\"", ":1}{", "}"], false).await;
        for expected in ["{\"a\":1}", "{}"] {
            assert_eq!(next(&mut open).await.unwrap(), expected);
        }
        // Space between values does not count for the limit.
        let mut closed = body(&["\n                    ", "{}\n{}\n", "7"], true).await;
        for expected in ["{}", "{}", "7"] {
            assert_eq!(next(&mut closed).await.unwrap(), expected);
        }
        assert_eq!(next(&mut closed).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn incomplete_long_and_late_values_are_errors() {
        for (parts, ends, code, text) in [
            (&["{\"a\":"][..], true, Code::InvalidArgument, "unexpected EOF"),
            (&["{\"a\"", "}"], false, Code::InvalidArgument, "'}' after object key"),
            (
                &["\"12345", "67890"],
                false,
                Code::ResourceExhausted,
                "10 bytes of JSON",
            ),
            (&["{\"a\":"], false, Code::DeadlineExceeded, "context deadline exceeded"),
            (&[" "], false, Code::DeadlineExceeded, "context deadline exceeded"),
        ] {
            let value = body(parts, ends).await.only_message(Scanner::default(), 10).await;
            let status = Status::from(value.err().unwrap());
            assert!(
                status.code == code && status.message.contains(text),
                "{parts:?}: {status}"
            );
        }
    }
}
