//! The calling side of one lane of a link.

use super::pipe::{Receiver, Sender, pipe};
use super::{Channel, Endpoint, Net, PEER_TIMEOUT, Parties, serve};
use parking_lot::Mutex;
use quorate_raft::handshake::{CheckedLink, Handshake, Route};
use quorate_raft::peer::clocks::Clocks;
use quorate_raft::peer::exits::PeerExits;
use quorate_raft::peer::{PeerError, Reason, Request, Response};
use quorate_types::proto::quorate::peer::{Hello, Ping};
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

pub fn unreachable(to: u64) -> PeerError {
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
    pub handshake: Arc<Handshake>,
    pub call_queue: Arc<CallQueue>,
    pub up_since: Arc<Mutex<Option<Instant>>>,
    pub clocks: Arc<Clocks>,
    pub exits: PeerExits,
}

struct Connection {
    requests: Sender<(u64, Request)>,
    responses: Receiver<serve::Responded>,
    link: CheckedLink,
    peer: Endpoint,
}

impl Lane {
    /// Connects again whenever the connection ends, until this task is dropped.
    pub async fn run(self) {
        self.handshake.attached().await;
        let mut pause = PAUSE_MIN;
        loop {
            if let Some(connection) = self.connect().await {
                pause = PAUSE_MIN;
                let (calls, queue) = mpsc::unbounded_channel();
                *self.call_queue.0.lock() = Some(calls);
                *self.up_since.lock() = Some(Instant::now());
                self.session(connection, queue).await;
            }
            *self.call_queue.0.lock() = None;
            let up_since = self.up_since.lock().take();
            if up_since.is_some_and(|since| since.elapsed() > PAUSE_MIN) {
                continue;
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn connect(&self) -> Option<Connection> {
        let from = self.hello.from;
        let to = self.hello.to;
        sleep(self.net.latency(from, to)).await;
        if !self.net.passes(from, to) || !self.net.passes(to, from) {
            // The attempt times out.
            sleep(PING_INTERVAL).await;
            return None;
        }
        if self.net.refuses(from, to) {
            // The server also checks that the peer's own connections have closed. Without that, more reports are wrong.
            self.exits.report(to);
            return None;
        }
        let peer = self.net.endpoint(to)?;
        let [forth, back] = Channel::pair(from, to, self.number);
        let (mut requests, inbound) = pipe(&self.net, forth);
        let (outbound, mut responses) = pipe(&self.net, back);
        let greeting = self.handshake.greeting_for(to);
        let serving = serve::serve(self.net.clone(), self.number, peer.clone(), greeting, inbound, outbound);
        peer.process.spawn(serving);
        requests.send((0, Request::Hello(self.hello)));
        let (_, response, state) = timeout(WELCOME_TIMEOUT, responses.next()).await.ok()??;
        match response {
            Response::Welcome(welcome) => {
                let link = self
                    .handshake
                    .welcomed(to, &welcome, state.as_deref(), Route::Dialled)
                    .ok()?;
                self.clocks.record(to, welcome.now);
                Some(Connection {
                    requests,
                    responses,
                    link,
                    peer,
                })
            }
            Response::Refused(refused) => {
                self.handshake.refused(to, state.as_deref(), &refused);
                None
            }
            _ => None,
        }
    }

    async fn session(&self, mut connection: Connection, mut queue: mpsc::UnboundedReceiver<Call>) {
        let from = self.hello.from;
        let to = self.hello.to;
        let mut waiting: BTreeMap<u64, Responder> = BTreeMap::new();
        let mut number = 0;
        let mut looks = interval(PING_INTERVAL);
        let reset = self.net.resets(from, to);
        let mut resets = std::pin::pin!(reset.notified());
        loop {
            tokio::select! {
                biased;
                () = &mut resets => break,
                Some((request, reply)) = queue.recv() => {
                    number += 1;
                    waiting.insert(number, reply);
                    self.net.report_request(&request, Parties { caller: from, peer: to });
                    connection.requests.send_sized(request.encoded_len(), (number, request));
                }
                response = connection.responses.next() => {
                    let Some((number, response, state)) = response else { break };
                    if let Response::Pong(pong) = &response {
                        if connection.link.pong(pong, state.as_deref()).is_err() {
                            break;
                        }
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
                        self.handshake.refused(to, state.as_deref(), &refused);
                        break;
                    }
                    if reason == Reason::Malformed {
                        let what = format_args!("{to} calls a message of {from} malformed: {}", refused.text);
                        self.net.trace.fail_in_one_history(what);
                    }
                }
                _ = looks.tick() => {
                    if self.is_silent(&connection.peer) {
                        break;
                    }
                    // The response may say that this member was removed. A removed member has no other way to learn it.
                    number += 1;
                    connection.requests.send((number, Request::Ping(Ping {})));
                },
            }
        }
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
    }

    fn is_silent(&self, peer: &Endpoint) -> bool {
        let from = self.hello.from;
        let to = self.hello.to;
        let long = |since: Option<Instant>| since.is_some_and(|since| since.elapsed() > PEER_TIMEOUT);
        long(self.net.route(from, to).cut) || long(self.net.route(to, from).cut) || long(peer.process.stopped_since())
    }
}
