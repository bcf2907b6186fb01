//! Responds to the requests of a peer on one stream.
//!
//! One task reads the requests, passes them to consensus in order, and writes the responses as they become ready,
//! several in one write. A response that the peer does not wait for is written with the next one.

use super::frames::{self, Reader};
use super::incoming_state::PeerPort;
use super::incoming_streams::IncomingStream;
use super::protocol::{NO_RESPONSE, PING_INTERVAL, head, trailers};
use bytes::{Bytes, BytesMut};
use futures_util::stream::{FuturesUnordered, StreamExt};
use h2::RecvStream;
use h2::server::SendResponse;
use prost::Message;
use quorate_raft::handshake::{Route, UncheckedLineage};
use quorate_raft::peer::{APPENDS_MAX, BoxFuture, Reason, Request, Response};
use quorate_telemetry::metrics::peers::Peer;
use quorate_types::proto::quorate::peer as pb;
use quorate_types::proto::quorate::peer::forward_response::ForwardStatus;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::time::{Interval, MissedTickBehavior, interval};
use tracing::{debug, warn};

/// Maximum number and total size of the requests of one link that are in progress. Further requests wait in HTTP/2's
/// flow-control window.
const REQUESTS_MAX: usize = APPENDS_MAX + 256;
const REQUEST_BYTES_MAX: usize = 64 << 20;

/// Deferred responses are written once they take this many bytes, or with the next pong.
const DEFERRED_BYTES_MAX: usize = 1 << 10;

/// Responds to the requests on a connection that this member has opened, until their stream ends.
pub(super) async fn run(port: PeerPort, requests: RecvStream, responses: h2::SendStream<Bytes>) {
    let mut link = Responder::on(port, Route::Reverse, requests, responses);
    std::future::poll_fn(|cx| {
        loop {
            match link.poll(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Progress::PollAgain) => {}
                Poll::Ready(Progress::SessionEnd) => return Poll::Ready(()),
            }
        }
    })
    .await;
}

pub(super) enum Progress {
    /// The caller must poll again, because no waker may be registered.
    PollAgain,
    SessionEnd,
}

/// One stream of requests and its responses.
pub(super) struct Responder {
    port: PeerPort,
    route: Route,
    reader: Reader,
    responses: h2::SendStream<Bytes>,
    /// `None` until the peer's hello was accepted.
    hello: Option<Arc<pb::Hello>>,
    lineage: UncheckedLineage,
    /// The peer's metrics; `None` until its hello was accepted.
    peer: Option<Arc<Peer>>,
    _counted: Option<IncomingStream>,
    /// Requests in progress, each with the size of its message.
    in_flight: FuturesUnordered<BoxFuture<(usize, pb::Response)>>,
    in_flight_bytes: usize,
    out: BytesMut,
    /// The bytes of `out` that are deferred responses.
    deferred_bytes: usize,
    ending: bool,
    /// When the peer is told that this member is alive, while the limits keep its pings unread.
    keepalives: Interval,
}

impl Responder {
    pub(super) fn open(port: PeerPort, body: RecvStream, respond: &mut SendResponse<Bytes>) -> Option<Self> {
        let responses = respond.send_response(head(), false).ok()?;
        Some(Self::on(port, Route::Dialled, body, responses))
    }

