//! One lane of a link, on the requesting side. It keeps a connection open, sends requests on it and hands out the
//! responses.
//!
//! ```text
//!   call ─► queue ─┐  one task: requests framed together ─► HTTP/2 stream ─► peer
//!   reply ◄────────┴─ responses by their number ◄────────────────┘
//! ```
//!
//! Without a connection, calls fail at once with an error that says that nothing was sent. If the connection ends,
//! pending calls fail with an error that says that their outcome is unknown. A peer that can't be dialled gets requests
//! on a connection that it opened itself ([`reverse_requests`](super::reverse_requests)).
//!
//! A lost connection is dialled again at once, at the same URL. If that URL now refuses, and the peer's own connections
//! have closed too, the lane reports that the peer has exited. After a timeout, the next connection has
//! [smaller packets](super::packet_size).

use super::dial::{Dialer, Path};
use super::local_member::LocalMember;
use super::outgoing_connection::{Call, CheckedSession, Session, SessionEnd, SessionOptions};
use parking_lot::Mutex;
use quorate_raft::peer::{self, Reason};
use quorate_runtime::tls::Alpn;
use quorate_telemetry::metrics::peers::Peer;
use quorate_types::{Backoff, Url};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

/// Pause before the next connection attempt. It doubles after each failure, up to the maximum.
const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_millis(250));

/// Maximum number of different connection errors that are logged before the peer is reached again.
const LOGGED_REASONS_MAX: usize = 8;

/// How long a peer may take to respond to the hello.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);

/// After this time without a connection, requests are sent on a connection that the peer opened, if there is one. With
/// a distant peer, the handshakes of TCP, TLS and HTTP/2 alone take more than a second.
const REVERSE_DELAY: Duration = Duration::from_secs(2);

/// Pause between attempts to dial the peer while its own connection is in use.
const REDIAL_INTERVAL: Duration = Duration::from_secs(1);

/// Passes calls to the lane's connection, or refuses them while there is none.
pub struct CallSender {
    open: Mutex<Result<mpsc::UnboundedSender<Call>, String>>,
}

impl Default for CallSender {
    fn default() -> Self {
        Self {
            open: Mutex::new(Err("not connected yet".to_owned())),
        }
    }
}

impl CallSender {
    /// Returns false if there is no connection. The caller has then received an error.
    pub fn call(&self, to: u64, call: Call) -> bool {
        let (call, reason) = match &*self.open.lock() {
            Ok(calls) => match calls.send(call) {
                Ok(()) => return true,
                Err(mpsc::error::SendError(call)) => (call, "the connection was closed".to_owned()),
            },
            Err(reason) => (call, reason.clone()),
        };
        call.refuse(to, reason);
        false
    }

    fn close(&self, reason: String) {
        *self.open.lock() = Err(reason);
    }
}

type Dialled = (CheckedSession, Path);

enum Connection {
    Dialled(Dialled),
    /// The peer has opened it, and has chosen its packets.
    Reverse(CheckedSession),
}

/// Keeps one lane to a peer open.
pub struct Lane {
    pub to: u64,
    pub kind: peer::Lane,
    pub local: Arc<LocalMember>,
    pub dialer: Dialer,
    pub urls: watch::Receiver<Vec<Url>>,
    pub sender: Arc<CallSender>,
    /// When the current connection was opened.
    pub up_since: Arc<Mutex<Option<Instant>>>,
    pub metrics: Arc<Peer>,
    /// A connection on which the peer does not respond for this long is closed.
    pub idle_timeout: Duration,
}

