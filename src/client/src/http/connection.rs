//! One HTTP/1.1 connection.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Fuse;
use http::header::HOST;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use quorate_runtime::tls::explain;
use quorate_types::Url;

use super::location::host_header;
use super::{Dial, DialError, Error, Stream};

const HEAD_BYTES_MAX: usize = 64 << 10;

type Driver = http1::Connection<TokioIo<Box<dyn Stream>>, Full<Bytes>>;

/// Sends requests one after another. It runs in the caller's task, so dropping it closes the socket. The caller sets
/// all deadlines.
pub struct Connection {
    host: HeaderValue,
    sender: http1::SendRequest<Full<Bytes>>,
    driver: Fuse<Driver>,
}

impl Connection {
    pub async fn open(dialer: &dyn Dial, server: &Url) -> Result<Self, Error> {
        let stream = dialer.connect(server).await;
        Self::over(dialer, server, stream.map_err(|reason| unreachable(server, reason))?).await
    }

    /// Uses a socket or a tunnel that leads to `server`.
    pub(super) async fn over(dialer: &dyn Dial, server: &Url, stream: Box<dyn Stream>) -> Result<Self, Error> {
        let stream = dialer.secure(server, stream).await;
        Self::handshake(server, stream.map_err(|reason| unreachable(server, reason))?).await
    }

    /// Uses a stream as it is, without adding TLS.
    pub(super) async fn handshake(server: &Url, stream: Box<dyn Stream>) -> Result<Self, Error> {
        let host = HeaderValue::try_from(host_header(server));
        let host = host.map_err(|_| unreachable(server, DialError::HostHeader))?;
        let mut builder = http1::Builder::new();
        // Names of headers are written as Go writes them.
        builder.max_buf_size(HEAD_BYTES_MAX).title_case_headers(true);
        let (sender, driver) = builder.handshake(TokioIo::new(stream)).await.map_err(exchange_failed)?;
        Ok(Self {
            host,
            sender,
            driver: driver.fuse(),
        })
    }

    pub async fn send(&mut self, request: Request<Bytes>, body_bytes_max: usize) -> Result<Response<Bytes>, Error> {
        self.send_within(request, body_bytes_max, None).await
    }

    /// `silence` limits the time until the head of the response, and between two pieces of its body.
    pub(super) async fn send_within(
        &mut self,
        mut request: Request<Bytes>,
        body_bytes_max: usize,
        silence: Option<Duration>,
    ) -> Result<Response<Bytes>, Error> {
        let Self { host, sender, driver } = self;
        request.headers_mut().insert(HOST, host.clone());
        let mut exchange = std::pin::pin!(async {
            within(silence, sender.ready()).await?.map_err(exchange_failed)?;
            let response = within(silence, sender.send_request(request.map(Full::new))).await?;
            let (head, body) = response.map_err(exchange_failed)?.into_parts();
            let is_head_enough =
                head.status.is_redirection() || head.status == StatusCode::PROXY_AUTHENTICATION_REQUIRED;
            let body = match read(body, body_bytes_max, silence).await {
                // A server that has not read the request's body resets the connection after such a response.
                Err(_) if is_head_enough => Bytes::new(),
                body => body?,
            };
            Ok(Response::from_parts(head, body))
        });
        tokio::select! {
            biased;
            response = &mut exchange => response,
            // A complete response counts even if the connection fails after it.
            ended = driver => match (exchange.await, ended) {
                (Err(Error::Exchange(_)), Err(cause)) => Err(exchange_failed(cause)),
                (response, _) => response,
            },
        }
    }
}

/// Copies the chunks, because many tiny ones would hold far more memory than the limit counts.
async fn read(mut body: Incoming, bytes_max: usize, silence: Option<Duration>) -> Result<Bytes, Error> {
    let mut whole = Vec::new();
    while let Some(frame) = within(silence, body.frame()).await? {
        let frame = frame.map_err(|error| Error::Body(describe(&error)))?;
        let Some(data) = frame.data_ref() else { continue };
        if data.len() > bytes_max - whole.len() {
            return Err(Error::TooLarge(bytes_max));
        }
        whole.extend_from_slice(data);
    }
    Ok(whole.into())
}

pub(super) async fn within<T>(limit: Option<Duration>, future: impl Future<Output = T>) -> Result<T, Error> {
    match limit {
        Some(limit) => tokio::time::timeout(limit, future)
            .await
            .map_err(|_| Error::TimedOut(limit)),
        None => Ok(future.await),
    }
}

fn unreachable(server: &Url, reason: DialError) -> Error {
    let server = server.clone();
    Error::Connect { server, reason }
}

fn exchange_failed(error: hyper::Error) -> Error {
    Error::Exchange(describe(&error))
}

/// The innermost cause. With TLS 1.3, that may be the server's refusal of our certificate.
pub(super) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    match (error.downcast_ref::<io::Error>(), error.source()) {
        (Some(io), _) if io.kind() == io::ErrorKind::UnexpectedEof => "the other side closed the connection".to_owned(),
        (Some(io), _) => explain(io),
        (None, Some(cause)) => describe(cause),
        (None, None) => error.to_string(),
    }
}
