//! Serves HTTP/1.1 connections: ordinary requests with [`quick`], and with the library from the first unusual one on.
//!
//! The head of a request must arrive within a deadline that starts with its first byte. Between requests a connection
//! may be idle. The deadline that the library offers also runs while the connection is idle, which would disconnect
//! scrapers that keep their connection open. So this module has its own timer.
//!
//! A connection that becomes a WebSocket keeps its task, so it still counts for the limits, and a shutdown ends it.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::header::CONNECTION;
use http::{HeaderValue, Request};
use http_body::{Body as HttpBody, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_runtime::pause;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use super::HttpService;
use super::quick::{self, Ended};
use super::websocket::{Socket, Upgrade};
use crate::listen::Gate;
use crate::remote::PeerInfo;
use crate::rewind::Rewind;
use crate::stop::Stop;

/// Most bytes of a request's head.
pub(super) const HEAD_BYTES_MAX: usize = 64 * 1024;

const IDLE: u8 = 0;
const HEAD: u8 = 1;
const BUSY: u8 = 2;

/// Whether a connection is idle, receives the head of a request, or serves a request.
#[derive(Debug)]
struct Phase(AtomicU8);

impl Phase {
    fn is_head(&self) -> bool {
        self.0.load(Ordering::Relaxed) == HEAD
    }

    fn bytes_arrived(&self) {
        // Bytes that arrive while a request is served belong to its body or to the next request, which is read later.
        let _ = self
            .0
            .compare_exchange(IDLE, HEAD, Ordering::Relaxed, Ordering::Relaxed);
    }

    fn set(&self, phase: u8) {
        self.0.store(phase, Ordering::Relaxed);
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Library(#[from] hyper::Error),
}

/// Serves one connection until it ends, a request's head misses its deadline, or `stop` asks for its end.
pub(crate) async fn serve<S>(
    service: HttpService,
    mut gate: Gate,
    io: S,
    peer: Arc<PeerInfo>,
    header_deadline: Duration,
    stop: Stop,
) -> Result<(), Error>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    match quick::serve(&service, &mut gate, io, &peer, header_deadline, &stop).await? {
        Ended::Closed => Ok(()),
        Ended::Unusual { io, unread } => {
            // Boxed, because other connections would otherwise keep the memory of the library.
            let served = Box::pin(serve_all(
                service,
                gate,
                Rewind::new(unread, io),
                peer,
                header_deadline,
                stop,
            ));
            Ok(served.await?)
        }
    }
}

/// Leaves all requests to the library.
async fn serve_all<S>(
    service: HttpService,
    gate: Gate,
    io: S,
    peer: Arc<PeerInfo>,
    header_deadline: Duration,
    stop: Stop,
) -> Result<(), hyper::Error>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // The caller has already read the first bytes of the first request.
    let phase = Arc::new(Phase(AtomicU8::new(HEAD)));
    let io = TokioIo::new(Watched {
        io,
        phase: Arc::clone(&phase),
    });
    let upgrade = Mutex::new(None);
    let answer = service_fn(|mut request: Request<Incoming>| {
        phase.set(BUSY);
        let busy = Busy(Arc::clone(&phase));
        let (service, mut gate) = (service.clone(), gate.clone());
        let upgrade = &upgrade;
        let peer = &peer;
        let upgraded = hyper::upgrade::on(&mut request);
        async move {
            if !service.is_early(&request) {
                gate.pass().await;
            }
            let mut response = service.call(request.map(Body::new), peer).await;
            if let Some(accepted) = response.extensions_mut().remove::<Upgrade>() {
                *upgrade.lock() = Some((upgraded, accepted));
            } else if pause::is_stale() {
                response
                    .headers_mut()
                    .insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response.map(|body| TrackedBody { body, _busy: busy }))
        }
    });
    let mut connection = pin!(
        http1::Builder::new()
            .title_case_headers(true)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(io, answer)
            .with_upgrades()
    );
    let mut drain = pin!(stop.drain.cancelled());
    let mut draining = false;
    let mut timer: Pin<&mut Option<Sleep>> = pin!(None);
    std::future::poll_fn(|cx| {
        if !draining && drain.as_mut().poll(cx).is_ready() {
            if !gate.is_open() {
                return Poll::Ready(Ok(()));
            }
            draining = true;
            connection.as_mut().graceful_shutdown();
        }
        if let Poll::Ready(result) = connection.as_mut().poll(cx) {
            return Poll::Ready(result);
        }
        if !phase.is_head() {
            timer.set(None);
            return Poll::Pending;
        }
        if timer.is_none() {
            timer.set(Some(tokio::time::sleep(header_deadline)));
        }
        match timer.as_mut().as_pin_mut() {
            Some(timer) => timer.poll(cx).map(|()| {
                tracing::debug!("request head did not arrive in time");
                Ok(())
            }),
            None => Poll::Pending,
        }
    })
    .await?;
    let upgrade = upgrade.lock().take();
    if let Some((upgraded, accepted)) = upgrade {
        accepted.serve(Socket::new(TokioIo::new(upgraded.await?))).await;
    }
    Ok(())
}

/// Notifies the phase when bytes arrive.
struct Watched<S> {
    io: S,
    phase: Arc<Phase>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buf))?;
        if buf.filled().len() > before {
            self.phase.bytes_arrived();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// Marks the connection as busy until this is dropped.
struct Busy(Arc<Phase>);

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.set(IDLE);
    }
}

/// A response body that keeps the connection marked as busy until it has been sent.
struct TrackedBody {
    body: Body,
    _busy: Busy,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests;