impl Lane {
    /// Keeps the connection open until the future is dropped.
    pub async fn run(mut self) {
        self.local.handshake.attached().await;
        let mut backoff = BACKOFF;
        let mut logged = BTreeSet::new();
        let mut attempt = 0;
        // The peer closed the last connection gracefully, as a member does that stops. Failing to reconnect is then
        // expected.
        let mut closed_gracefully = false;
        // The URL of the last connection. Another URL of the peer may always have refused this member.
        let mut working_url = None;
        loop {
            let ended = self.session(&mut attempt).await;
            let up_since = self.up_since.lock().take();
            let was_up = up_since.is_some();
            self.sender.close(ended.to_string());
            if working_url.is_some() && working_url == self.url(attempt) && self.has_peer_exited(&ended) {
                self.local.exits.report(self.to);
            }
            if was_up {
                working_url = self.url(attempt);
                // After a timeout, another URL is more likely to work.
                attempt -= usize::from(!matches!(ended, SessionEnd::TimedOut));
                backoff.reset();
                logged.clear();
                closed_gracefully = matches!(ended, SessionEnd::Closed);
            }
            let expected = match &ended {
                // A member that stops closes its own connections last, so one of them may have been tried meanwhile.
                SessionEnd::Dial(_) | SessionEnd::Http(_) | SessionEnd::Closed => closed_gracefully,
                SessionEnd::Frames(error) => closed_gracefully && error.is_end(),
                // The handshake warns if a member stays in doubt.
                SessionEnd::Refused(refused) => matches!(refused.reason(), Reason::NotReady | Reason::Copy),
                _ => false,
            };
            self.log_end(&ended, was_up, expected, &mut logged);
            // A peer that closes each connection at once must not cause a busy loop.
            if up_since.is_some_and(|since| since.elapsed() > BACKOFF.peek()) {
                continue;
            }
            tokio::select! {
                () = sleep(backoff.next_delay()) => {}
                // The peer's URLs have changed, so retry at once. The sender is dropped only when this task is aborted.
                _ = self.urls.changed() => {}
            }
        }
    }

    fn has_peer_exited(&self, ended: &SessionEnd) -> bool {
        let is_refused = matches!(ended, SessionEnd::Dial(error) if error.kind() == ErrorKind::ConnectionRefused);
        is_refused && !self.local.port.streams.has_any_from(self.to)
    }

    /// The URL that an attempt dials.
    fn url(&self, attempt: usize) -> Option<Url> {
        let urls = self.urls.borrow();
        urls.get(attempt % urls.len().max(1)).cloned()
    }

    /// Logs each connection error once, not for every attempt and not for both lanes.
    fn log_end(&self, ended: &SessionEnd, was_up: bool, expected: bool, logged: &mut BTreeSet<String>) {
        let to = format!("{:x}", self.to);
        let is_new = was_up || logged.len() < LOGGED_REASONS_MAX && logged.insert(ended.to_string());
        if !is_new || self.kind == peer::Lane::Log {
            debug!(peer = %to, lane = ?self.kind, reason = %ended, "no connection to a peer");
        } else if was_up {
            info!(peer = %to, reason = %ended, "lost the connection to a peer");
        } else if expected {
            info!(peer = %to, reason = %ended, "a peer is not serving now; retrying");
        } else {
            // etcd's field, because Bitnami's entrypoint waits for it.
            let is_foreign = matches!(ended, SessionEnd::Refused(refused) if refused.reason() == Reason::OtherCluster);
            let error = is_foreign.then_some("cluster ID mismatch");
            warn!(peer = %to, reason = %ended, error, "no connection to a peer; retrying");
        }
    }

    /// Opens one connection and uses it until it ends. Each attempt uses the next URL of the peer.
    async fn session(&mut self, attempt: &mut usize) -> SessionEnd {
        let dialled = match self.connect(attempt).await {
            Ok(Connection::Dialled(dialled)) => Ok(dialled),
            Ok(Connection::Reverse(session)) => self.run_reverse(attempt, session).await,
            Err(ended) => Err(ended),
        };
        let (session, path) = match dialled {
            Ok(dialled) => dialled,
            Err(ended) => return ended,
        };
        if let Some(segment_bytes_max) = path.packet_size.segment_bytes_max() {
            info!(
                peer = format_args!("{:x}", self.to),
                segment_bytes_max, "a connection to a peer has stalled; using smaller packets in case the MTU is wrong"
            );
        }
        let queue = self.open();
        *self.up_since.lock() = Some(Instant::now());
        // A peer counts as active while its control lane is open, as in
        // `Network::connected`.
        let _up = (self.kind == peer::Lane::Control).then(|| {
            // etcd's text, because Bitnami's entrypoint waits for it.
            info!(
                peer = format_args!("{:x}", self.to),
                "established TCP streaming connection with remote peer"
            );
            self.metrics.link_up(self.local.member)
        });
        let ended = session.run(queue).await;
        if matches!(ended, SessionEnd::TimedOut) {
            path.stalled();
        }
        ended
    }

