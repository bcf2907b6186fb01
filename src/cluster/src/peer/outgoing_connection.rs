//! One connection of a lane, on the requesting side.

use super::dial::{NO_HTTP2, PeerStream};
use super::frames::{self, Reader};
use super::local_member::LocalMember;
use super::protocol::{LINK_PATH, NO_RESPONSE, PING_INTERVAL, open_call};
use super::reverse_requests;
use super::reverse_streams::Offered;
use bytes::{Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use quorate_raft::handshake::{CheckedLink, Handshake, Route};
use quorate_raft::peer::clocks::Clocks;
use quorate_raft::peer::{Lane, PeerError, Reason, Request, Response};
use quorate_telemetry::latency::conditions::Conditions;
use quorate_telemetry::metrics::peers::Peer;
use quorate_types::Url;
use quorate_types::proto::quorate::peer::{self as pb, Ping};
use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};
use tokio_util::io::InspectReader;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::AbortOnDropHandle;

/// Maximum number of unacknowledged pings that are remembered. A peer that responds to other requests but not to pings
/// may be sent more.
const PINGS_MAX: usize = 32;

/// Requests are written together up to this size.
const WRITE_BYTES: usize = 256 << 10;

/// A request and the channel for its response.
pub struct Call {
    pub request: Request,
    /// `None`: the request needs no response.
    pub reply: Option<oneshot::Sender<Result<Response, PeerError>>>,
}

impl Call {
    /// Tells the caller that the request was not sent.
    pub fn refuse(self, to: u64, reason: String) {
        if let Some(reply) = self.reply {
            let _ = reply.send(Err(PeerError::Unreachable { to, reason }));
        }
    }
}

/// The settings that a session takes from its lane.
pub(super) struct SessionOptions<'a> {
    pub to: u64,
    pub local: &'a LocalMember,
    pub metrics: &'a Arc<Peer>,
    pub idle_timeout: Duration,
}

