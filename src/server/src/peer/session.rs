//! One connection of a lane, on the requesting side.

use super::dial::{NO_HTTP2, PeerStream};
use super::frames::{self, Reader};
use super::handshake::Handshake;
use super::local_member::Identity;
use super::offers::Offered;
use super::protocol::{LINK, PING_EVERY, open_call};
use super::reverse;
use crate::metrics::peers::Peer;
use bytes::{Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use quorate_raft::peer::clocks::Clocks;
use quorate_raft::peer::{Answer, Lane, PeerError, Reason, Request};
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

/// Maximum number of unanswered pings that are remembered. A peer that answers other requests but no pings may be sent
/// more.
const PINGS_MAX: usize = 32;

/// Requests are written together up to this size.
const WRITE_BYTES: usize = 256 << 10;

/// A request and the channel for its answer.
pub struct Call {
    pub request: Request,
    pub reply: oneshot::Sender<Result<Answer, PeerError>>,
}

/// The settings that a session takes from its lane.
pub(super) struct SessionOptions<'a> {
    pub to: u64,
    pub identity: &'a Identity,
    pub metrics: &'a Arc<Peer>,
    pub patience: Duration,
}

/// Why a connection ended or could not be opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum Ended {
    #[error("{0}")]
    Dial(#[from] std::io::Error),
    #[error("{}", frames::in_words(.0))]
    Http(#[from] h2::Error),
    #[error("{0}")]
    Frames(#[from] frames::Error),
    #[error("it answers with HTTP status {0}")]
    Status(http::StatusCode),
    #[error("{}", .0.text)]
    Refused(pb::Refused),
    #[error(
        "it restarted with another data directory and lost what it had acknowledged: remove the member and add it \
         again"
    )]
    OtherIncarnation,
    #[error("it runs an older version, which can't apply what this cluster uses by now: upgrade it")]
    OlderVersion,
    #[error("it sent an unexpected message")]
    Protocol,
    #[error("it closed the connection")]
    Closed,
    #[error("no answer in time")]
    Silent,
    #[error("its peer URLs are unknown")]
    NoUrl,
    #[error("no welcome from {url}: {reason}; is this the peer URL of a Quorate member?")]
    NoWelcome { url: String, reason: String },
}

impl Ended {
    /// Changes an error that occurred before the welcome, because the other side may not be a member at all.
    pub fn before_welcome(self, url: &Url) -> Self {
        match self {
            // The first bytes of an HTTP/1 response read as the length of a huge frame.
            Self::Http(error) | Self::Frames(frames::Error::Http(error))
                if error.reason() == Some(h2::Reason::FRAME_SIZE_ERROR) =>
            {
                let (url, reason) = (url.to_string(), NO_HTTP2.to_owned());
                Self::NoWelcome { url, reason }
            }
            Self::Http(_) | Self::Frames(_) | Self::Status(_) | Self::Protocol | Self::Closed | Self::Silent => {
                let (url, reason) = (url.to_string(), self.to_string());
                Self::NoWelcome { url, reason }
            }
            told => told,
        }
    }
}

enum Answers {
    Waiting(ResponseFuture),
    Open(Reader),
}

/// A connection for requests to a peer.
pub(super) struct Session {
    to: u64,
    /// `None` if the peer opened the connection: then its listener drives it.
    connection: Option<h2::client::Connection<Box<dyn PeerStream>, Bytes>>,
    /// Set when the connection receives bytes.
    stirs: Arc<AtomicBool>,
    /// Answers the requests that the peer sends on this connection.
    _offer: Option<AbortOnDropHandle<()>>,
    /// Set if the peer opened the connection. Cancelled when that connection is about to end or is no longer needed.
    over: Option<(CancellationToken, Pin<Box<WaitForCancellationFutureOwned>>)>,
    requests: h2::SendStream<Bytes>,
    answers: Answers,
    waiting: HashMap<u64, oneshot::Sender<Result<Answer, PeerError>>>,
    number: u64,
    out: BytesMut,
    heard: Instant,
    pings: Interval,
    /// Unanswered pings: their numbers and the times when they were sent.
    pinged: VecDeque<(u64, Instant)>,
    metrics: Arc<Peer>,
    clocks: Arc<Clocks>,
    handshake: Arc<Handshake>,
    patience: Duration,
}

