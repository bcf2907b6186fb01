//! The responses of the gateway, in the form of etcd's: the message, or an error with its code. The response of a
//! stream has a line for each message, and one for the error that ended it.
//!
//! Long responses and streams are produced by a task, because a client that does not read must not keep a revision
//! readable for ever: the HTTP library requests the next part only when the client has room for it.

use std::future::Future;
use std::io;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderName, HeaderValue, StatusCode};
use quorate_edge::http::response::BreakOff;
use quorate_runtime::pause_detection;
use quorate_types::{Code, Error, Status};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::proto_to_json::put_text;

/// A successful response.
pub fn json(body: impl Into<Body>) -> Response {
    let mut response = with_status(StatusCode::OK, body);
    // The content type that etcd's gateway got from its server. Some clients look for it.
    let name = HeaderName::from_static("grpc-metadata-content-type");
    let grpc = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(name, grpc);
    response
}

/// The response to a call that failed.
pub fn refuse(status: &Status) -> Response {
    // etcd before 3.6 repeats the message as `error`, and etcd3-py reads only that.
    let mut text = b"{\"error\":".to_vec();
    put_text(&status.message, &mut text);
    text.push(b',');
    put_status(status, &mut text);
    let mut response = with_error(status, text);
    if status.code == Code::Unauthenticated
        && let Ok(message) = HeaderValue::try_from(&*status.message)
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, message);
    }
    response
}

/// The response to a streaming call that failed before its first message.
pub fn refuse_stream(status: &Status) -> Response {
    with_error(status, last_line(status))
}

fn with_error(status: &Status, text: Vec<u8>) -> Response {
    let mut response = with_status(http_status(status.code), text);
    if status.is(Error::TurnedAway) {
        response.extensions_mut().insert(BreakOff);
    }
    response
}

fn with_status(status: StatusCode, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    response
}

/// Appends the last members of an error, and its end.
fn put_status(status: &Status, out: &mut Vec<u8>) {
    out.extend_from_slice(format!("\"code\":{}", status.code.number()).as_bytes());
    if !status.message.is_empty() {
        out.extend_from_slice(b",\"message\":");
        put_text(&status.message, out);
    }
    out.push(b'}');
}

fn last_line(status: &Status) -> Vec<u8> {
    let mut line = b"{\"error\":{".to_vec();
    put_status(status, &mut line);
    line.extend_from_slice(b"}\n");
    line
}