/// Why a connection ended or could not be opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionEnd {
    #[error("{0}")]
    Dial(#[from] std::io::Error),
    #[error("{}", frames::describe(.0))]
    Http(#[from] h2::Error),
    #[error("{0}")]
    Frames(#[from] frames::Error),
    #[error("it responds with HTTP status {0}")]
    Status(http::StatusCode),
    #[error("{}", .0.text)]
    Refused(pb::Refused),
    #[error("it sent an unexpected message")]
    Protocol,
    #[error("it closed the connection")]
    Closed,
    #[error("no response in time")]
    TimedOut,
    #[error("its peer URLs are unknown")]
    NoUrl,
    #[error("no welcome from {url}: {reason}; is this the peer URL of a Quorate member?")]
    NoWelcome { url: String, reason: String },
}

impl SessionEnd {
    /// Changes an error that occurred before the welcome, because the other side may not be a member at all.
    pub fn before_welcome(self, url: &Url) -> Self {
        match self {
            // The first bytes of an HTTP/1 response read as the length of a huge frame.
            Self::Http(error) | Self::Frames(frames::Error::Http(error))
                if error.reason() == Some(h2::Reason::FRAME_SIZE_ERROR) =>
            {
                let url = url.to_string();
                let reason = NO_HTTP2.to_owned();
                Self::NoWelcome { url, reason }
            }
            Self::Http(_) | Self::Frames(_) | Self::Status(_) | Self::Protocol | Self::Closed | Self::TimedOut => {
                let url = url.to_string();
                let reason = self.to_string();
                Self::NoWelcome { url, reason }
            }
            other => other,
        }
    }
}

enum Responses {
    Waiting(ResponseFuture),
    Open(Reader),
}

/// A connection for requests to a peer.
pub(super) struct Session {
    to: u64,
    /// `None` if the peer opened the connection: then its listener drives it.
    connection: Option<h2::client::Connection<Box<dyn PeerStream>, Bytes>>,
    /// Set when the connection receives bytes.
    has_received: Arc<AtomicBool>,
    /// Responds to the requests that the peer sends on this connection.
    _offer: Option<AbortOnDropHandle<()>>,
    /// Set if the peer opened the connection. Cancelled when that connection is about to end or is no longer needed.
    closing: Option<(CancellationToken, Pin<Box<WaitForCancellationFutureOwned>>)>,
    requests: h2::SendStream<Bytes>,
    responses: Responses,
    waiting: HashMap<u64, oneshot::Sender<Result<Response, PeerError>>>,
    number: u64,
    out: BytesMut,
    last_contact: Instant,
    pings: Interval,
    /// Unacknowledged pings: their numbers and the times when they were sent.
    pending_pings: VecDeque<(u64, Instant)>,
    metrics: Arc<Peer>,
    conditions: Arc<Conditions>,
    clocks: Arc<Clocks>,
    handshake: Arc<Handshake>,
    idle_timeout: Duration,
}

/// A session that has passed the handshake. No other one carries requests.
pub(super) struct CheckedSession {
    session: Session,
    link: CheckedLink,
}

impl CheckedSession {
    /// Lets the peer send requests on this connection, too.
    pub fn offer(&mut self, local: &LocalMember, lane: Lane, calls: SendRequest<Bytes>) {
        let offer = reverse_requests::offer(local.port.clone(), lane, local.hello(self.session.to), calls);
        self.session._offer = Some(AbortOnDropHandle::new(tokio::spawn(offer)));
    }

    /// The token that ends this session; `None` unless the peer opened the connection.
    pub fn replaced(&self) -> Option<CancellationToken> {
        self.session.closing.as_ref().map(|(closing, _)| closing.clone())
    }

    pub async fn run(self, calls: mpsc::UnboundedReceiver<Call>) -> SessionEnd {
        self.session.run(&self.link, calls).await
    }
}

impl Session {
    /// Begins a session on a new connection to the peer. The second returned value can begin further calls on it.
    pub async fn open(
        io: Box<dyn PeerStream>,
        options: SessionOptions<'_>,
    ) -> Result<(Self, SendRequest<Bytes>), SessionEnd> {
        let has_received = Arc::<AtomicBool>::default();
        let flag = has_received.clone();
        // Watch for bytes below HTTP/2, because a peer that is receiving a long message sends only window updates.
        let io = InspectReader::new(io, move |bytes: &[u8]| {
            if !bytes.is_empty() {
                flag.store(true, Ordering::Relaxed);
            }
        });
        let (calls, connection, response, requests) =
            open_call(Box::new(io), LINK_PATH, frames::LINK_UNSENT_BYTES).await?;
        let mut session = Self::on(Some(connection), requests, Responses::Waiting(response), options);
        session.has_received = has_received;
        Ok((session, calls))
    }

    fn on(
        connection: Option<h2::client::Connection<Box<dyn PeerStream>, Bytes>>,
        requests: h2::SendStream<Bytes>,
        responses: Responses,
        options: SessionOptions<'_>,
    ) -> Self {
        let mut pings = interval(PING_INTERVAL);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            to: options.to,
            connection,
            has_received: Arc::default(),
            _offer: None,
            closing: None,
            requests,
            responses,
            waiting: HashMap::new(),
            number: 0,
            out: BytesMut::new(),
            last_contact: Instant::now(),
            pings,
            pending_pings: VecDeque::new(),
            metrics: options.metrics.clone(),
            conditions: options.local.port.conditions.clone(),
            clocks: options.local.clocks.clone(),
            handshake: options.local.handshake.clone(),
            idle_timeout: options.idle_timeout,
        }
    }

    /// Begins a session on a stream that the peer offered.
    pub fn reverse(offered: Offered, options: SessionOptions<'_>) -> Self {
        let mut session = Self::on(None, offered.requests, Responses::Open(offered.responses), options);
        let closing = offered.closing.child_token();
        session.closing = Some((closing.clone(), Box::pin(closing.cancelled_owned())));
        session
    }

    fn queue_request(&mut self, request: Request) -> u64 {
        self.number += 1;
        self.queue_numbered(self.number, request);
        self.number
    }

    fn queue_numbered(&mut self, number: u64, request: Request) {
        let request = pb::Request {
            number,
            state: matches!(request, Request::Hello(_)).then(|| self.handshake.greeting_for(self.to)),
            body: Some(request),
        };
        frames::put(&mut self.out, &request);
    }

    pub async fn greet(mut self, hello: pb::Hello) -> Result<CheckedSession, SessionEnd> {
        let response = self.send_hello(hello).await?;
        let state = response.state.as_deref();
        let route = match self.connection {
            Some(_) => Route::Dialled,
            None => Route::Reverse,
        };
        match response.body {
            Some(Response::Welcome(welcome)) => {
                let link = self.handshake.welcomed(self.to, &welcome, state, route);
                let link = link.map_err(SessionEnd::Refused)?;
                self.clocks.record(self.to, welcome.now);
                Ok(CheckedSession { session: self, link })
            }
            Some(Response::Refused(refused)) => {
                self.handshake.refused(self.to, state, &refused);
                Err(SessionEnd::Refused(refused))
            }
            _ => Err(SessionEnd::Protocol),
        }
    }

    /// Sends the hello, and waits for its response.
    async fn send_hello(&mut self, hello: pb::Hello) -> Result<pb::Response, SessionEnd> {
        self.queue_request(Request::Hello(hello));
        std::future::poll_fn(|cx| {
            self.flush()?;
            if let Poll::Ready(response) = self.poll_response(cx) {
                return Poll::Ready(response);
            }
            self.poll_connection(cx)?;
            self.poll_response(cx)
        })
        .await
    }

    fn flush(&mut self) -> Result<(), SessionEnd> {
        if !self.out.is_empty() {
            // Send regardless of the flow-control window, because the callers limit how much is in flight.
            self.metrics.sent(self.out.len());
            self.requests.send_data(self.out.split().freeze(), false)?;
        }
        Ok(())
    }

    /// Drives the connection. `Ok` means that it can do nothing more at the moment.
    fn poll_connection(&mut self, cx: &mut Context<'_>) -> Result<(), SessionEnd> {
        if let Some((_, closing)) = &mut self.closing
            && closing.as_mut().poll(cx).is_ready()
        {
            return Err(SessionEnd::Closed);
        }
        let Some(connection) = &mut self.connection else {
            return Ok(());
        };
        match Pin::new(connection).poll(cx) {
            // A peer that stops closes its response stream first. After a crash the stream has an error, which says
            // more.
            Poll::Ready(Ok(())) => match self.poll_response(cx) {
                Poll::Ready(Err(error)) => Err(error),
                _ => Err(SessionEnd::Closed),
            },
            Poll::Ready(Err(error)) => Err(error.into()),
            Poll::Pending => Ok(()),
        }
    }

    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Result<pb::Response, SessionEnd>> {
        loop {
            match &mut self.responses {
                Responses::Waiting(response) => match std::task::ready!(Pin::new(response).poll(cx)) {
                    Ok(response) if response.status() == http::StatusCode::OK => {
                        self.responses = Responses::Open(Reader::new(response.into_body()));
                    }
                    Ok(response) => return Poll::Ready(Err(SessionEnd::Status(response.status()))),
                    Err(error) => return Poll::Ready(Err(error.into())),
                },
                Responses::Open(reader) => {
                    return match std::task::ready!(reader.poll_next(cx)) {
                        Some(Ok(response)) => Poll::Ready(Ok(response)),
                        Some(Err(error)) => Poll::Ready(Err(error.into())),
                        None => Poll::Ready(Err(SessionEnd::Closed)),
                    };
                }
            }
        }
    }

    async fn run(mut self, link: &CheckedLink, mut calls: mpsc::UnboundedReceiver<Call>) -> SessionEnd {
        let ended = std::future::poll_fn(|cx| match self.poll(cx, link, &mut calls) {
            Ok(()) => Poll::Pending,
            Err(ended) => Poll::Ready(ended),
        })
        .await;
        let mut failed = self.waiting.len();
        let lost = || Err(PeerError::Lost { to: self.to });
        for (_, reply) in self.waiting.drain() {
            let _ = reply.send(lost());
        }
        // These calls are still queued, so they were certainly not sent.
        calls.close();
        while let Ok(call) = calls.try_recv() {
            failed += 1;
            call.refuse(self.to, ended.to_string());
        }
        self.metrics.send_failed(failed);
        if !matches!(ended, SessionEnd::Refused(_) | SessionEnd::Closed) {
            self.metrics.receive_failed();
        }
        ended
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        link: &CheckedLink,
        calls: &mut mpsc::UnboundedReceiver<Call>,
    ) -> Result<(), SessionEnd> {
        loop {
            while self.out.len() < WRITE_BYTES
                && let Poll::Ready(Some(call)) = calls.poll_recv(cx)
            {
                match call.reply {
                    Some(reply) => {
                        let number = self.queue_request(call.request);
                        self.waiting.insert(number, reply);
                    }
                    None => self.queue_numbered(NO_RESPONSE, call.request),
                }
            }
            let may_have_calls = self.out.len() >= WRITE_BYTES;
            while self.pings.poll_tick(cx).is_ready() {
                let number = self.queue_request(Request::Ping(Ping {}));
                if self.pending_pings.len() < PINGS_MAX {
                    self.pending_pings.push_back((number, Instant::now()));
                }
                // Pings wait behind a long message. The peer's window updates show meanwhile that it is alive.
                if self.has_received.swap(false, Ordering::Relaxed) {
                    self.last_contact = Instant::now();
                }
                let oldest = self.pending_pings.front();
                if oldest.is_some_and(|(_, since)| (*since).max(self.last_contact).elapsed() > self.idle_timeout) {
                    return Err(SessionEnd::TimedOut);
                }
            }
            self.flush()?;
            while let Poll::Ready(response) = self.poll_response(cx) {
                let response = response?;
                self.last_contact = Instant::now();
                self.handle_response(link, response)?;
            }
            self.count_received();
            self.poll_connection(cx)?;
            // Every other source has registered the waker, so only calls that did not fit need another round.
            if !may_have_calls {
                return Ok(());
            }
        }
    }

    fn count_received(&mut self) {
        if let Responses::Open(reader) = &mut self.responses {
            let bytes = reader.count();
            if bytes > 0 {
                self.metrics.received(bytes);
            }
        }
    }

    /// Removes the acknowledged ping and all older ones, because any response shows that the peer is alive. The
    /// response to a ping also gives the round-trip time.
    fn record_pong(&mut self, number: u64) -> Option<Duration> {
        let mut round_trip = None;
        while let Some((of, left)) = self.pending_pings.front().copied() {
            if of > number {
                break;
            }
            self.pending_pings.pop_front();
            if of == number {
                round_trip = Some(left.elapsed());
            }
        }
        round_trip.inspect(|took| self.metrics.round_trip(*took))
    }

    fn handle_response(&mut self, link: &CheckedLink, response: pb::Response) -> Result<(), SessionEnd> {
        let body = response.body.ok_or(SessionEnd::Protocol)?;
        let delays = response.delays.map(|delays| *delays);
        if let Response::Pong(pong) = body {
            link.pong(&pong, response.state.as_deref())
                .map_err(SessionEnd::Refused)?;
            self.clocks.record(self.to, pong.now);
            let round_trip = self.record_pong(response.number);
            self.conditions.heard_from(self.to, round_trip, delays);
            return Ok(());
        }
        if delays.is_some() {
            self.conditions.heard_from(self.to, None, delays);
        }
        if let Response::Append(_) = body {
            self.metrics.heartbeat_acknowledged(std::time::Instant::now());
        }
        let reply = self.waiting.remove(&response.number);
        let Response::Refused(refused) = body else {
            if let Some(reply) = reply {
                let _ = reply.send(Ok(body));
            }
            return Ok(());
        };
        let reason = refused.reason();
        if let Some(reply) = reply {
            let to = self.to;
            let text = refused.text.clone();
            let _ = reply.send(Err(PeerError::Refused { to, reason, text }));
        }
        // These two reasons concern a single request. Any other refusal ends the link.
        if matches!(reason, Reason::Malformed | Reason::NotReady) {
            return Ok(());
        }
        self.handshake.refused(self.to, response.state.as_deref(), &refused);
        Err(SessionEnd::Refused(refused))
    }
}