impl Session {
    /// Begins a session on a new connection to the peer. The second returned value can begin further calls on it.
    pub async fn open(
        io: Box<dyn PeerStream>,
        options: SessionOptions<'_>,
    ) -> Result<(Self, SendRequest<Bytes>), Ended> {
        let stirs = Arc::<AtomicBool>::default();
        let heard = stirs.clone();
        // Watch for bytes below HTTP/2, because a peer that is receiving a long message sends only window updates.
        let io = InspectReader::new(io, move |bytes: &[u8]| {
            if !bytes.is_empty() {
                heard.store(true, Ordering::Relaxed);
            }
        });
        let (calls, connection, response, requests) = open_call(Box::new(io), LINK).await?;
        let mut session = Self::on(Some(connection), requests, Answers::Waiting(response), options);
        session.stirs = stirs;
        Ok((session, calls))
    }

    /// Lets the peer send requests on this connection, too.
    pub fn offer(&mut self, identity: &Identity, lane: Lane, calls: SendRequest<Bytes>) {
        let offer = reverse::offer(identity.port.clone(), lane, identity.hello(self.to), calls);
        self._offer = Some(AbortOnDropHandle::new(tokio::spawn(offer)));
    }

    fn on(
        connection: Option<h2::client::Connection<Box<dyn PeerStream>, Bytes>>,
        requests: h2::SendStream<Bytes>,
        answers: Answers,
        options: SessionOptions<'_>,
    ) -> Self {
        let mut pings = interval(PING_EVERY);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            to: options.to,
            connection,
            stirs: Arc::default(),
            _offer: None,
            over: None,
            requests,
            answers,
            waiting: HashMap::new(),
            number: 0,
            out: BytesMut::new(),
            heard: Instant::now(),
            pings,
            pinged: VecDeque::new(),
            metrics: options.metrics.clone(),
            clocks: options.identity.clocks.clone(),
            handshake: options.identity.handshake.clone(),
            patience: options.patience,
        }
    }

    /// Begins a session on a stream that the peer offered.
    pub fn reverse(offered: Offered, options: SessionOptions<'_>) -> Self {
        let mut session = Self::on(None, offered.requests, Answers::Open(offered.answers), options);
        let over = offered.over.child_token();
        session.over = Some((over.clone(), Box::pin(over.cancelled_owned())));
        session
    }

    /// The token that ends this session; `None` unless the peer opened the connection.
    pub fn replaced(&self) -> Option<CancellationToken> {
        self.over.as_ref().map(|(over, _)| over.clone())
    }

    fn say(&mut self, request: Request) -> u64 {
        self.number += 1;
        let request = pb::Request {
            number: self.number,
            state: matches!(request, Request::Hello(_)).then(|| self.handshake.state_for(self.to)),
            body: Some(request),
        };
        frames::put(&mut self.out, &request);
        self.number
    }

    /// Sends the hello, and waits for its response.
    pub async fn greet(&mut self, hello: pb::Hello) -> Result<pb::Answer, Ended> {
        self.say(Request::Hello(hello));
        std::future::poll_fn(|cx| {
            self.flush()?;
            if let Poll::Ready(answer) = self.poll_answer(cx) {
                return Poll::Ready(answer);
            }
            self.poll_connection(cx)?;
            self.poll_answer(cx)
        })
        .await
    }

    fn flush(&mut self) -> Result<(), Ended> {
        if !self.out.is_empty() {
            // Send regardless of the flow-control window, because the callers limit how much is in flight.
            self.metrics.sent(self.out.len());
            self.requests.send_data(self.out.split().freeze(), false)?;
        }
        Ok(())
    }

    /// Drives the connection. `Ok` means that it can do nothing more at the moment.
    fn poll_connection(&mut self, cx: &mut Context<'_>) -> Result<(), Ended> {
        if let Some((_, over)) = &mut self.over
            && over.as_mut().poll(cx).is_ready()
        {
            return Err(Ended::Closed);
        }
        let Some(connection) = &mut self.connection else {
            return Ok(());
        };
        match Pin::new(connection).poll(cx) {
            // A peer that stops closes its answer stream first. After a crash the stream has an error, which says more.
            Poll::Ready(Ok(())) => match self.poll_answer(cx) {
                Poll::Ready(Err(error)) => Err(error),
                _ => Err(Ended::Closed),
            },
            Poll::Ready(Err(error)) => Err(error.into()),
            Poll::Pending => Ok(()),
        }
    }

    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Result<pb::Answer, Ended>> {
        loop {
            match &mut self.answers {
                Answers::Waiting(response) => match std::task::ready!(Pin::new(response).poll(cx)) {
                    Ok(response) if response.status() == http::StatusCode::OK => {
                        self.answers = Answers::Open(Reader::new(response.into_body()));
                    }
                    Ok(response) => return Poll::Ready(Err(Ended::Status(response.status()))),
                    Err(error) => return Poll::Ready(Err(error.into())),
                },
                Answers::Open(reader) => {
                    return match std::task::ready!(reader.poll_next(cx)) {
                        Some(Ok(answer)) => Poll::Ready(Ok(answer)),
                        Some(Err(error)) => Poll::Ready(Err(error.into())),
                        None => Poll::Ready(Err(Ended::Closed)),
                    };
                }
            }
        }
    }

    pub async fn run(mut self, mut calls: mpsc::UnboundedReceiver<Call>) -> Ended {
        let ended = std::future::poll_fn(|cx| match self.poll(cx, &mut calls) {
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
            let (to, reason) = (self.to, ended.to_string());
            let _ = call.reply.send(Err(PeerError::Unreachable { to, reason }));
        }
        self.metrics.send_failed(failed);
        if !matches!(ended, Ended::Refused(_) | Ended::Closed) {
            self.metrics.receive_failed();
        }
        ended
    }

    fn poll(&mut self, cx: &mut Context<'_>, calls: &mut mpsc::UnboundedReceiver<Call>) -> Result<(), Ended> {
        loop {
            let mut stirred = false;
            while self.out.len() < WRITE_BYTES
                && let Poll::Ready(Some(call)) = calls.poll_recv(cx)
            {
                stirred = true;
                let number = self.say(call.request);
                self.waiting.insert(number, call.reply);
            }
            while self.pings.poll_tick(cx).is_ready() {
                stirred = true;
                let number = self.say(Request::Ping(Ping {}));
                if self.pinged.len() < PINGS_MAX {
                    self.pinged.push_back((number, Instant::now()));
                }
                // Pings wait behind a long message. The peer's window updates show meanwhile that it is alive.
                if self.stirs.swap(false, Ordering::Relaxed) {
                    self.heard = Instant::now();
                }
                let oldest = self.pinged.front();
                if oldest.is_some_and(|(_, since)| (*since).max(self.heard).elapsed() > self.patience) {
                    return Err(Ended::Silent);
                }
            }
            self.flush()?;
            while let Poll::Ready(answer) = self.poll_answer(cx) {
                stirred = true;
                let answer = answer?;
                self.heard = Instant::now();
                self.answered(answer)?;
            }
            self.count_received();
            self.poll_connection(cx)?;
            if !stirred {
                return Ok(());
            }
        }
    }

    fn count_received(&mut self) {
        if let Answers::Open(reader) = &mut self.answers {
            let bytes = reader.count();
            if bytes > 0 {
                self.metrics.received(bytes);
            }
        }
    }

    /// Removes the answered ping and all older ones, because any answer shows that the peer is alive. The answer to a
    /// ping also gives the round-trip time.
    fn ponged(&mut self, number: u64) {
        while let Some((of, left)) = self.pinged.front().copied() {
            if of > number {
                break;
            }
            self.pinged.pop_front();
            if of == number {
                self.metrics.round_trip(left.elapsed());
            }
        }
    }

    fn answered(&mut self, answer: pb::Answer) -> Result<(), Ended> {
        let body = answer.body.ok_or(Ended::Protocol)?;
        if let Answer::Pong(pong) = body {
            // The lineage may have been unknown at the hello, and a copy of this member may have started since.
            let state = answer.state.map(|state| *state);
            self.handshake.check(self.to, state).map_err(Ended::Refused)?;
            self.handshake.record(self.to, state, None);
            self.clocks.heard(self.to, pong.now);
            self.ponged(answer.number);
            return Ok(());
        }
        if let Answer::Append(_) = body {
            self.metrics.heartbeat_answered(std::time::Instant::now());
        }
        let reply = self.waiting.remove(&answer.number);
        let Answer::Refused(refused) = body else {
            if let Some(reply) = reply {
                let _ = reply.send(Ok(body));
            }
            return Ok(());
        };
        let reason = refused.reason();
        if let Some(reply) = reply {
            let (to, text) = (self.to, refused.text.clone());
            let _ = reply.send(Err(PeerError::Refused { to, reason, text }));
        }
        // These two reasons concern a single request. Any other refusal ends the link.
        if matches!(reason, Reason::Malformed | Reason::NotReady) {
            return Ok(());
        }
        self.handshake
            .refused(self.to, answer.state.map(|state| *state), &refused);
        Err(Ended::Refused(refused))
    }
}
