//! State shared by the calls of one connection: its limits, and the memory that they use together.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use h2::RecvStream;
use http::Request;
use http::uri::PathAndQuery;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::rapid_reset::Resets;
use super::slow_readers::PaceLimits;
use super::{Limits, RpcObserver};
use crate::admission::{Connection, Refusal, Ticket};
use crate::http::service::header_bytes;
use crate::peer_info::PeerInfo;
use crate::stop::Signal;

/// How many reply bodies of one connection may have a piece in memory at a time.
const BODIES_MAX: usize = 8;
/// How many requests other than gRPC one connection may have in progress, because their responses are buffered whole.
const HTTP_MAX: usize = 8;
/// The same for requests whose responses are sent as they are produced, and may last as long as a watch.
const HTTP_STREAMS_MAX: usize = 256;
/// A client that is turned away reconnects at most this often, because each handshake costs CPU.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// State that the calls of one connection share.
pub(crate) struct ConnectionState {
    pub(crate) observer: Arc<dyn RpcObserver>,
    pub(crate) peer: Arc<PeerInfo>,
    pub(crate) admitted: Arc<Connection>,
    pub(crate) message_bytes_max: usize,
    /// Reply bytes that may still be passed to HTTP/2. A permit returns when its byte is written.
    unwritten: Arc<Semaphore>,
    unwritten_max: usize,
    /// Permits for reply bodies to have a piece in memory that HTTP/2 has not taken yet.
    pub(crate) bodies: Semaphore,
    pub(crate) pace: PaceLimits,
    /// Permits for requests other than gRPC.
    pub(crate) http: Semaphore,
    pub(crate) http_streams: Semaphore,
    /// Reply bytes that wait for the client.
    pub(crate) blocked_bytes: AtomicUsize,
    /// Size of the headers of all open calls.
    header_bytes: AtomicUsize,
    header_bytes_max: usize,
    /// Calls that the client reset.
    pub(crate) resets: Resets,
    opened: Instant,
    /// Asks the client to open another connection.
    pub(crate) unwanted: Signal,
}

/// The header bytes of an open call. They count until this is dropped.
pub(crate) struct HeaderCharge {
    conn: Arc<ConnectionState>,
    bytes: usize,
}

impl HeaderCharge {
    /// `None` when the headers of all open calls of this connection exceed the limit.
    pub(super) fn new(conn: &Arc<ConnectionState>, request: &Request<RecvStream>) -> Option<Self> {
        let bytes = header_bytes(request);
        let before = conn.header_bytes.fetch_add(bytes, Ordering::Relaxed);
        let charge = Self {
            conn: Arc::clone(conn),
            bytes,
        };
        // Above the limit the charge is dropped here, which subtracts its bytes again.
        (before + bytes <= conn.header_bytes_max).then_some(charge)
    }

    /// Admits the call with these headers.
    pub(super) fn admit(&self) -> Result<Ticket, Refusal> {
        self.conn.admitted.admit(self.bytes)
    }
}

impl Drop for HeaderCharge {
    fn drop(&mut self) {
        self.conn.header_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl ConnectionState {
    pub(super) fn new(
        observer: Arc<dyn RpcObserver>,
        peer: Arc<PeerInfo>,
        limits: &Limits,
        admitted: Arc<Connection>,
    ) -> Arc<Self> {
        Arc::new(Self {
            observer,
            peer,
            admitted,
            message_bytes_max: limits.message_bytes_max,
            unwritten: Arc::new(Semaphore::new(limits.unwritten_bytes_max)),
            unwritten_max: limits.unwritten_bytes_max,
            bodies: Semaphore::new(BODIES_MAX),
            http: Semaphore::new(HTTP_MAX),
            http_streams: Semaphore::new(HTTP_STREAMS_MAX),
            pace: PaceLimits::of(limits),
            blocked_bytes: AtomicUsize::new(0),
            header_bytes: AtomicUsize::new(0),
            header_bytes_max: limits.open_header_bytes_max,
            resets: Resets::new(),
            opened: Instant::now(),
            unwanted: Signal::default(),
        })
    }

    /// Records that a call was turned away. A client that uses one connection at a time, or a load balancer, gets to
    /// another member only by a new connection.
    pub(crate) fn turned_away(&self) {
        if self.opened.elapsed() >= RECONNECT_INTERVAL && self.admitted.is_replaceable() {
            self.unwanted.cancel();
        }
    }

    pub(crate) fn try_lease(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.unwritten)
            .try_acquire_many_owned(self.permits(bytes))
            .ok()
    }

    /// Waits until this many bytes may be passed to HTTP/2.
    pub(crate) async fn lease(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let permits = self.permits(bytes);
        Arc::clone(&self.unwritten).acquire_many_owned(permits).await.ok()
    }

    /// A piece larger than the whole budget takes all of it, so it is sent when no other bytes are in flight.
    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.unwritten_max)).unwrap_or(u32::MAX)
    }
}

/// The whole `:path`. gRPC has no query strings, so a question mark and the text after it belong to the method's name.
pub(super) fn path(request: &Request<RecvStream>) -> &str {
    request.uri().path_and_query().map_or("", PathAndQuery::as_str)
}
