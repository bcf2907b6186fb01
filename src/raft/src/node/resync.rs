//! Gives a member whose data differ a copy of the leader's.
//!
//! openraft believes that equal positions mean equal data, so it would neither send nor install such a copy. The member
//! therefore asks for it, and the leader sends it as it sends any snapshot. The member's log has all entries after the
//! copy, so its next start opens the copy and applies them. It keeps its log and its vote, and it votes meanwhile.

use super::{Node, Parts};
use crate::peer::purge_holds::Hold;
use crate::peer::{Answer, Lane, PeerError, Request};
use crate::runtime;
use crate::snapshot::fresh_snapshot;
use crate::types::{LogId, position};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use quorate_store::Received;
use quorate_store::command::COPIES_SENT;
use quorate_types::MemberId;
use quorate_types::proto::quorate::peer::{CopyAnswer, CopyAsk, copy_answer::State};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::warn;

/// How long the leader may take until its transfer begins. It commits its store first.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Why there is no copy. The caller may ask again.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("no other member leads")]
    NoLeader,
    #[error("the leader runs an older version, which sends no copies: upgrade it first")]
    OldLeader,
    #[error("the leader's own data are in doubt")]
    InDoubt,
    #[error("the transfer did not begin in time")]
    NotStarted,
    #[error("the transfer failed")]
    Failed,
    #[error(transparent)]
    Peer(#[from] PeerError),
}

/// What a member that asked for a copy gets.
#[derive(Debug)]
pub enum Copied {
    /// The copy, to be left for the next start with [`Received::leave_for_next_start`].
    Ready(Box<Received>),
    /// The copy was newer than this member's log, so openraft has installed it.
    Installed,
}

/// The member that waits for a copy, until a transfer begins.
#[derive(Default)]
pub(crate) struct Wanted(Mutex<Option<oneshot::Sender<Copied>>>);

/// A transfer of the copy that this member has asked for. Dropping it tells the waiting caller that it failed.
pub(crate) struct Expected {
    to: oneshot::Sender<Copied>,
    /// Keeps the log entries after the copy.
    _hold: Hold,
}

impl Expected {
    pub fn tell(self, copied: Copied) {
        let _ = self.to.send(copied);
    }
}

impl Node {
    /// Whether this member's data may differ from the cluster's. Then it sends no copies to others.
    pub fn is_in_doubt(&self) -> bool {
        self.parts.in_doubt.load(Ordering::Acquire)
    }

    pub fn doubt(&self) {
        self.parts.in_doubt.store(true, Ordering::Release);
    }

    /// Asks the leader for a copy of its data, and waits until it has arrived.
    pub async fn fresh_copy(&self) -> Result<Copied, CopyError> {
        let parts = &self.parts;
        let leader = self.leader().filter(|leader| *leader != parts.identity.member);
        let leader = leader.ok_or(CopyError::NoLeader)?;
        if !parts.levels.has_reported(leader, COPIES_SENT) {
            return Err(CopyError::OldLeader);
        }
        let (to, mut copied) = oneshot::channel();
        *parts.wanted.0.lock() = Some(to);
        let answer = parts.network.call(leader, Lane::Control, Request::Copy(CopyAsk {}));
        let state = match answer.await.unwrap_or(Err(PeerError::Lost { to: leader }))? {
            Answer::Copy(answer) => answer.state(),
            _ => return Err(PeerError::Lost { to: leader }.into()),
        };
        match state {
            State::Sending => {}
            State::NotLeader => return Err(CopyError::NoLeader),
            State::InDoubt => return Err(CopyError::InDoubt),
        }
        loop {
            match timeout(START_TIMEOUT, &mut copied).await {
                Ok(copied) => return copied.map_err(|_| CopyError::Failed),
                Err(_) if parts.wanted.0.lock().take().is_some() => return Err(CopyError::NotStarted),
                // The transfer has begun, and fails by itself if it makes no progress.
                Err(_) => {}
            }
        }
    }
}

impl Parts {
    /// Starts to send a copy to a member that asked for one.
    pub(crate) fn send_copy(self: &Arc<Self>, to: u64) -> CopyAnswer {
        let state = match () {
            () if !self.leads() => State::NotLeader,
            () if self.in_doubt.load(Ordering::Acquire) => State::InDoubt,
            () => {
                runtime::spawn(self.clone().copy_to(to));
                State::Sending
            }
        };
        CopyAnswer { state: state as i32 }
    }

    async fn copy_to(self: Arc<Self>, to: u64) {
        let member = MemberId(to);
        let snapshot = match fresh_snapshot(&self.store).await {
            Ok(snapshot) => snapshot,
            Err(error) => return warn!(%member, %error, "can't read the data that a member asked for"),
        };
        let vote = self.raft.server_metrics().borrow_watched().vote;
        if let Err(error) = self.network.snapshot(to, vote, snapshot).await {
            warn!(%member, %error, "could not send a copy of the data to a member that asked for it");
        }
    }

    /// The caller that waits for this snapshot, if there is one. `last` is the last entry in the snapshot.
    pub(crate) fn expected(&self, last: LogId) -> Option<Expected> {
        let to = self.wanted.0.lock().take()?;
        let _hold = self.holds.hold(position(last.index));
        Some(Expected { to, _hold })
    }

    /// Whether this member's log goes on after the entry, so that a start with data up to it loses nothing.
    pub(crate) fn log_continues(&self, last: LogId) -> bool {
        let index = position(last.index);
        let (purged, _) = self.wal.state();
        purged.map_or(0, |purged| purged.index) <= index
            && self.wal.committed().is_some_and(|committed| committed.index >= index)
    }
}
