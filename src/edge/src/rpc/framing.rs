//! Splits a request stream into messages.
//!
//! A message that lies in one DATA frame is a slice of the receive buffer. Every other one is an
//! [upload](crate::admission): it is copied as it arrives, within a deadline.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use h2::RecvStream;
use quorate_types::error::transport;
use quorate_types::refusal::Limit;
use quorate_types::{Code, Error, Status};

use super::connection_state::ConnectionState;
use super::gzip::{self, Encoding, InflateError};
use super::payload::PREFIX_LEN;
use super::{CallContext, Kind, Method};
use crate::admission::{Charge, Received, Refusal, Ticket, Upload};

/// The reason why a message could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("the client reset the call or its connection ended")]
    Abandoned,
    #[error("the stream ended inside the prefix of a message")]
    TruncatedPrefix,
    #[error("the stream ended inside a message")]
    Truncated,
    #[error("message of {got} bytes, limit {limit}")]
    TooLarge { got: usize, limit: usize },
    #[error("compressed message in a call without compression")]
    Compressed,
    #[error("message in unknown compression {0:?}")]
    UnknownCompression(String),
    #[error("message cannot be inflated to {limit} bytes: {why:?}")]
    Inflate { why: InflateError, limit: usize },
    #[error("unknown flag {0} in a message prefix")]
    BadFlag(u8),
    #[error("not admitted: {0}")]
    Refused(Status),
}

impl From<Refusal> for ReadError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl ReadError {
    /// The status that etcd's clients expect.
    pub(crate) fn status(&self) -> Status {
        match self {
            ReadError::Abandoned => Error::CallerCanceled.into(),
            ReadError::TruncatedPrefix | ReadError::Truncated => Status::new(Code::Internal, "unexpected EOF"),
            ReadError::TooLarge { got, limit } => transport::message_too_large(*got, *limit),
            ReadError::Compressed => Status::new(
                Code::Internal,
                "grpc: compressed flag set with identity or empty encoding",
            ),
            ReadError::UnknownCompression(name) => Status::new(
                Code::Unimplemented,
                format!("grpc: Decompressor is not installed for grpc-encoding {name:?}"),
            ),
            ReadError::Inflate { why, limit } => match why {
                InflateError::Header(text) => Status::new(
                    Code::Internal,
                    format!("grpc: failed to decompress the message: {text}"),
                ),
                InflateError::Data(text) => Status::new(
                    Code::Internal,
                    format!("grpc: failed to read decompressed data: {text}"),
                ),
                InflateError::TooLong => Status::new(
                    Code::ResourceExhausted,
                    format!("grpc: received message after decompression larger than max {limit}"),
                )
                .because_of(Limit::RequestSize),
            },
            ReadError::BadFlag(flag) => Status::new(
                Code::Internal,
                format!("grpc: received unexpected payload format {flag}"),
            ),
            ReadError::Refused(status) => status.clone(),
        }
    }
}

type Read = Result<Option<Received>, ReadError>;

/// Reads messages from one request stream. All progress is kept in this struct, so a caller may drop a wait and poll
/// again.
pub(crate) struct MessageReader {
    pub ticket: Ticket,
    method: Method,
    state: State,
    /// The memory of the last message. It is held until the handler reads the next one, so large writes that wait for
    /// consensus delay the reading of others.
    held: Option<(Received, Option<Charge>)>,
}

enum State {
    Between(Frames),
    /// The upload owns the frames until its message is complete.
    Uploading(Pin<Box<dyn Future<Output = (Frames, Read)> + Send>>),
    Ended,
}

/// The DATA frames of a stream.
struct Frames {
    body: RecvStream,
    /// The unread part of the last frame.
    chunk: Bytes,
    encoding: Encoding,
    message_bytes_max: usize,
}

impl MessageReader {
    pub(crate) fn new(
        body: RecvStream,
        ticket: Ticket,
        method: Method,
        call: &CallContext,
        conn: &ConnectionState,
    ) -> Self {
        let frames = Frames {
            body,
            chunk: Bytes::new(),
            encoding: Encoding::of(call.metadata()),
            message_bytes_max: conn.message_bytes_max,
        };
        Self {
            ticket,
            method,
            state: State::Between(frames),
            held: None,
        }
    }

    /// The next message, or `None` when the client has closed its side.
    pub(crate) fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, ReadError>> {
        self.held = None;
        let Some(mut received) = ready!(self.poll_received(cx))? else {
            return Poll::Ready(Ok(None));
        };
        if self.method.kind() != Kind::Bidi {
            // The library then discards further frames instead of buffering them.
            self.state = State::Ended;
        }
        let message = std::mem::take(&mut received.bytes);
        let decoding = self.ticket.charge_decoding(self.method, &message);
        self.held = Some((received, decoding.map_err(ReadError::Refused)?));
        Poll::Ready(Ok(Some(message)))
    }

