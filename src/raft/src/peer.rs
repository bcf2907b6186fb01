//! Messages between members, and their sending side. [`node::peer_requests`](crate::node::peer_requests) receives them.
//!
//! ```text
//!   openraft ── network ──► Request ──┐                 ┌──► peer_requests ──► openraft, proposer, read_index, lessor
//!   proposer, read_index, leases ─────┴ Network (trait) ┘
//!                                         real: gRPC over TLS; in tests: in memory, with faults
//! ```
//!
//! * [`Network`] — the transport: sends requests to peers and returns their responses;
//! * [`message`] — converts openraft's types to messages and back;
//! * [`network`] — sends openraft's requests; `append_window` limits the appends in flight;
//! * `forgotten_votes` — the votes for this member that only its peers remember;
//! * [`exits`] — the peers whose processes seem to have ended;
//! * [`clocks`] — readings of other members' clocks, so that a leader can tell how old a batch is;
//! * [`incarnations`] — the data directories of members that have not published theirs yet;
//! * [`transfers`] — the snapshots in transfer; [`Backlog`] — the entries that pile up meanwhile;
//! * [`purge_holds`] — keeps log entries for snapshots in transfer; `slow_followers` — stops keeping them for followers
//!   that fall too far behind.
//!
//! Invariants: the lengths, counts, positions and terms in a peer's message are never trusted. A request without a
//! response may have been executed.

mod append_window;
mod backlog;
pub mod clocks;
pub mod exits;
mod forgotten_votes;
pub mod incarnations;
pub mod message;
pub mod network;
pub mod purge_holds;
mod slow_followers;
pub mod transfers;

use crate::snapshot::SnapshotData;
use crate::types::Vote;
use openraft::alias::SnapshotOf;
use quorate_types::proto::quorate::peer as pb;
use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::oneshot;

pub use append_window::APPENDS_MAX;
pub use backlog::Backlog;
pub use pb::refused::Reason;
pub use pb::request::Body as Request;
pub use pb::response::Body as Response;
pub use slow_followers::Purge;

/// The version of the peer protocol. A peer with another version is refused.
pub const PROTOCOL: u32 = 1;

/// A snapshot as openraft passes it.
pub type Snapshot = SnapshotOf<crate::types::TypeConfig, SnapshotData>;

/// The two lanes of a link. They are separate so that a heartbeat does not wait behind megabytes of log entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Lane {
    /// Short requests: heartbeats, votes, read index, leases.
    Control,
    /// Entries and forwarded batches.
    Log,
}

/// Why a request has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The request was certainly not sent.
    #[error("no link to member {to:x}: {reason}")]
    Unreachable { to: u64, reason: String },
    /// The request may have been sent; the link ended before the response came.
    #[error("the link to member {to:x} ended before the response")]
    Lost { to: u64 },
    /// The peer refused the request.
    #[error("member {to:x} refuses: {text}")]
    Refused { to: u64, reason: Reason, text: String },
}

/// Receives the response to a request.
pub type Reply = oneshot::Receiver<Result<Response, PeerError>>;

pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Sends requests to other members. The server's version speaks gRPC. The one for tests works in memory and loses,
/// repeats and delays requests.
pub trait Network: Send + Sync + 'static {
    /// Sends a request. The requests on one lane to one peer arrive in the order of the calls, or not at all.
    fn call(&self, to: u64, lane: Lane, request: Request) -> Reply;

    /// Like [`Network::call`], for a request that needs no response.
    fn notify(&self, to: u64, lane: Lane, request: Request) {
        drop(self.call(to, lane, request));
    }

    /// Sends a snapshot and waits until the peer has installed or refused it. Returns the peer's vote. Dropping the
    /// future ends the transfer.
    fn snapshot(&self, to: u64, vote: Vote, snapshot: Snapshot, backlog: Backlog)
    -> BoxFuture<Result<Vote, PeerError>>;

    /// Members that have been connected for at least `since` without a break.
    fn connected(&self, since: Duration) -> BTreeSet<u64>;

    /// The members table or raft's membership has changed: open and close links to match. Links to members in `counted`
    /// stay, even if the table no longer has them.
    fn members_changed(&self, counted: &BTreeSet<u64>);
}

/// The network of a member without peers: every request fails.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoPeers;

impl Network for NoPeers {
    fn call(&self, to: u64, _lane: Lane, _request: Request) -> Reply {
        let (tx, rx) = oneshot::channel();
        let _ = tx.send(Err(unreachable(to)));
        rx
    }

    fn snapshot(
        &self,
        to: u64,
        _vote: Vote,
        _snapshot: Snapshot,
        _backlog: Backlog,
    ) -> BoxFuture<Result<Vote, PeerError>> {
        Box::pin(std::future::ready(Err(unreachable(to))))
    }

    fn connected(&self, _since: Duration) -> BTreeSet<u64> {
        BTreeSet::new()
    }

    fn members_changed(&self, _counted: &BTreeSet<u64>) {}
}

fn unreachable(to: u64) -> PeerError {
    PeerError::Unreachable {
        to,
        reason: "this member has no peers".to_owned(),
    }
}
