//! Serves one HTTP/2 connection in a single task, which reads requests, runs unary calls and writes all replies.
//!
//! In each turn the task reads everything that has arrived, starts the calls in it, polls the calls that can make
//! progress and lets HTTP/2 frame their replies. Only then it writes, once (see `write_coalescing`). Streaming calls
//! run in separate tasks and pass their messages through HTTP/2's queues.
//!
//! Invariants: all unary calls of the connection are dropped with it. While more than [`Limits::unwritten_bytes_max`]
//! of replies wait for the client, no further calls start. Their requests stay in HTTP/2's queue, where flow control
//! bounds the messages but not the headers. When those headers take too much memory, the calls are refused.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::header::CONTENT_TYPE;
use http::{Method as HttpMethod, Request, Response, StatusCode};
use quorate_runtime::pause_detection;
use quorate_types::error::transport;
use quorate_types::refusal::Limit;
use quorate_types::{Code, Status};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, Sleep};

use super::connection_state::{ConnectionState, HeaderCharge, path};
use super::frame_tracker::FrameTracker;
use super::framing::MessageReader;
use super::keepalive::{Keepalive, PingPolicy, TOO_MANY_PINGS};
use super::payload::Payload;
use super::write_coalescing::{Cork, cork};
use super::{
    Api, CallContext, Kind, Limits, Method, RpcObserver, call, plain_http, resumable, stream, trailers, unary,
};
use crate::admission::{Connection, WAITING_MAX};
use crate::http::HttpService;
use crate::lingering_close::close_gracefully;
use crate::peer_info::PeerInfo;
use crate::stop::Stop;

/// Most bytes that a connection buffers for one call whose handler does not read.
const STREAM_WINDOW: u32 = 64 * 1024;
/// Most bytes buffered for all calls of a connection: one stream window for each call that may wait for memory, and 16
/// more so that other calls make progress.
const CONNECTION_WINDOW: u32 = (WAITING_MAX as u32 + 16) * STREAM_WINDOW;
/// Bytes that HTTP/2 queues for one stream before it reports no capacity.
const SEND_BUFFER_BYTES: usize = 256 * 1024;
/// Calls that we reset and whose client may still send frames for them.
const RESETS_REMEMBERED: usize = 1000;
/// How long we wait for the client to close a connection that we have closed. A shutdown waits for connections, so this
/// must stay well below the shutdown's deadline.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
/// Memory for the overhead of small DATA frames that no handler has read yet. The library counts 256 bytes per frame,
/// less its payload. With the library's default, a client that opens two thousand watches at once would be
/// disconnected.
const SMALL_FRAMES_BUDGET: usize = 8 * 1024 * 1024;

/// The handlers and limits that all connections share.
pub struct Rpc<A> {
    pub(crate) api: Arc<A>,
    pub(super) observer: Arc<dyn RpcObserver>,
    pub(super) limits: Limits,
}

impl<A: Api> Rpc<A> {
    pub fn new(api: Arc<A>, observer: Arc<dyn RpcObserver>, limits: Limits) -> Arc<Self> {
        Arc::new(Self { api, observer, limits })
    }

    fn builder(&self) -> h2::server::Builder {
        let limits = &self.limits;
        let mut builder = h2::server::Builder::new();
        builder
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_header_list_size(limits.header_bytes_max)
            .max_concurrent_streams(limits.concurrent_streams_max.min(Limits::STREAMS_MAX))
            .max_pending_accept_reset_streams(limits.pending_resets_max)
            .max_concurrent_reset_streams(RESETS_REMEMBERED)
            .max_local_error_reset_streams(Some(1024))
            .max_send_buffer_size(SEND_BUFFER_BYTES)
            .data_frame_budget(SMALL_FRAMES_BUDGET);
        builder
    }
}