    fn session_options(&self) -> SessionOptions<'_> {
        SessionOptions {
            to: self.to,
            local: &self.local,
            metrics: &self.metrics,
            idle_timeout: self.idle_timeout,
        }
    }

    fn open(&self) -> mpsc::UnboundedReceiver<Call> {
        let (calls, queue) = mpsc::unbounded_channel();
        *self.sender.open.lock() = Ok(calls);
        queue
    }

    /// Sends requests on a connection that the peer opened, until the peer can be dialled. Meanwhile the peer does not
    /// count as connected: other members can't dial it either, and a member that all can reach should lead.
    async fn run_reverse(&mut self, attempt: &mut usize, session: CheckedSession) -> Result<Dialled, SessionEnd> {
        let replaced = session.replaced().unwrap_or_default();
        if self.kind == peer::Lane::Control {
            info!(
                peer = format_args!("{:x}", self.to),
                "can't dial a peer; sending requests on a connection that it opened"
            );
        }
        let mut running = pin!(session.run(self.open()));
        let dialled = async {
            loop {
                sleep(REDIAL_INTERVAL).await;
                if let Ok(dialled) = self.dial(attempt).await {
                    return dialled;
                }
            }
        };
        let dialled = tokio::select! {
            ended = &mut running => return Err(ended),
            dialled = dialled => dialled,
        };
        replaced.cancel();
        running.await;
        Ok(dialled)
    }

    async fn connect(&mut self, attempt: &mut usize) -> Result<Connection, SessionEnd> {
        let offers = self.local.port.offers.clone();
        let to = self.to;
        let kind = self.kind;
        let offered = tokio::select! {
            dialled = self.dial(attempt) => match dialled {
                Ok(dialled) => return Ok(Connection::Dialled(dialled)),
                Err(ended @ SessionEnd::Refused(_)) => return Err(ended),
                Err(ended) => offers.take(to, kind).ok_or(ended)?,
            },
            offered = offers.wait(to, kind, REVERSE_DELAY) => offered,
        };
        let session = Session::reverse(offered, self.session_options());
        let welcomed = tokio::time::timeout(WELCOME_TIMEOUT, session.greet(self.local.hello(to))).await;
        welcomed.unwrap_or(Err(SessionEnd::TimedOut)).map(Connection::Reverse)
    }

    async fn dial(&mut self, attempt: &mut usize) -> Result<Dialled, SessionEnd> {
        self.urls.mark_unchanged();
        *attempt += 1;
        let url = self.url(*attempt).ok_or(SessionEnd::NoUrl)?;
        let (io, path) = self.dialer.dial_for(&url, Alpn::H2).await?;
        let welcomed = async {
            let (session, calls) = Session::open(io, self.session_options()).await?;
            let mut session = session.greet(self.local.hello(self.to)).await?;
            // Offer the connection only now, because the peer would rely on it although the hello may still fail.
            session.offer(&self.local, self.kind, calls);
            Ok(session)
        };
        let welcomed = tokio::time::timeout(WELCOME_TIMEOUT, welcomed).await;
        let welcomed = welcomed.unwrap_or_else(|_| {
            path.stalled();
            Err(SessionEnd::TimedOut)
        });
        Ok((welcomed.map_err(|ended| ended.before_welcome(&url))?, path))
    }
}
