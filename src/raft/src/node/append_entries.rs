//! Handles the leader's appends and heartbeats.

use super::Shared;
use crate::handle::read_state;
use crate::types::{LogId, TypeConfig, position};
use futures_util::FutureExt;
use openraft::error::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::coop::unconstrained;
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
        let is_empty = request.entries.is_empty();
        let vote = request.vote;
        let known = request.prev_log_id;
        // The request must enter openraft's queue at this first poll. If the task had used up its budget, tokio would
        // put it off, and wake the waiting appends in reverse order. The leader would then get a conflict for an entry
        // that it has just seen acknowledged.
        let mut response = pin!(unconstrained(self.raft.append_entries(request)));
        if !is_empty {
            return response.await;
        }
        if !is_awaited {
            // The report of a commit. Waiting for the sync of the entries before it would only take memory.
            return response.now_or_never().unwrap_or(Ok(AppendEntriesResponse::Success));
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
        self.flushed.holds(position(entry.index)) && self.log.contains(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::RaftRuntime;
    use crate::types::{Entry, Vote, log_id};
    use crate::{Node, Options};
    use futures_util::StreamExt;
    use futures_util::stream::FuturesUnordered;
    use openraft::EntryPayload;
    use openraft::entry::RaftEntry;
    use quorate_store::Store;
    use quorate_wal::Wal;
    use quorate_wal::disk::FaultyDisk;
    use std::sync::Arc;
    use tokio::task::coop::{consume_budget, has_budget_remaining};

    /// A connection that reads large appends uses up its task's budget before it handles them.
    #[test]
    fn appends_keep_their_order_in_a_task_without_budget() {
        let dir = tempfile::tempdir().unwrap();
        let mut stored = quorate_store::Options::default();
        stored.backend.reserve_bytes = 0;
        let (store, applier) = Store::open(&dir.path().join("store"), stored, Box::new(())).unwrap();
        let (wal, _) = Wal::open(quorate_wal::Options::new("/wal"), Arc::new(FaultyDisk::new())).unwrap();
        let joining = Options {
            founders: Default::default(),
            ..Options::single_member(7)
        };
        let node = Node::start(RaftRuntime::start().unwrap(), joining, wal, store, applier).unwrap();
        let shared = node.shared.clone();
        let connection = async move {
            let append = |index: u64| AppendEntriesRequest {
                vote: Vote::new_committed(1, 1),
                prev_log_id: index.checked_sub(1).map(|prev| log_id(1, prev)),
                entries: vec![Entry::new(log_id(1, index), EntryPayload::Blank)],
                leader_commit: None,
            };
            let appends: FuturesUnordered<_> = (0..4).map(|index| shared.append(append(index), true)).collect();
            while has_budget_remaining() {
                consume_budget().await;
            }
            appends.map(Result::unwrap).collect::<Vec<_>>().await
        };
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let responses = runtime.block_on(runtime.spawn(connection)).unwrap();
        assert!(responses.iter().all(AppendEntriesResponse::is_success), "{responses:?}");
        node.stop(Duration::from_secs(60));
    }
}