fn too_many_calls(conn: &ConnectionState) -> Response<()> {
    let status = Status::new(
        Code::ResourceExhausted,
        "too many calls at a time on this connection, try again later",
    )
    .because_of(Limit::Queue);
    conn.admitted.refusals().record_status(&status, &[], conn.peer.addr);
    trailers::only(StatusCode::OK, &status)
}

enum Route {
    Grpc(Method, CallContext),
    Http,
    Refuse(Box<Response<()>>),
}

/// Classifies a request. The checks have the order of Go's server, so that clients get the same error.
fn route(request: &mut Request<RecvStream>, conn: &ConnectionState, api: &impl Api, has_http: bool) -> Route {
    let refuse = |http, status: &Status| Route::Refuse(Box::new(trailers::only(http, status)));
    let content_type = request
        .headers()
        .get(CONTENT_TYPE)
        .map_or(&b""[..], |value| value.as_bytes());
    if !is_grpc(content_type) {
        if has_http && !content_type.starts_with(b"application/grpc") {
            return Route::Http;
        }
        let shown = String::from_utf8_lossy(content_type);
        let status = Status::new(
            Code::InvalidArgument,
            format!("invalid gRPC request content-type {shown:?}"),
        );
        return refuse(StatusCode::UNSUPPORTED_MEDIA_TYPE, &status);
    }
    if request.method() != HttpMethod::POST {
        let status = Status::new(
            Code::Internal,
            format!(
                "Received a HEADERS frame with :method {:?} which should be POST",
                request.method().as_str()
            ),
        );
        return refuse(StatusCode::METHOD_NOT_ALLOWED, &status);
    }
    let timeout = match call::parse_timeout(request.headers()) {
        Ok(timeout) => timeout,
        Err(status) => return refuse(StatusCode::BAD_REQUEST, &status),
    };
    let method = Method::from_path(path(request)).filter(|method| api.offers(*method));
    let Some(method) = method else {
        return refuse(StatusCode::OK, &unknown(path(request), api));
    };
    // A deadline beyond the clock's range means no deadline.
    let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let metadata = std::mem::take(request.headers_mut());
    Route::Grpc(method, CallContext::new(Arc::clone(&conn.peer), metadata, deadline))
}

/// `application/grpc`, alone or followed by a subtype or a parameter.
fn is_grpc(content_type: &[u8]) -> bool {
    match content_type.strip_prefix(b"application/grpc") {
        Some(rest) => matches!(rest.first(), None | Some(b'+' | b';')),
        None => false,
    }
}

fn unknown(path: &str, api: &impl Api) -> Status {
    let name = path.strip_prefix('/').unwrap_or(path);
    let is_known = |service| {
        let mut offered = Method::ALL.iter().filter(|method| api.offers(**method));
        offered.any(|method| method.service() == service)
    };
    match name.rsplit_once('/') {
        None => Status::new(Code::Unimplemented, format!("malformed method name: {path:?}")),
        Some((service, method)) if is_known(service) => transport::unknown_method(service, method),
        Some((service, _)) => transport::unknown_service(service),
    }
}

