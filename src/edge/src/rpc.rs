//! gRPC over HTTP/2: the transport between a client's connection and the handlers.
//!
//! Framing, deadlines, flow control and the texts of transport errors are implemented here, on top of the bare `h2`
//! crate. General gRPC stacks cost two to three times the CPU per call, and their error texts differ from those that
//! etcd's clients expect.
//!
//! ```text
//! connection task ── h2 ── headers ──► Method ──┬─ unary: a future in the connection's task
//!        ▲                                      └─ stream: a separate task
//!        └── Cork: one write for everything that the connection's task sends in one turn
//! ```
//!
//! * [`Api`] — the trait that the handlers implement;
//! * [`method`] — every RPC and its path;
//! * [`call`] — metadata and deadline of a call; [`caller`] — its caller;
//! * [`reply`] — the forms of a unary handler's response;
//! * [`stream`] — both directions of a streaming call, over HTTP/2 or in memory;
//! * [`local`] — calls that another transport carries;
//! * [`slow_readers`] — the lowest speed at which a client may read a response;
//! * [`observe`] — hooks for metrics;
//! * `connection`, `connection_state`, `call_metrics`, `unary`, `send`, `trailers`, `payload` — calls and their
//!   responses;
//! * `plain_http` — the other requests on the same connections;
//! * `framing`, `gzip` — request messages;
//! * `write_coalescing`, `frame_tracker`, `authority`, `keepalive`, `rapid_reset` — bytes to and from the socket, and
//!   protection against abuse.
//!
//! Invariants: when a client abandons a call, its handler is dropped. A message that is too long is refused by its
//! length prefix, before it is buffered. The memory that a connection holds for a client that does not read is bounded,
//! see [`Limits`].

pub mod call;
pub mod caller;
pub mod local;
pub mod method;
pub mod observe;
pub mod reply;
pub mod slow_readers;
pub mod stream;

pub(crate) mod authority;
mod call_metrics;
pub mod connection;
mod connection_state;
mod frame_tracker;
mod framing;
mod gzip;
mod header_names;
mod keepalive;
mod payload;
mod plain_http;
mod rapid_reset;
mod send;
mod trailers;
mod unary;
mod write_coalescing;

use std::time::Duration;

use bytes::Bytes;
use quorate_types::refusal::Limit;
use quorate_types::{Code, Status};

use crate::admission::Ticket;

pub use call::CallContext;
pub use caller::{Caller, ClientApi, Token};
pub use connection::Rpc;
pub use method::{Kind, Method};
pub use observe::{CallRecord, NoObserver, RpcObserver};
pub use reply::{PieceFuture, PrepareFuture, Reply, ReplyBody};
pub use slow_readers::{Pace, Revocation};
pub use stream::{Incoming, Outgoing};

/// The handlers behind the transport.
///
/// Both futures may be dropped at any await point: when the client resets the call, its connection closes, or its
/// deadline passes. Work that must not stop half-way needs a separate task.
pub trait Api: Send + Sync + 'static {
    /// Whether clients may call this method. Calls of others get the same error as calls of unknown services.
    fn offers(&self, method: Method) -> bool {
        !method.is_reflection()
    }

    /// Recognises the caller from the headers and the certificate, before a message is read. `Ok` also means that no
    /// login is needed. An error does not end the call: it runs within the limits for anonymous callers.
    fn authenticate(&self, method: Method, call: &CallContext) -> impl Future<Output = Result<(), Status>> + Send;

    /// Learns of a call that the transport ends, because its request was refused or could not be read.
    fn refused_unread(&self, _method: Method, _call: &CallContext, _status: &Status) {}

    /// Handles a call of kind [`Kind::Unary`]. It runs inside the connection's task, so it must not block or compute
    /// for long: that would delay all other calls of the connection.
    fn unary(
        &self,
        method: Method,
        call: &CallContext,
        message: Bytes,
    ) -> impl Future<Output = Result<Reply, Status>> + Send;

    /// Serves a streaming call in a separate task. Returning ends the call.
    fn stream(
        &self,
        method: Method,
        call: CallContext,
        incoming: Incoming,
        outgoing: Outgoing,
    ) -> impl Future<Output = Result<(), Status>> + Send;
}

