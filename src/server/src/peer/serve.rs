//! Answers the requests of a peer on one HTTP/2 connection.
//!
//! One task reads the requests, passes them to consensus in order, and writes the answers as they become ready, several
//! in one write. Snapshots have connections and tasks of their own.

use super::frames::{self, Reader};
use super::handshake::Handshake;
use super::receive_snapshot::{self, Receiving};
use super::reverse::{self, Offers};
use super::session::{LINK, PING_EVERY, SNAPSHOT};
use crate::metrics::peers::{Peer, Peers};
use bytes::{Bytes, BytesMut};
use futures_util::stream::{FuturesUnordered, StreamExt};
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use prost::Message;
use quorate_edge::listen::{Http2Port, Io, Served};
use quorate_edge::{PeerInfo, Stop};
use quorate_raft::peer::service::Service;
use quorate_raft::peer::{Answer, BoxFuture, Reason, Request};
use quorate_types::proto::quorate::peer as pb;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};
use tracing::{debug, warn};

/// A connection is closed after this long without a link or a snapshot transfer.
const IDLE: Duration = Duration::from_secs(10);

/// Maximum number of concurrent calls on one connection. A peer opens one for its link, and one on which it accepts
/// requests itself.
const LINKS_MAX: u32 = 4;

/// Maximum number and total size of the requests of one link that are in progress. Further requests wait in HTTP/2's
/// flow-control window.
const REQUESTS_MAX: usize = 256;
const REQUEST_BYTES_MAX: usize = 64 << 20;

/// Serves the peer ports. It refuses requests until consensus runs.
#[derive(Clone)]
pub struct PeerPort {
    running: Arc<OnceLock<(Service, Arc<Handshake>)>>,
    has_data: Arc<AtomicBool>,
    pub(super) metrics: Arc<Peers>,
    pub(super) receiving: Arc<Receiving>,
    pub(super) offers: Arc<Offers>,
}

impl PeerPort {
    pub fn new(metrics: Arc<Peers>) -> Self {
        Self {
            running: Arc::default(),
            has_data: Arc::default(),
            metrics,
            receiving: Arc::default(),
            offers: Arc::default(),
        }
    }

    /// From now on peers learn that this member is opening its data, so that none forces a new cluster meanwhile.
    pub fn opening(&self) {
        self.has_data.store(true, Ordering::Relaxed);
    }

    pub fn ready(&self, service: Service, handshake: Arc<Handshake>) {
        let _ = self.running.set((service, handshake));
    }

    /// Returns the welcome for a peer that may open a link.
    fn admit(&self, hello: &pb::Hello, state: Option<pb::MemberState>) -> Result<Answer, pb::Refused> {
        let (service, handshake) = self.running()?;
        let admitted = service.admit(hello);
        // The lineage comes first, because the members table says nothing about a member of another history.
        if !admitted.as_ref().is_err_and(is_stranger) {
            handshake.check(hello.from, state)?;
        }
        admitted.map(|()| service.welcome())
    }

    /// Wraps a response to a peer, with this member's state where the protocol has it.
    fn response(&self, peer: u64, number: u64, body: Answer) -> pb::Answer {
        let has_state = match &body {
            Answer::Welcome(_) | Answer::Pong(_) => true,
            Answer::Refused(refused) => refused.reason() != Reason::Malformed,
            _ => false,
        };
        let state = has_state.then(|| match self.running.get() {
            Some((_, handshake)) => handshake.state_for(peer),
            None => Box::new(pb::MemberState {
                opening: self.has_data.load(Ordering::Relaxed),
                ..Default::default()
            }),
        });
        let body = Some(body);
        pb::Answer { number, body, state }
    }

    pub(super) fn service(&self) -> Result<&Service, pb::Refused> {
        Ok(&self.running()?.0)
    }

    fn running(&self) -> Result<&(Service, Arc<Handshake>), pb::Refused> {
        self.running.get().ok_or_else(|| pb::Refused {
            reason: Reason::NotReady as i32,
            text: "this member is not ready yet".to_owned(),
        })
    }
}

/// Whether the refused peer does not even share the protocol and the cluster id.
fn is_stranger(refused: &pb::Refused) -> bool {
    matches!(refused.reason(), Reason::OtherProtocol | Reason::OtherCluster)
}

impl Http2Port for PeerPort {
    fn serve(&self, io: Box<dyn Io>, peer: Arc<PeerInfo>, stop: Stop) -> Served {
        Box::pin(serve(self.clone(), io, peer, stop))
    }
}

