//! Handles the leader's appends and heartbeats.

use super::Shared;
use crate::handle::read_state;
use crate::log_store::contains;
use crate::types::{LogId, TypeConfig, position};
use openraft::error::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::timeout;

/// A healthy disk syncs within this time the appends that are pending when a heartbeat arrives.
const SYNC_TIMEOUT: Duration = Duration::from_millis(20);

impl Shared {
    /// Handles an append, or a heartbeat, which is an append without entries.
    ///
    /// openraft responds to a heartbeat only when all entries before it are durable. With a disk that needs a second
    /// for a sync, the leader would lose its lease although this member follows it. So the response to a heartbeat does
    /// not wait for a slow disk. It confirms that this member follows the leader of that vote, and that the entries
    /// that the leader knew to be durable here still are.
    pub(crate) async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        is_awaited: bool,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RaftError<TypeConfig>> {
        let is_heartbeat = is_awaited && request.entries.is_empty();
        let (vote, known) = (request.vote, request.prev_log_id);
        let mut response = pin!(self.raft.append_entries(request));
        if !is_heartbeat {
            return response.await;
        }
        if let Ok(response) = timeout(SYNC_TIMEOUT, &mut response).await {
            return response;
        }
        // openraft logs an error when it is called after its end, so don't ask it for its state while the node stops.
        if self.stopping.load(Ordering::Acquire) {
            return response.await;
        }
        // openraft handles calls in order. So it has processed the heartbeat when it responds to this one, and the vote
        // is current.
        let now = read_state(&self.raft, |state| *state.vote_ref()).await;
        let now = now.map_err(RaftError::Fatal)?;
        if now == vote && known.is_none_or(|known| self.is_durable(known)) {
            return Ok(AppendEntriesResponse::Success);
        }
        response.await
    }

    fn is_durable(&self, entry: LogId) -> bool {
        self.flushed.holds(position(entry.index)) && contains(&self.wal, entry)
    }
}