/// Authenticates a call of any transport, and admits it as long-lived if it is. Such a call holds `open_bytes`.
async fn admit(
    api: &impl Api,
    method: Method,
    call: &CallContext,
    ticket: &Ticket,
    open_bytes: usize,
) -> Result<(), Status> {
    ticket.authenticate(api.authenticate(method, call).await);
    // One anonymous connection could otherwise open calls until the memory for short requests is full.
    if method.is_long_lived() || ticket.is_anonymous() && ticket.is_concurrent() {
        Box::pin(ticket.keep_call_open(method, open_bytes)).await?;
    }
    Ok(())
}

/// The status with which a gRPC call ends. Go's client and jetcd give a watch up for good after `ResourceExhausted`, and
/// etcd's gRPC proxy then leaves its watchers without events or an error. After `Unavailable` they all resume.
fn resumable(method: Method, mut status: Status) -> Status {
    if method == Method::Watch && status.limit() == Some(Limit::Overload) {
        status.code = Code::Unavailable;
    }
    status
}

/// How much memory one client may occupy, and for how long.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Longest request message; etcd: `--max-request-bytes` + 512 KiB.
    pub message_bytes_max: usize,
    /// `--max-concurrent-streams`, but at most [`Limits::STREAMS_MAX`] per connection.
    pub concurrent_streams_max: u32,
    /// Reply bytes of one connection that HTTP/2 holds and has not yet written to the socket.
    pub unwritten_bytes_max: usize,
    /// Longest time from the first byte of an HTTP/2 frame, or of a header block, to its last.
    pub frame_deadline: Duration,
    /// How long a response that is produced while the client reads it may make no progress. Such a response keeps its
    /// revision readable, so a client that never reads would hold back compaction for ever.
    pub stall_deadline: Duration,
    /// Lowest average speed at which the client must read such a response, once `stall_deadline` has passed.
    pub body_bytes_per_sec_min: u64,
    /// Decoded size of one header list.
    pub header_bytes_max: u32,
    /// Decoded size of the header lists of all open calls of a connection. Further calls get RESOURCE_EXHAUSTED.
    pub open_header_bytes_max: usize,
    /// Calls that the client reset before the connection's task accepted them. More at a time close the connection.
    /// Well-behaved clients cause some: their calls wait behind unread responses, or this machine stood still for a
    /// second. `resets` limits the calls that are reset after they were accepted.
    pub pending_resets_max: usize,
    /// Send a ping after the client was silent for this long; `None` means never.
    pub keepalive_interval: Option<Duration>,
    /// Close the connection when the client does not acknowledge such a ping in time; `None` waits for ever.
    pub keepalive_timeout: Option<Duration>,
    /// A client that pings more often is disconnected with `too_many_pings`. Two pings that come too early are
    /// forgiven.
    pub ping_interval_min: Duration,
}

impl Limits {
    /// A stream costs about 1.5 KiB besides its headers and messages, which have their own limits. So a connection with
    /// this many streams takes 100 MiB.
    pub const STREAMS_MAX: u32 = 65_536;
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            message_bytes_max: 1_572_864 + 524_288,
            concurrent_streams_max: u32::MAX,
            unwritten_bytes_max: 512 * 1024,
            frame_deadline: Duration::from_secs(60),
            stall_deadline: Duration::from_secs(300),
            body_bytes_per_sec_min: 32 * 1024,
            header_bytes_max: 64 * 1024,
            open_header_bytes_max: 8 * 1024 * 1024,
            pending_resets_max: 1000,
            keepalive_interval: Some(Duration::from_secs(2 * 3600)),
            keepalive_timeout: Some(Duration::from_secs(20)),
            ping_interval_min: Duration::from_secs(5),
        }
    }
}