/// Serves one connection until it closes, `stop` is signalled, or the client breaks a limit.
pub(crate) async fn serve<A, S>(
    rpc: Arc<Rpc<A>>,
    io: S,
    peer: Arc<PeerInfo>,
    admitted: Arc<Connection>,
    http: Option<HttpService>,
    stop: Stop,
) -> Result<(), h2::Error>
where
    A: Api,
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let conn = ConnectionState::new(Arc::clone(&rpc.observer), peer, &rpc.limits, admitted);
    let pings = PingPolicy::new(rpc.limits.ping_interval_min);
    let (io, cork) = cork(io, FrameTracker::new(pings));
    let mut h2 = rpc.builder().handshake::<_, Payload>(io).await?;
    cork.close();
    let mut keepalive = match (rpc.limits.keepalive_interval, h2.ping_pong()) {
        (Some(interval), Some(pings)) => Some(Keepalive::new(pings, interval, rpc.limits.keepalive_timeout)),
        _ => None,
    };
    let mut calls = FuturesUnordered::new();
    let mut drain = pin!(stop.drain.cancelled());
    let mut unwanted = pin!(conn.unwanted.cancelled());
    let mut draining = false;
    let mut stall = Stall::new(rpc.limits.frame_deadline);
    // Header bytes received by the last time when no call waited to be accepted.
    let mut taken_up = 0;
    let ended = std::future::poll_fn(|cx| {
        // A client learns that its connection is stale before it gets a refusal, so it retries on a new one.
        if !draining
            && (drain.as_mut().poll(cx).is_ready()
                || unwanted.as_mut().poll(cx).is_ready()
                || pause_detection::is_stale())
        {
            draining = true;
            h2.graceful_shutdown();
        }
        // Whether HTTP/2 may have something to read or to frame.
        let mut has_progress = true;
        loop {
            // Poll a new call before accepting the next one, so that the check of `blocked_bytes` below counts its
            // reply.
            while let Poll::Ready(Some(())) = calls.poll_next_unpin(cx) {
                has_progress = true;
            }
            if !std::mem::take(&mut has_progress) {
                break;
            }
            // Start no further calls while too many reply bytes wait, or when the connection is about to end.
            let gated =
                conn.resets.is_spent() || conn.blocked_bytes.load(Ordering::Relaxed) > rpc.limits.unwritten_bytes_max;
            // Calls that wait in HTTP/2's queue hold their headers in memory. Accept and refuse them when these are too
            // many.
            let crowded = || {
                let waiting = cork.with_frames(|frames| frames.header_bytes()) - taken_up;
                waiting > rpc.limits.open_header_bytes_max as u64
            };
            if gated && !crowded() {
                if let Poll::Ready(result) = h2.poll_closed(cx) {
                    return Poll::Ready(result);
                }
            } else {
                match h2.poll_accept(cx) {
                    Poll::Pending => taken_up = cork.with_frames(|frames| frames.header_bytes()),
                    Poll::Ready(None) => return Poll::Ready(Ok(())),
                    Poll::Ready(Some(Err(error))) => return Poll::Ready(Err(error)),
                    Poll::Ready(Some(Ok((mut request, respond)))) => {
                        has_progress = true;
                        let headers = HeaderCharge::new(&conn, &request).filter(|_| !gated);
                        let Some(headers) = headers else {
                            refuse(respond, too_many_calls(&conn));
                            continue;
                        };
                        match (route(&mut request, &conn, &*rpc.api, http.is_some()), headers.admit()) {
                            (Route::Grpc(method, _), Err(refusal)) => {
                                let status = resumable(method, refusal.into());
                                refuse(respond, trailers::only(StatusCode::OK, &status));
                            }
                            (Route::Grpc(method, call), Ok(ticket)) => {
                                let api = Arc::clone(&rpc.api);
                                let conn = Arc::clone(&conn);
                                let body = MessageReader::new(request.into_body(), ticket, method, &call, &conn);
                                match method.kind() {
                                    Kind::Unary => {
                                        calls.push(unary::serve(api, conn, method, call, body, respond, headers));
                                    }
                                    Kind::ServerStream | Kind::Bidi => {
                                        let serve =
                                            stream::http2::serve(api, conn, method, call, body, respond, headers);
                                        stop.tasks.spawn(pause_detection::inherit(serve));
                                    }
                                }
                            }
                            (Route::Http, admitted) => {
                                if let Some(http) = http.clone() {
                                    let conn = Arc::clone(&conn);
                                    let serve = plain_http::serve(http, conn, admitted, request, respond, headers);
                                    stop.tasks.spawn(pause_detection::inherit(serve));
                                }
                            }
                            (Route::Refuse(response), _) => refuse(respond, *response),
                        }
                    }
                }
            }
        }
        let (pings_abused, unfinished, was_burst) = cork.with_frames(|frames| {
            let abused = frames.pings.is_abused();
            frames.pings.update(h2.has_streams());
            (abused, frames.unfinished(), frames.end_turn())
        });
        if pings_abused {
            tracing::debug!("client pings too often");
            return disconnect(&cork, cx, TOO_MANY_PINGS);
        }
        if conn.resets.is_spent() {
            tracing::debug!("client resets too many calls");
            return disconnect(&cork, cx, "too_many_resets");
        }
        if was_burst && conn.admitted.check_burst().is_err() {
            return disconnect(&cork, cx, "too many calls for the memory limit of this member");
        }
        if unfinished.is_some() && conn.admitted.buffer_headers(cork.held_header_bytes()).is_err() {
            return disconnect(&cork, cx, "no memory for headers");
        }
        if stall.poll(cx, unfinished).is_ready() {
            tracing::debug!("a frame did not arrive in time");
            return Poll::Ready(Ok(()));
        }
        if let Some(keepalive) = &mut keepalive
            && keepalive.poll_dead(cx, cork.reads()).is_ready()
        {
            tracing::debug!("client did not respond to a keepalive ping");
            return Poll::Ready(Ok(()));
        }
        match cork.poll_drain(cx) {
            Poll::Ready(Err(error)) => {
                tracing::debug!(%error, "write to client failed");
                Poll::Ready(Ok(()))
            }
            _ => Poll::Pending,
        }
    })
    .await;
    drop((calls, h2)); // unfinished calls can't get a response any more
    if ended.is_ok() {
        // The client may be sending its next request. It must still read our last frame, which says that this request
        // was not processed.
        close_gracefully(cork.io(), CLOSE_TIMEOUT).await;
    }
    ended
}

