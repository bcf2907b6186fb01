//! Serves HTTP/1.1 connections.
//!
//! The head of a request must arrive within a deadline that starts with its first byte. Between requests a connection
//! may be idle. The deadline that the library offers also runs while the connection is idle, which would disconnect
//! scrapers that keep their connection open. So this module has its own timer.
//!
//! A connection that becomes a WebSocket keeps its task, so it still counts for the limits, and a shutdown ends it.

mod socket;
pub(crate) mod target;
#[cfg(test)]
mod tests;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::header::{CONNECTION, EXPECT, UPGRADE};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body::{Body as HttpBody, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_runtime::pause_detection;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Sleep;

use self::socket::{Phase, Socket, State};
use super::body::{ResponseBody, drain};
use super::response::{BreakOff, break_off, plain_error};
use super::service::header_bytes;
use super::websocket::{self, Upgrade};
use super::{HttpService, RequestBody};
use crate::admission::Connection;
use crate::listen::Gate;
use crate::peer_info::PeerInfo;
use crate::stop::Stop;

/// Most bytes of a request's head.
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// State shared by the requests of one connection.
pub(crate) struct Http1 {
    service: HttpService,
    gate: Gate,
    peer: Arc<PeerInfo>,
    connection: Arc<Connection>,
    state: Arc<Mutex<State>>,
    upgrade: Mutex<Option<(OnUpgrade, Upgrade)>>,
}

impl Http1 {
    pub fn new(service: HttpService, gate: Gate, peer: Arc<PeerInfo>, connection: Arc<Connection>) -> Self {
        Self {
            service,
            gate,
            peer,
            connection,
            state: Arc::default(),
            upgrade: Mutex::default(),
        }
    }

    /// Serves the connection until it closes, a request's head misses its deadline, or `stop` is signalled.
    pub async fn serve<S>(self, io: S, header_deadline: Duration, stop: Stop) -> Result<(), hyper::Error>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        self.serve_requests(io, header_deadline, stop).await?;
        let upgrade = self.upgrade.lock().take();
        if let Some((upgraded, accepted)) = upgrade {
            {
                let mut state = self.state.lock();
                state.phase = Phase::Busy {
                    allows_half_close: false,
                };
                state.lingers = true;
            }
            accepted
                .serve(websocket::Socket::new(TokioIo::new(upgraded.await?)))
                .await;
        }
        Ok(())
    }

    async fn serve_requests<S>(&self, io: S, header_deadline: Duration, stop: Stop) -> Result<(), hyper::Error>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let socket = Socket::new(io, Arc::clone(&self.state), Arc::clone(&self.connection));
        let respond = service_fn(|request| self.respond(self.begin(&request), request));
        let mut served = pin!(
            http1::Builder::new()
                .title_case_headers(true)
                .max_buf_size(HEAD_BYTES_MAX)
                // Otherwise the library may copy large responses into a buffer that it keeps.
                .writev(true)
                .serve_connection(TokioIo::new(socket), respond)
                .with_upgrades()
        );
        let mut drain = pin!(stop.drain.cancelled());
        let mut draining = false;
        let mut timer: Pin<&mut Option<Sleep>> = pin!(None);
        std::future::poll_fn(|cx| {
            if !draining && drain.as_mut().poll(cx).is_ready() {
                if !self.gate.is_open() {
                    return Poll::Ready(Ok(()));
                }
                // The library closes an idle connection at once. A request in the socket gets its response first.
                if let Poll::Ready(result) = served.as_mut().poll(cx) {
                    return Poll::Ready(result);
                }
                draining = true;
                served.as_mut().graceful_shutdown();
            }
            if let Poll::Ready(result) = served.as_mut().poll(cx) {
                return Poll::Ready(result);
            }
            let mut state = self.state.lock();
            if state.has_hidden_end && !state.hides_end(&self.connection) {
                state.has_hidden_end = false;
                cx.waker().wake_by_ref();
            }
            if !matches!(state.phase, Phase::Head(_)) {
                timer.set(None);
            } else if timer.is_none() {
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
        .await
    }

    /// Notifies the socket of a request. This can't wait for the first poll of `respond`, because the library reads on.
    fn begin(&self, request: &Request<Incoming>) -> Busy {
        let len = request.body().size_hint().exact();
        let allows_half_close = self.service.allows_half_close(request.uri().path()) && self.gate.is_open();
        let mut state = self.state.lock();
        state
            .position
            .begin_body(len.filter(|_| !request.headers().contains_key(UPGRADE)));
        state.phase = Phase::Busy { allows_half_close };
        Busy(Arc::clone(&self.state))
    }

    async fn respond(&self, busy: Busy, mut request: Request<Incoming>) -> Result<Response<TrackedBody>, !> {
        let mut is_turned_away = false;
        if !self.gate.is_open() && !self.service.is_early(&request) {
            if self.service.opens_with_grpc(request.uri().path()) {
                Box::pin(self.gate.clone().pass_grpc()).await;
            } else {
                Box::pin(self.gate.clone().pass_probes()).await;
                is_turned_away = !self.gate.is_open() && !(self.service.is_probe)(request.uri());
            }
        }
        let upgraded = request.extensions_mut().remove::<OnUpgrade>();
        let expects_continue = request.headers().contains_key(EXPECT);
        let admitted = self.connection.admit(header_bytes(&request));
        let (mut response, rest) = match &admitted {
            Ok(_) if is_turned_away => {
                let mut response = plain_error(StatusCode::SERVICE_UNAVAILABLE, "this member does not serve yet");
                response.extensions_mut().insert(BreakOff);
                (response, Some(Body::new(request.into_body())))
            }
            Ok(ticket) => {
                let mut request = request.map(|body| RequestBody::new(ticket.clone(), Body::new(body)));
                let rest = request.body_mut().return_rest();
                let response = self.service.call(request, &self.peer).await;
                (response, rest.and_then(|mut rest| rest.try_recv().ok()))
            }
            Err(refusal) => {
                let response = self.service.refuse(request.uri().path(), refusal.clone());
                (response, Some(Body::new(request.into_body())))
            }
        };
        // A refusal for lack of memory frees the memory of the connection, too.
        let is_overloaded = response.status() == StatusCode::TOO_MANY_REQUESTS;
        let is_unread = match rest {
            // Reading would ask the client to send a body that is refused.
            Some(_) if is_overloaded || expects_continue && !response.status().is_success() => true,
            Some(rest) => !Box::pin(drain(rest)).await,
            None => false,
        };
        self.state.lock().lingers = is_unread;
        if let Some(upgrade) = upgraded.zip(response.extensions_mut().remove::<Upgrade>()) {
            *self.upgrade.lock() = Some(upgrade);
        } else if is_unread || is_overloaded || pause_detection::is_stale() {
            response
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if response.extensions().get::<BreakOff>().is_some() && self.connection.is_replaceable() {
            response = break_off(response);
        }
        Ok(response.map(|body| TrackedBody {
            body: ResponseBody::new(body, admitted.ok()),
            _busy: busy,
        }))
    }
}

/// Marks the connection as busy until this is dropped.
struct Busy(Arc<Mutex<State>>);

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.lock().phase = Phase::Idle;
    }
}

/// A response body that keeps the connection marked as busy until it has been sent.
struct TrackedBody {
    body: ResponseBody,
    _busy: Busy,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
