//! Gives a member a copy of a peer's data, if its own differ or are corrupt.
//!
//! openraft believes that equal positions mean equal data, so it would neither send nor install such a copy. The member
//! therefore requests it, and the peer sends it as a leader sends any snapshot. The member's log has all entries after
//! the copy, so its next start opens the copy and applies them. It keeps its log and its vote, and it votes meanwhile.
//!
//! A corrupt member takes a follower's copy too. Otherwise the only intact member would have to win an election first,
//! which it can't if its log is the shortest.

use super::{Node, Shared};
use crate::peer::purge_holds::PurgeHold;
use crate::peer::{Backlog, Lane, PeerError, Request, Response};
use crate::runtime;
use crate::snapshot::fresh_snapshot;
use crate::types::{LogId, position};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use quorate_store::Received;
use quorate_types::MemberId;
use quorate_types::proto::quorate::peer::{CopyRequest, CopyResponse, copy_response::State};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tracing::warn;

/// How long the peer may take until its transfer begins. It commits its store first, and does not report a failure.
const START_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why there is no copy. The caller may retry.
#[derive(Debug, thiserror::Error)]
pub enum ResyncError {
    #[error("no other member leads")]
    NoLeader,
    #[error("no other member is connected")]
    NoPeer,
    #[error("the peer's own data differ, or are corrupt")]
    InDoubt,
    #[error("the peer lacks entries that this member has purged")]
    Behind,
    #[error("the transfer did not begin in time")]
    NotStarted,
    #[error("the transfer failed")]
    Failed,
    #[error(transparent)]
    Peer(#[from] PeerError),
}

/// The result of [`Node::resync`].
#[derive(Debug)]
pub enum Resync {
    /// The copy, to be left for the next start with [`Received::leave_for_next_start`].
    Ready(Box<Received>),
    /// The copy was newer than this member's log, so openraft has installed it.
    Installed,
}

/// The peer that was asked for a copy, and the caller that waits for it, until a transfer begins.
#[derive(Default)]
pub(crate) struct ResyncRequest(Mutex<Option<(u64, oneshot::Sender<Resync>)>>);

impl ResyncRequest {
    pub fn is_to(&self, peer: u64) -> bool {
        self.0.lock().as_ref().is_some_and(|(asked, _)| *asked == peer)
    }

    fn take(&self, peer: u64) -> Option<oneshot::Sender<Resync>> {
        let (_, caller) = self.0.lock().take_if(|(asked, _)| *asked == peer)?;
        Some(caller)
    }
}

/// A transfer of the copy that this member has requested. Dropping it tells the waiting caller that it failed.
pub(crate) struct ResyncTransfer {
    to: oneshot::Sender<Resync>,
    /// Keeps the log entries after the copy.
    _hold: PurgeHold,
}

impl ResyncTransfer {
    pub fn complete(self, copied: Resync) {
        let _ = self.to.send(copied);
    }
}

impl Node {
    /// Whether this member's data may differ from the cluster's. Then it sends no copies to others.
    pub fn is_quarantined(&self) -> bool {
        self.shared.quarantined.load(Ordering::Acquire)
    }

    pub fn quarantine(&self) {
        self.shared.quarantined.store(true, Ordering::Release);
    }

    /// Requests a copy of the leader's data, and waits until it has arrived.
    pub async fn resync(&self) -> Result<Resync, ResyncError> {
        let shared = &self.shared;
        let leader = self.leader().filter(|leader| *leader != shared.identity.member);
        let leader = leader.ok_or(ResyncError::NoLeader)?;
        shared.request_copy(leader, CopyRequest::default()).await
    }