async fn serve(port: PeerPort, io: Box<dyn Io>, peer: Arc<PeerInfo>, stop: Stop) -> Result<(), h2::Error> {
    let opening = h2::server::Builder::new()
        .initial_window_size(frames::STREAM_WINDOW)
        .initial_connection_window_size(frames::CONNECTION_WINDOW)
        .max_frame_size(frames::FRAME_BYTES)
        .max_concurrent_streams(LINKS_MAX)
        .max_header_list_size(16 << 10)
        .max_send_buffer_size(8 << 20)
        .handshake::<_, Bytes>(io);
    let Ok(opened) = tokio::time::timeout(IDLE, opening).await else {
        debug!("a peer did not complete the HTTP/2 handshake in time");
        return Ok(());
    };
    let mut h2 = opened?;
    let mut links: Vec<Link> = Vec::new();
    let mut drain = pin!(stop.drain.cancelled());
    let mut draining = false;
    let mut idle = pin!(tokio::time::sleep(IDLE));
    // Each running snapshot transfer holds a clone.
    let receiving = Arc::new(());
    let offered = reverse::Connection::new(port.clone());
    std::future::poll_fn(|cx| {
        while idle.as_mut().poll(cx).is_ready() {
            if links.iter().all(|link| link.hello.is_none()) && Arc::strong_count(&receiving) == 1 {
                debug!("closing an idle connection of a peer");
                return Poll::Ready(Ok(()));
            }
            idle.as_mut().reset(Instant::now() + IDLE);
        }
        if !draining && drain.as_mut().poll(cx).is_ready() {
            draining = true;
            offered.end();
            h2.graceful_shutdown();
        }
        loop {
            let mut stirred = false;
            links.retain_mut(|link| match link.poll(cx) {
                Poll::Pending => true,
                Poll::Ready(Turn::Stirred) => {
                    stirred = true;
                    true
                }
                Poll::Ready(Turn::Ended) => false,
            });
            match h2.poll_accept(cx) {
                Poll::Pending => {}
                Poll::Ready(None) => return Poll::Ready(Ok(())),
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Err(error)),
                Poll::Ready(Some(Ok((request, mut respond)))) => {
                    stirred = true;
                    let path = request.uri().path().to_owned();
                    let body = request.into_body();
                    match path.as_str() {
                        LINK => links.extend(Link::open(port.clone(), body, &mut respond)),
                        SNAPSHOT => {
                            let hold = receiving.clone();
                            let receiving = receive_snapshot::receive(port.clone(), body, respond, peer.addr);
                            stop.tasks.spawn(async move {
                                receiving.await;
                                drop(hold);
                            });
                        }
                        path => match reverse::lane_of(path) {
                            Some(lane) => drop(stop.tasks.spawn(offered.accept(lane, body, respond))),
                            None => drop(respond.send_response(unknown(), true)),
                        },
                    }
                }
            }
            // At shutdown, links without pending requests are closed. Later requests can wait for the next leader.
            if draining && links.iter().all(Link::is_idle) {
                links.drain(..).for_each(Link::end);
            }
            if !stirred {
                return Poll::Pending;
            }
        }
    })
    .await
}

pub(super) fn head() -> Response<()> {
    let mut response = Response::new(());
    let value = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(http::header::CONTENT_TYPE, value);
    response
}

fn unknown() -> Response<()> {
    let mut response = Response::new(());
    *response.status_mut() = StatusCode::NOT_FOUND;
    response
}

pub(super) fn trailers() -> HeaderMap {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    trailers
}

/// Answers the requests of one stream until it ends.
pub(super) async fn answer(port: PeerPort, requests: RecvStream, answers: h2::SendStream<Bytes>) {
    let mut link = Link::on(port, requests, answers);
    std::future::poll_fn(|cx| {
        loop {
            match link.poll(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Turn::Stirred) => {}
                Poll::Ready(Turn::Ended) => return Poll::Ready(()),
            }
        }
    })
    .await;
}

enum Turn {
    Stirred,
    Ended,
}

/// One stream of requests and its answers.
struct Link {
    port: PeerPort,
    reader: Reader,
    answers: h2::SendStream<Bytes>,
    /// `None` until the peer's hello was accepted.
    hello: Option<Arc<pb::Hello>>,
    /// The peer's metrics; `None` until its hello was accepted.
    peer: Option<Arc<Peer>>,
    /// Requests in progress, each with the size of its message.
    working: FuturesUnordered<BoxFuture<(usize, pb::Answer)>>,
    working_bytes: usize,
    out: BytesMut,
    ending: bool,
    /// When the peer is told that this member is alive, while the limits keep its pings unread.
    signs: Interval,
}

impl Link {
    fn open(port: PeerPort, body: RecvStream, respond: &mut SendResponse<Bytes>) -> Option<Self> {
        let answers = respond.send_response(head(), false).ok()?;
        Some(Self::on(port, body, answers))
    }