fn http_status(code: Code) -> StatusCode {
    let number = match code {
        Code::Ok => 200,
        Code::Canceled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
    };
    StatusCode::from_u16(number).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

enum Part {
    Text(Bytes),
    /// The last part.
    End(Result<(), Status>),
}

/// Passes on what the task of a response produces.
pub struct BodySender(mpsc::Sender<Part>);

impl BodySender {
    /// Waits until the next text can be sent at once.
    pub async fn ready(&self) -> Result<(), Status> {
        self.0
            .reserve()
            .await
            .map(drop)
            .map_err(|_| Error::CallerCanceled.into())
    }

    /// Waits until the client has room. An error means that the client has disconnected.
    pub async fn send(&self, text: Bytes) -> Result<(), Status> {
        let sent = self.0.send(Part::Text(text)).await;
        sent.map_err(|_| Error::CallerCanceled.into())
    }
}

/// A response that a task produces. Dropping it ends the task.
pub struct StreamedBody {
    parts: mpsc::Receiver<Part>,
    has_ended: bool,
    _task: AbortOnDropHandle<()>,
}

impl StreamedBody {
    pub fn spawn<F>(produce: impl FnOnce(BodySender) -> F) -> Self
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let (sender, parts) = mpsc::channel(1);
        // Boxed, because the task would have room for two copies of it.
        let work = Box::pin(produce(BodySender(sender.clone())));
        let task = tokio::spawn(pause_detection::inherit(async move {
            let ended = work.await;
            // An error means that the client has disconnected.
            let _ = sender.send(Part::End(ended)).await;
        }));
        Self {
            parts,
            has_ended: false,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// The response to a unary call. After a failure the connection breaks off, because a part of the text has been
    /// sent.
    pub fn message(self) -> Response {
        let parts = stream::unfold(self, |mut produced| async {
            let part = produced.next().await?;
            Some((part.map_err(io::Error::other), produced))
        });
        json(Body::from_stream(parts))
    }

    /// The response to a streaming call. It begins with the first message, because its status tells whether there is
    /// one.
    pub async fn lines(mut self) -> Response {
        let first = match self.next().await {
            Some(Err(status)) => return refuse_stream(&status),
            first => first,
        };
        let parts = stream::unfold((first, self), |(first, mut produced)| async {
            let next = match first {
                Some(first) => first,
                None => produced.next().await?,
            };
            let text = next.unwrap_or_else(|status| last_line(&status).into());
            Some((Ok::<_, io::Error>(text), (None, produced)))
        });
        json(Body::from_stream(parts))
    }

    async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        if self.has_ended {
            return None;
        }
        let part = self.parts.recv().await;
        self.has_ended = !matches!(part, Some(Part::Text(_)));
        match part {
            Some(Part::Text(text)) => Some(Ok(text)),
            Some(Part::End(Ok(()))) => None,
            Some(Part::End(Err(status))) => Some(Err(status)),
            // Only at the end of the process.
            None => Some(Err(Error::Stopped.into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::to_bytes;

    async fn read(response: Response) -> (u16, Result<String, axum::Error>) {
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), usize::MAX).await;
        (status, body.map(|body| String::from_utf8(body.to_vec()).unwrap()))
    }

    fn produced(texts: &[&str], end: Result<(), Status>) -> StreamedBody {
        let texts: Vec<Vec<u8>> = texts.iter().map(|text| text.as_bytes().to_vec()).collect();
        StreamedBody::spawn(async move |feed: BodySender| {
            for text in texts {
                feed.send(text.into()).await?;
            }
            end
        })
    }

    #[tokio::test]
    async fn errors_have_etcds_form_and_status() {
        let denied = refuse(&Error::InvalidAuthToken.into());
        assert_eq!(denied.headers()[WWW_AUTHENTICATE], "etcdserver: invalid auth token");
        let (status, body) = read(denied).await;
        let expected =
            r#"{"error":"etcdserver: invalid auth token","code":16,"message":"etcdserver: invalid auth token"}"#;
        assert_eq!((status, body.unwrap().as_str()), (401, expected));
        let quoted = read(refuse(&Error::LeaderFieldMissing.into())).await;
        let expected =
            r#"{"error":"\"leader\" field must be provided","code":2,"message":"\"leader\" field must be provided"}"#;
        assert_eq!((quoted.0, quoted.1.unwrap().as_str()), (500, expected));
    }

    #[tokio::test]
    async fn a_stream_ends_with_its_error() {
        let line = |status: &str| format!("{{\"error\":{{\"code\":14,\"message\":\"{status}\"}}}}\n");
        let no_leader = line("etcdserver: no leader");
        let lost = || Err(Error::NoLeader.into());
        let (status, body) = read(produced(&["{}\n", "{}\n"], lost()).lines().await).await;
        assert_eq!((status, body.unwrap()), (200, format!("{{}}\n{{}}\n{no_leader}")));
        let (status, body) = read(produced(&[], lost()).lines().await).await;
        assert_eq!((status, body.unwrap()), (503, no_leader));
        let (status, body) = read(produced(&[], Ok(())).lines().await).await;
        assert_eq!((status, body.unwrap().as_str()), (200, ""));
    }

    #[tokio::test]
    async fn a_message_that_fails_breaks_off() {
        let (status, body) = read(produced(&["{\"a\"", ":1}"], Ok(())).message()).await;
        assert_eq!((status, body.unwrap().as_str()), (200, "{\"a\":1}"));
        let (status, body) = read(produced(&["{\"a\""], Err(Error::Timeout.into())).message()).await;
        assert!(status == 200 && body.is_err());
    }
}