    fn poll_received(&mut self, cx: &mut Context<'_>) -> Poll<Read> {
        loop {
            match &mut self.state {
                State::Ended => return Poll::Ready(Ok(None)),
                State::Uploading(upload) => {
                    let (frames, read) = ready!(upload.as_mut().poll(cx));
                    self.state = State::Between(frames);
                    return Poll::Ready(read);
                }
                State::Between(frames) => {
                    // A stream may be silent between its messages. The only message of a call is due at once.
                    if frames.poll_fill(cx)?.is_pending() && self.method.kind() == Kind::Bidi {
                        return Poll::Pending;
                    }
                    if let Some(message) = frames.whole_message() {
                        return Poll::Ready(Ok(Some(Received::unreserved(message))));
                    }
                }
            }
            if let State::Between(mut frames) = std::mem::replace(&mut self.state, State::Ended) {
                let upload = Upload::new(&self.ticket, frames.message_bytes_max);
                self.state = State::Uploading(Box::pin(async move {
                    let read = frames.upload(upload).await;
                    (frames, read)
                }));
            }
        }
    }
}

impl Frames {
    /// The next message, if it is not compressed and all of it has arrived.
    fn whole_message(&mut self) -> Option<Bytes> {
        let [0, a, b, c, d, ref rest @ ..] = self.chunk[..] else {
            return None;
        };
        let len = u32::from_be_bytes([a, b, c, d]) as usize;
        (len <= rest.len().min(self.message_bytes_max)).then(|| {
            self.chunk.advance(PREFIX_LEN);
            self.chunk.split_to(len)
        })
    }

    async fn upload(&mut self, mut upload: Upload) -> Read {
        let mut prefix = [0; PREFIX_LEN];
        for (at, byte) in prefix.iter_mut().enumerate() {
            match upload.receive(poll_fn(|cx| self.poll_fill(cx))).await?? {
                true => *byte = self.chunk.get_u8(),
                false if at == 0 => return Ok(None),
                false => return Err(ReadError::TruncatedPrefix),
            }
        }
        let (is_compressed, len) = self.check_prefix(prefix)?;
        upload.check_length(len)?;
        if !is_compressed {
            upload.limit_to(len);
        }
        while upload.bytes().len() < len {
            if !upload.receive(poll_fn(|cx| self.poll_fill(cx))).await?? {
                return Err(ReadError::Truncated);
            }
            let part = self.chunk.split_to(self.chunk.len().min(len - upload.bytes().len()));
            upload.append(&part).await?;
        }
        if is_compressed {
            inflate(upload, self.message_bytes_max).await.map(Some)
        } else {
            Ok(Some(upload.finish().await?))
        }
    }

    /// Returns whether the message is compressed, and its length.
    fn check_prefix(&self, [flag, len @ ..]: [u8; PREFIX_LEN]) -> Result<(bool, usize), ReadError> {
        let is_compressed = match (flag, &self.encoding) {
            (0, _) => false,
            (1, Encoding::Gzip) => true,
            (1, Encoding::Identity) => return Err(ReadError::Compressed),
            (1, Encoding::Unknown(name)) => return Err(ReadError::UnknownCompression(name.clone())),
            (other, _) => return Err(ReadError::BadFlag(other)),
        };
        let got = u32::from_be_bytes(len) as usize;
        let limit = self.message_bytes_max;
        if got > limit {
            Err(ReadError::TooLarge { got, limit })
        } else {
            Ok((is_compressed, got))
        }
    }

    /// Waits until `chunk` has bytes. Returns false at the end of the stream.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<bool, ReadError>> {
        while self.chunk.is_empty() {
            let Some(chunk) = ready!(self.body.poll_data(cx)) else {
                return Poll::Ready(Ok(false));
            };
            self.chunk = chunk.map_err(|_| ReadError::Abandoned)?;
            // Let the client send more. An error means that the stream has ended, which the next read reports.
            let _ = self.body.flow_control().release_capacity(self.chunk.len());
        }
        Poll::Ready(Ok(true))
    }
}

async fn inflate(mut upload: Upload, limit: usize) -> Result<Received, ReadError> {
    let mut reserved = gzip::claimed_len(upload.bytes()).min(limit);
    let inflated = loop {
        upload.check_length(reserved)?;
        upload.reserve(reserved).await?;
        let inflated = gzip::inflate(upload.bytes(), limit).map_err(|why| ReadError::Inflate { why, limit })?;
        if inflated.len() <= reserved {
            break inflated;
        }
        // Bytes behind the compressed data have hidden its true length.
        reserved = inflated.len();
    };
    let mut received = upload.finish().await?;
    received.bytes = inflated;
    Ok(received)
}