    fn on(port: PeerPort, requests: RecvStream, answers: h2::SendStream<Bytes>) -> Self {
        let mut signs = interval(PING_EVERY);
        signs.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            port,
            reader: Reader::new(requests),
            answers,
            hello: None,
            peer: None,
            working: FuturesUnordered::new(),
            working_bytes: 0,
            out: BytesMut::new(),
            ending: false,
            signs,
        }
    }

    /// True while this member reads no further request.
    fn is_full(&self) -> bool {
        self.working.len() >= REQUESTS_MAX || self.working_bytes >= REQUEST_BYTES_MAX
    }

    fn is_idle(&self) -> bool {
        self.working.is_empty()
    }

    /// Ends the stream in order, so that the peer sees no failure.
    fn end(mut self) {
        let _ = self.answers.send_data(Bytes::new(), true);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Turn> {
        let mut stirred = false;
        while !self.ending && !self.is_full() {
            match self.reader.poll_next::<pb::Request>(cx) {
                Poll::Pending => break,
                Poll::Ready(Some(Ok(request))) => {
                    stirred = true;
                    self.take(request);
                }
                Poll::Ready(Some(Err(error))) if error.is_end() => {
                    debug!(%error, "a peer closed its link");
                    return Poll::Ready(Turn::Ended);
                }
                Poll::Ready(Some(Err(error))) => {
                    warn!(%error, "a peer sent an invalid message");
                    match &self.peer {
                        Some(peer) => peer.receive_failed(),
                        None => self.port.metrics.receive_failed(),
                    }
                    self.answers.send_reset(h2::Reason::PROTOCOL_ERROR);
                    return Poll::Ready(Turn::Ended);
                }
                Poll::Ready(None) => self.ending = true,
            }
        }
        if stirred && let Some(peer) = &self.peer {
            peer.received(self.reader.count());
        }
        while let Poll::Ready(Some((bytes, answer))) = self.working.poll_next_unpin(cx) {
            stirred = true;
            self.working_bytes -= bytes;
            self.answer(&answer);
        }
        // A slow disk can hold up the requests in progress for longer than the peer waits for the answer to a ping. The
        // peer would then send them all again on a new connection.
        while self.is_full() && self.signs.poll_tick(cx).is_ready() {
            stirred = true;
            self.sign();
        }
        if !self.out.is_empty() {
            if let Some(peer) = &self.peer {
                peer.sent(self.out.len());
            }
            if self.answers.send_data(self.out.split().freeze(), false).is_err() {
                return Poll::Ready(Turn::Ended);
            }
        }
        if self.ending && self.working.is_empty() {
            let _ = self.answers.send_trailers(trailers());
            return Poll::Ready(Turn::Ended);
        }
        if self.answers.poll_reset(cx).is_ready() {
            return Poll::Ready(Turn::Ended);
        }
        if stirred {
            Poll::Ready(Turn::Stirred)
        } else {
            Poll::Pending
        }
    }

    /// Sends a pong that answers no ping.
    fn sign(&mut self) {
        if let (Ok(service), Some(hello)) = (self.port.service(), &self.hello) {
            frames::put(&mut self.out, &self.port.response(hello.from, 0, service.pong()));
        }
    }

    fn answer(&mut self, answer: &pb::Answer) {
        if let Some(Answer::Refused(refused)) = &answer.body
            && !matches!(refused.reason(), Reason::NotReady | Reason::Malformed)
        {
            self.ending = true;
        }
        frames::put(&mut self.out, answer);
    }

    fn take(&mut self, request: pb::Request) {
        let number = request.number;
        let bytes = request.encoded_len();
        let (peer, answer) = match (&self.hello, request.body) {
            (None, Some(Request::Hello(hello))) => (hello.from, self.greet(hello, request.state.map(|state| *state))),
            (Some(hello), Some(request)) => {
                let (hello, port) = (hello.clone(), self.port.clone());
                if let Request::Append(append) = &request {
                    port.metrics.received.note(append);
                }
                self.working_bytes += bytes;
                self.working.push(Box::pin(async move {
                    let body = match port.service() {
                        Ok(service) => service.handle(&hello, request).await,
                        Err(refused) => Answer::Refused(refused),
                    };
                    (bytes, port.response(hello.from, number, body))
                }));
                return;
            }
            (None, _) | (_, None) => (
                0,
                Answer::Refused(pb::Refused {
                    reason: Reason::Malformed as i32,
                    text: "the first request must be a hello, and every request needs a body".to_owned(),
                }),
            ),
        };
        self.ending |= matches!(answer, Answer::Refused(_));
        frames::put(&mut self.out, &self.port.response(peer, number, answer));
    }

    fn greet(&mut self, hello: pb::Hello, state: Option<pb::MemberState>) -> Answer {
        match self.port.admit(&hello, state) {
            Ok(welcome) => {
                self.peer = Some(self.port.metrics.peer(hello.from));
                self.hello = Some(Arc::new(hello));
                welcome
            }
            Err(refused) => {
                debug!(
                    from = format_args!("{:x}", hello.from),
                    reason = refused.text,
                    "refused a peer"
                );
                Answer::Refused(refused)
            }
        }
    }
}