    fn on(port: PeerPort, route: Route, requests: RecvStream, responses: h2::SendStream<Bytes>) -> Self {
        let mut keepalives = interval(PING_INTERVAL);
        keepalives.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            port,
            route,
            reader: Reader::new(requests),
            responses,
            hello: None,
            lineage: UncheckedLineage::default(),
            peer: None,
            _counted: None,
            in_flight: FuturesUnordered::new(),
            in_flight_bytes: 0,
            out: BytesMut::new(),
            deferred_bytes: 0,
            ending: false,
            keepalives,
        }
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.hello.is_some()
    }

    /// True while this member reads no further request.
    fn is_full(&self) -> bool {
        self.in_flight.len() >= REQUESTS_MAX || self.in_flight_bytes >= REQUEST_BYTES_MAX
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Closes the stream gracefully, so that the peer sees no failure.
    pub(super) fn end(mut self) {
        let _ = self.responses.send_data(self.out.freeze(), true);
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Progress> {
        let mut has_received = false;
        while !self.ending && !self.is_full() {
            match self.reader.poll_next::<pb::Request>(cx) {
                Poll::Pending => break,
                Poll::Ready(Some(Ok(request))) => {
                    has_received = true;
                    self.handle_request(request);
                }
                Poll::Ready(Some(Err(error))) if error.is_end() => {
                    debug!(%error, "a peer closed its link");
                    return Poll::Ready(Progress::SessionEnd);
                }
                Poll::Ready(Some(Err(error))) => {
                    warn!(%error, "a peer sent an invalid message");
                    match &self.peer {
                        Some(peer) => peer.receive_failed(),
                        None => self.port.metrics.receive_failed(),
                    }
                    self.responses.send_reset(h2::Reason::PROTOCOL_ERROR);
                    return Poll::Ready(Progress::SessionEnd);
                }
                Poll::Ready(None) => self.ending = true,
            }
        }
        let was_full = self.is_full();
        if has_received && let Some(peer) = &self.peer {
            peer.received(self.reader.count());
        }
        while let Poll::Ready(Some((bytes, response))) = self.in_flight.poll_next_unpin(cx) {
            self.in_flight_bytes -= bytes;
            self.queue_response(&response);
        }
        // A slow disk can hold up the requests in progress for longer than the peer waits for the response to a ping.
        // The peer would then send them all again on a new connection.
        while self.is_full() && self.keepalives.poll_tick(cx).is_ready() {
            self.send_keepalive();
        }
        let may_defer = if self.ending { 0 } else { DEFERRED_BYTES_MAX };
        if self.out.len() > self.deferred_bytes.min(may_defer) {
            self.deferred_bytes = 0;
            if let Some(peer) = &self.peer {
                peer.sent(self.out.len());
            }
            if self.responses.send_data(self.out.split().freeze(), false).is_err() {
                return Poll::Ready(Progress::SessionEnd);
            }
        }
        if self.ending && self.in_flight.is_empty() {
            let _ = self.responses.send_trailers(trailers());
            return Poll::Ready(Progress::SessionEnd);
        }
        if self.responses.poll_reset(cx).is_ready() {
            return Poll::Ready(Progress::SessionEnd);
        }
        // The reader was not polled while the limits held, so it lacks the waker. All else has it.
        if was_full && !self.is_full() {
            Poll::Ready(Progress::PollAgain)
        } else {
            Poll::Pending
        }
    }

    /// Sends a pong without a ping.
    fn send_keepalive(&mut self) {
        if let (Ok(service), Some(hello)) = (self.port.service(), &self.hello) {
            frames::put(
                &mut self.out,
                &self.port.response(hello.from, 0, service.pong(hello.from)),
            );
        }
    }

    fn queue_response(&mut self, response: &pb::Response) {
        let before = self.out.len();
        match &response.body {
            Some(Response::Refused(refused)) => {
                self.ending |= !matches!(refused.reason(), Reason::NotReady | Reason::Malformed);
                frames::put(&mut self.out, response);
            }
            _ if response.number == NO_RESPONSE => {}
            // The follower completes its batch when it applies the entry itself.
            Some(Response::Forward(forward)) if forward.status() == ForwardStatus::Applied => {
                frames::put(&mut self.out, response);
                self.deferred_bytes += self.out.len() - before;
            }
            _ => frames::put(&mut self.out, response),
        }
    }

    fn handle_request(&mut self, request: pb::Request) {
        let number = request.number;
        let bytes = request.encoded_len();
        let (peer, response) = match (&self.hello, request.body) {
            (None, Some(Request::Hello(hello))) => (hello.from, self.greet(hello, request.state.as_deref())),
            (Some(hello), Some(_)) if let Err(refused) = self.port.check_request(hello.from, &mut self.lineage) => {
                (hello.from, Response::Refused(refused))
            }
            (Some(hello), Some(request)) => {
                let hello = hello.clone();
                let port = self.port.clone();
                if let Request::Append(append) = &request {
                    port.metrics.received.record(append);
                }
                self.in_flight_bytes += bytes;
                self.in_flight.push(Box::pin(async move {
                    let body = match port.service() {
                        Ok(service) if number == NO_RESPONSE => service.handle_notice(&hello, request).await,
                        Ok(service) => service.handle(&hello, request).await,
                        Err(refused) => Response::Refused(refused),
                    };
                    (bytes, port.response(hello.from, number, body))
                }));
                return;
            }
            (None, _) | (_, None) => (
                0,
                Response::Refused(pb::Refused {
                    reason: Reason::Malformed as i32,
                    text: "the first request must be a hello, and every request needs a body".to_owned(),
                }),
            ),
        };
        self.ending |= matches!(response, Response::Refused(_));
        frames::put(&mut self.out, &self.port.response(peer, number, response));
    }

    fn greet(&mut self, hello: pb::Hello, state: Option<&pb::MemberState>) -> Response {
        match self.port.admit(&hello, state, self.route) {
            Ok(welcome) => {
                self.peer = Some(self.port.metrics.peer(hello.from));
                self._counted = Some(self.port.streams.open(hello.from));
                self.hello = Some(Arc::new(hello));
                self.lineage = UncheckedLineage::of(state);
                welcome
            }
            Err(refused) => {
                debug!(
                    from = format_args!("{:x}", hello.from),
                    reason = refused.text,
                    "refused a peer"
                );
                Response::Refused(refused)
            }
        }
    }
}