    /// Asks the connected members for a copy, one after another, and waits until one has arrived. The leader comes first,
    /// because only its copy may be newer than this member's log.
    pub async fn copy_from_any(&self) -> Result<Resync, ResyncError> {
        let shared = &self.shared;
        let mut peers = Vec::from_iter(shared.network.connected(Duration::ZERO));
        peers.sort_by_key(|peer| Some(*peer) != self.leader());
        let mut failure = ResyncError::NoPeer;
        for peer in peers {
            let applied_min = shared.wal.state().0.map_or(1, |purged| purged.index);
            match shared.request_copy(peer, CopyRequest { applied_min }).await {
                Ok(copied) => return Ok(copied),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }
}

impl Shared {
    /// Whether this member's data may differ from the cluster's, or are corrupt.
    pub(crate) fn doubts_data(&self) -> bool {
        self.quarantined.load(Ordering::Acquire) || self.store.needs_copy()
    }

    async fn request_copy(&self, peer: u64, request: CopyRequest) -> Result<Resync, ResyncError> {
        let (caller, copied) = oneshot::channel();
        *self.resync_request.0.lock() = Some((peer, caller));
        let result = self.await_copy(peer, request, copied).await;
        self.resync_request.take(peer);
        result
    }

    async fn await_copy(
        &self,
        peer: u64,
        request: CopyRequest,
        mut copied: oneshot::Receiver<Resync>,
    ) -> Result<Resync, ResyncError> {
        let response = self.network.call(peer, Lane::Control, Request::Copy(request));
        let state = match response.await.unwrap_or(Err(PeerError::Lost { to: peer }))? {
            Response::Copy(response) => response.state(),
            _ => return Err(PeerError::Lost { to: peer }.into()),
        };
        match state {
            State::Sending => {}
            State::NotLeader => return Err(ResyncError::NoLeader),
            State::InDoubt => return Err(ResyncError::InDoubt),
            State::NoLink => return Err(ResyncError::NoPeer),
            State::Behind => return Err(ResyncError::Behind),
        }
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if let Ok(copied) = timeout(POLL_INTERVAL, &mut copied).await {
                return copied.map_err(|_| ResyncError::Failed);
            }
            // A transfer that has begun fails by itself if it makes no progress.
            let is_overdue = Instant::now() >= deadline || !self.connected().contains(&peer);
            if is_overdue && self.resync_request.take(peer).is_some() {
                return Err(ResyncError::NotStarted);
            }
        }
    }

    /// Starts to send a copy to a member that requested one.
    pub(crate) fn send_copy(self: &Arc<Self>, to: u64, request: CopyRequest) -> CopyResponse {
        let state = match () {
            () if request.applied_min == 0 && !self.leads() => State::NotLeader,
            () if self.doubts_data() => State::InDoubt,
            () if !self.connected().contains(&to) => State::NoLink,
            () if *self.applied.borrow() < request.applied_min => State::Behind,
            () => {
                runtime::spawn(self.clone().copy_to(to));
                State::Sending
            }
        };
        CopyResponse { state: state as i32 }
    }

    async fn copy_to(self: Arc<Self>, to: u64) {
        let member = MemberId(to);
        let snapshot = match fresh_snapshot(&self.store).await {
            Ok(snapshot) => snapshot,
            Err(error) => return warn!(%member, %error, "can't read the data that a member asked for"),
        };
        let vote = self.raft.server_metrics().borrow_watched().vote;
        let backlog = Backlog::begin(self.log.clone(), self.proposer.throttle.clone());
        if let Err(error) = self.network.snapshot(to, vote, snapshot, backlog).await {
            warn!(%member, %error, "could not send a copy of the data to a member that asked for it");
        }
    }

    /// The caller that waits for this snapshot, if there is one. `last` is the last entry in the snapshot.
    pub(crate) fn take_resync_request(&self, from: u64, last: LogId) -> Option<ResyncTransfer> {
        let to = self.resync_request.take(from)?;
        let _hold = self.holds.hold(position(last.index));
        Some(ResyncTransfer { to, _hold })
    }

    /// Whether this member's log continues after the entry, so that a start with data up to it loses nothing.
    pub(crate) fn log_continues(&self, last: LogId) -> bool {
        self.log.contains(last)
    }
}
