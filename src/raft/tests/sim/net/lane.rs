//! The calling side of one lane of a link.

use super::pipe::{Receiver, Sender, pipe};
use super::{Channel, Endpoint, IsKnown, Net, OnRefused, PEER_TIMEOUT, Parties, serve};
use parking_lot::Mutex;
use quorate_raft::peer::clocks::Clocks;
use quorate_raft::peer::exits::PeerExits;
use quorate_raft::peer::{PeerError, Reason, Request, Response};
use quorate_store::planted_bugs::{self, Bug};
use quorate_types::proto::quorate::peer::{Hello, Ping, Refused};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, interval, sleep, timeout};

/// The same values as in the server.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(250);
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the lane checks whether the peer still responds.
const PING_INTERVAL: Duration = Duration::from_millis(500);

type Responder = oneshot::Sender<Result<Response, PeerError>>;
type Call = (Request, Responder);

/// Accepts calls while the lane is connected.
#[derive(Default)]
pub struct CallQueue(Mutex<Option<mpsc::UnboundedSender<Call>>>);

impl CallQueue {
    pub fn call(&self, to: u64, request: Request, reply: Responder) {
        let unsent = match &*self.0.lock() {
            Some(calls) => match calls.send((request, reply)) {
                Ok(()) => return,
                Err(mpsc::error::SendError((_, reply))) => reply,
            },
            None => reply,
        };
        let _ = unsent.send(Err(unreachable(to)));
    }
}

fn unreachable(to: u64) -> PeerError {
    PeerError::Unreachable {
        to,
        reason: "not connected".to_owned(),
    }
}

pub struct Lane {
    pub net: Arc<Net>,
    /// Number of the lane, for the trace.
    pub number: u64,
    pub hello: Hello,
    pub is_known: IsKnown,
    pub call_queue: Arc<CallQueue>,
    pub up_since: Arc<Mutex<Option<Instant>>>,
    pub on_refused: OnRefused,
    pub clocks: Arc<Clocks>,
    pub exits: PeerExits,
}

/// Why a connection ended, or could not be made.
enum Closed {
    Refused(Refused),
    Disconnected,
}

struct Connection {
    requests: Sender<(u64, Request)>,
    responses: Receiver<(u64, Response)>,
    peer: Endpoint,
}

impl Lane {
    /// Connects again whenever the connection ends, until this task is dropped.
    pub async fn run(self) {
        let mut pause = PAUSE_MIN;
        loop {
            let ended = match self.connect().await {
                Ok(connection) => {
                    pause = PAUSE_MIN;
                    let (calls, queue) = mpsc::unbounded_channel();
                    *self.call_queue.0.lock() = Some(calls);
                    *self.up_since.lock() = Some(Instant::now());
                    self.session(connection, queue).await
                }
                Err(ended) => ended,
            };
            *self.call_queue.0.lock() = None;
            let up_since = self.up_since.lock().take();
            if let Closed::Refused(refused) = &ended {
                (self.on_refused)(refused.reason(), &refused.text);
            }
            if up_since.is_some_and(|since| since.elapsed() > PAUSE_MIN) {
                continue;
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn connect(&self) -> Result<Connection, Closed> {
        let from = self.hello.from;
        let to = self.hello.to;
        sleep(self.net.latency(from, to)).await;
        if !self.net.passes(from, to) || !self.net.passes(to, from) {
            // The attempt times out.
            sleep(PING_INTERVAL).await;
            return Err(Closed::Disconnected);
        }
        if self.net.refuses(from, to) {
            // The server also checks that the peer's own connections have closed. Without that, more reports are wrong.
            self.exits.report(to);
            return Err(Closed::Disconnected);
        }
        let peer = self.net.endpoint(to).ok_or(Closed::Disconnected)?;
        let [forth, back] = Channel::pair(from, to, self.number);
        let (requests, inbound) = pipe(&self.net, forth);
        let (outbound, responses) = pipe(&self.net, back);
        let serving = serve::serve(self.net.clone(), self.number, peer.service.clone(), inbound, outbound);
        peer.process.spawn(serving);
        let mut connection = Connection {
            requests,
            responses,
            peer,
        };
        connection.requests.send((0, Request::Hello(self.hello)));
        match timeout(WELCOME_TIMEOUT, connection.responses.next()).await {
            Ok(Some((_, Response::Welcome(welcome)))) => {
                // A member that came back without its data must not speak for what it had acknowledged.
                let is_same = (self.is_known)(to, welcome.incarnation);
                if !is_same && !planted_bugs::is(Bug::WipedCounted) {
                    return Err(Closed::Disconnected);
                }
                self.clocks.record(to, welcome.now);
                Ok(connection)
            }
            Ok(Some((_, Response::Refused(refused)))) => Err(Closed::Refused(refused)),
            _ => Err(Closed::Disconnected),
        }
    }

    async fn session(&self, mut connection: Connection, mut queue: mpsc::UnboundedReceiver<Call>) -> Closed {
        let from = self.hello.from;
        let to = self.hello.to;
        let mut waiting: BTreeMap<u64, Responder> = BTreeMap::new();
        let mut number = 0;
        let mut looks = interval(PING_INTERVAL);
        let reset = self.net.resets(from, to);
        let mut resets = std::pin::pin!(reset.notified());
        let ended = loop {
            tokio::select! {
                biased;
                () = &mut resets => break Closed::Disconnected,
                Some((request, reply)) = queue.recv() => {
                    number += 1;
                    waiting.insert(number, reply);
                    self.net.report_request(&request, Parties { caller: from, peer: to });
                    connection.requests.send_sized(request.encoded_len(), (number, request));
                }
                response = connection.responses.next() => {
                    let Some((number, response)) = response else { break Closed::Disconnected };
                    if let Response::Pong(pong) = &response {
                        self.clocks.record(to, pong.now);
                    }
                    let reply = waiting.remove(&number);
                    let Response::Refused(refused) = response else {
                        reply.map(|reply| reply.send(Ok(response)));
                        continue;
                    };
                    let reason = refused.reason();
                    let text = refused.text.clone();
                    reply.map(|reply| reply.send(Err(PeerError::Refused { to, reason, text })));
                    if !matches!(reason, Reason::Malformed | Reason::NotReady) {
                        break Closed::Refused(refused);
                    }
                    if reason == Reason::Malformed {
                        self.net.trace.fail(format_args!("{to} calls a message of {from} malformed: {}", refused.text));
                    }
                }
                _ = looks.tick() => {
                    if self.is_silent(&connection.peer) {
                        break Closed::Disconnected;
                    }
                    // The response may say that this member was removed. A removed member has no other way to learn it.
                    number += 1;
                    connection.requests.send((number, Request::Ping(Ping {})));
                },
            }
        };
        // Requests that are on their way may still arrive, although no caller waits for their responses.
        if self.net.random.chance(50) {
            connection.requests.cut();
        }
        for (_, reply) in waiting {
            let _ = reply.send(Err(PeerError::Lost { to }));
        }
        queue.close();
        while let Ok((_, reply)) = queue.try_recv() {
            let _ = reply.send(Err(unreachable(to)));
        }
        ended
    }

    fn is_silent(&self, peer: &Endpoint) -> bool {
        let from = self.hello.from;
        let to = self.hello.to;
        let long = |since: Option<Instant>| since.is_some_and(|since| since.elapsed() > PEER_TIMEOUT);
        long(self.net.route(from, to).cut) || long(self.net.route(to, from).cut) || long(peer.process.stopped_since())
    }
}
