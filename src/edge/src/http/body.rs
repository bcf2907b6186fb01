//! The bodies of HTTP requests and responses, under [admission](crate::admission).

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::{Buf, Bytes};
use http_body::{Body as HttpBody, Frame, SizeHint};
use http_body_util::{BodyExt, Limited};
use quorate_types::Status;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::admission::{Received, Refusal, Ticket, Upload};

/// How much of a body that the handler has not read is discarded; Go's value.
const DRAIN_BYTES_MAX: usize = 256 * 1024;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The body of a request. It offers no way to read bytes without a limit, a deadline and reserved memory:
///
/// ```compile_fail
/// fn unlimited(body: quorate_edge::http::RequestBody) -> axum::body::Body {
///     axum::body::Body::new(body)
/// }
/// ```
pub struct RequestBody {
    ticket: Ticket,
    source: Source,
}

struct Source {
    /// `None` after its end.
    body: Option<Body>,
    /// Bytes that have arrived and belong to no message yet.
    chunk: Bytes,
    /// Gets what the handler has not read.
    rest: Option<oneshot::Sender<Body>>,
}

/// Finds the ends of the messages in a body.
pub trait Framing {
    type Error: From<Refusal>;

    /// How many of these bytes stand between two messages.
    fn separator_len(&self, bytes: &[u8]) -> usize;

    /// Scans the next bytes of a message. Returns how many of them belong to it, if it ends there.
    fn scan(&mut self, bytes: &[u8]) -> Result<Option<usize>, Self::Error>;

    /// Whether the end of the body completes the message.
    fn is_complete_at_end(&mut self) -> bool;
}

impl RequestBody {
    pub fn new(ticket: Ticket, body: Body) -> Self {
        let source = Source {
            body: Some(body).filter(|body| !body.is_end_stream()),
            chunk: Bytes::new(),
            rest: None,
        };
        Self { ticket, source }
    }

    pub fn ticket(&self) -> &Ticket {
        &self.ticket
    }

    /// The receiver gets the rest of the body if the handler drops it before its end.
    pub(crate) fn return_rest(&mut self) -> Option<oneshot::Receiver<Body>> {
        self.source.body.as_ref()?;
        let (sender, receiver) = oneshot::channel();
        self.source.rest = Some(sender);
        Some(receiver)
    }

    /// Reads the whole body, which may have `limit` bytes.
    pub async fn collect(mut self, limit: usize) -> Result<Received, Refusal> {
        if self.source.body.is_none() {
            return Ok(Received::default());
        }
        let mut upload = Upload::new(&self.ticket, limit);
        if let Some(len) = self.source.remaining() {
            upload.check_length(len)?;
            upload.limit_to(len);
        }
        while upload.receive(self.source.fill()).await?? {
            upload.append(&std::mem::take(&mut self.source.chunk)).await?;
        }
        upload.finish().await
    }

    /// Reads the next message of a stream. Its deadline begins with its first byte. `None`: the body has ended.
    pub async fn next_message<F: Framing>(&mut self, framing: F, limit: usize) -> Result<Option<Received>, F::Error> {
        self.source.skip_separators(&framing).await?;
        // Boxed, because an idle stream would otherwise keep the memory of an upload.
        Box::pin(async { self.message(framing, Upload::new(&self.ticket, limit)).await }).await
    }

    /// Reads the only message of a request, and ignores what follows it. `None`: the body is empty.
    pub async fn only_message<F: Framing>(mut self, framing: F, limit: usize) -> Result<Option<Received>, F::Error> {
        let mut upload = Upload::new(&self.ticket, limit);
        upload.check_length(self.source.remaining().unwrap_or(0))?;
        upload.receive(self.source.skip_separators(&framing)).await??;
        self.message(framing, upload).await
    }

    async fn message<F: Framing>(&mut self, mut framing: F, mut upload: Upload) -> Result<Option<Received>, F::Error> {
        let source = &mut self.source;
        if source.chunk.is_empty() {
            return Ok(None);
        }
        upload.limit_to(source.remaining().unwrap_or(usize::MAX));
        while upload.receive(source.fill()).await?? {
            let end = framing.scan(&source.chunk)?;
            let part = source.chunk.split_to(end.unwrap_or(source.chunk.len()));
            upload.append(&part).await?;
            if end.is_some() {
                return Ok(Some(upload.finish().await?));
            }
        }
        if framing.is_complete_at_end() {
            Ok(Some(upload.finish().await?))
        } else {
            Err(Refusal::Truncated.into())
        }
    }
}

impl Source {
    /// The number of unread bytes, if the client has announced a length.
    fn remaining(&self) -> Option<usize> {
        let announced = self.body.as_ref().map_or(Some(0), |body| body.size_hint().exact())?;
        Some(
            usize::try_from(announced)
                .unwrap_or(usize::MAX)
                .saturating_add(self.chunk.len()),
        )
    }

    /// Waits until `chunk` has bytes. Returns false at the end of the body.
    fn fill(&mut self) -> impl Future<Output = Result<bool, Refusal>> {
        poll_fn(|cx| {
            while self.chunk.is_empty() {
                // An empty slice would keep its receive buffer allocated.
                self.chunk = Bytes::new();
                let Some(body) = &mut self.body else {
                    return Poll::Ready(Ok(false));
                };
                let frame = ready!(Pin::new(&mut *body).poll_frame(cx));
                let frame = frame.transpose().map_err(|_| Refusal::Truncated)?;
                if frame.is_none() || body.is_end_stream() {
                    self.body = None;
                }
                self.chunk = frame.and_then(|frame| frame.into_data().ok()).unwrap_or_default();
            }
            Poll::Ready(Ok(true))
        })
    }

    async fn skip_separators(&mut self, framing: &impl Framing) -> Result<(), Refusal> {
        while self.fill().await? {
            self.chunk.advance(framing.separator_len(&self.chunk));
            if !self.chunk.is_empty() {
                break;
            }
        }
        Ok(())
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        if let (Some(body), Some(rest)) = (self.body.take(), self.rest.take()) {
            // An error means that the response has already begun.
            let _ = rest.send(body);
        }
    }
}

/// Discards the rest of a body, such as the last chunk after a JSON text. Returns whether the body has ended.
pub(crate) async fn drain(body: Body) -> bool {
    if body.size_hint().lower() > DRAIN_BYTES_MAX as u64 {
        return false;
    }
    let mut body = Limited::new(body, DRAIN_BYTES_MAX);
    let reaches_end = async {
        while let Some(frame) = body.frame().await {
            if frame.is_err() {
                return false;
            }
        }
        true
    };
    timeout(DRAIN_TIMEOUT, reaches_end).await.unwrap_or(false)
}

/// The body of a response. It keeps its request open, and counts its parts until the client has read them.
pub struct ResponseBody {
    body: Body,
    ticket: Option<Ticket>,
}

impl ResponseBody {
    /// `ticket` is `None` if the request was not admitted.
    pub fn new(body: Body, ticket: Option<Ticket>) -> Self {
        Self { body, ticket }
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        let Some(ticket) = &self.ticket else {
            return Poll::Ready(frame);
        };
        Poll::Ready(frame.map(|frame| match frame?.into_data() {
            Ok(part) => match ticket.connection().track_response(part) {
                Ok(part) => Ok(Frame::data(part)),
                Err(refusal) => Err(axum::Error::new(Status::from(refusal))),
            },
            Err(trailers) => Ok(trailers),
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