fn refuse(mut respond: SendResponse<Payload>, response: Response<()>) {
    // An error means that the client has already reset the call.
    let _ = respond.send_response(response, true);
}

/// Closes the connection of a client that does something too often. If the socket has no room for the last frame, the
/// frame is lost.
fn disconnect<S: AsyncRead + AsyncWrite + Unpin>(
    cork: &Cork<S>,
    cx: &mut Context<'_>,
    why: &str,
) -> Poll<Result<(), h2::Error>> {
    cork.append(&enhance_your_calm(why));
    let _ = cork.poll_drain(cx);
    Poll::Ready(Ok(()))
}

/// The GOAWAY frame for a client that exceeds a limit.
fn enhance_your_calm(why: &str) -> Vec<u8> {
    const GOAWAY: u8 = 0x7;
    const LAST_STREAM: u32 = 0x7fff_ffff;
    let mut frame = vec![0, 0, 8 + why.len() as u8, GOAWAY, 0, 0, 0, 0, 0];
    frame.extend_from_slice(&LAST_STREAM.to_be_bytes());
    frame.extend_from_slice(&u32::from(Reason::ENHANCE_YOUR_CALM).to_be_bytes());
    frame.extend_from_slice(why.as_bytes());
    frame
}

/// The deadline of an incomplete frame. The timer is moved only when it fires, because on a busy connection nearly
/// every turn ends inside another frame.
struct Stall {
    deadline: Duration,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Stall {
    fn new(deadline: Duration) -> Self {
        Self { deadline, timer: None }
    }

    /// Ready when the frame that began at `unfinished` is overdue.
    fn poll(&mut self, cx: &mut Context<'_>, unfinished: Option<std::time::Instant>) -> Poll<()> {
        let due = unfinished.map(|since| Instant::from_std(since) + self.deadline);
        loop {
            let timer = match (&mut self.timer, due) {
                (Some(timer), _) => timer,
                (None, Some(due)) => self.timer.insert(Box::pin(tokio::time::sleep_until(due))),
                (None, None) => return Poll::Pending,
            };
            ready!(timer.as_mut().poll(cx));
            match due {
                Some(due) if due <= Instant::now() => return Poll::Ready(()),
                Some(due) => timer.as_mut().reset(due),
                None => self.timer = None,
            }
        }
    }
}
