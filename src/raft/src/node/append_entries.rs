//! Handles the leader's appends and heartbeats.

use super::Shared;
use crate::handle::read_state;
use crate::peer::message::AppendRange;
use crate::types::{LogId, TypeConfig, position};
use futures_util::FutureExt;
use openraft::EntryPayload;
use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use quorate_store::planted;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::coop::unconstrained;
use tokio::time::timeout;
use tracing::{info, warn};

/// openraft responds to a heartbeat within this time, unless it waits for something else.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(20);

/// What the log adds to an entry, at most.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Room for the smallest segment.
const LENT_BYTES: u64 = 8 << 20;

/// The log space that a follower has promised to an append, until that is synced.
pub(super) struct Admitted<'a> {
    total: &'a AtomicU64,
    bytes: u64,
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Shared {
    /// `None` if the log has no room for the entries. openraft would end the member for that, so the follower refuses them
    /// before, and the leader tries again. Entries of elections and membership changes have a reserve of their own.
    pub(super) fn admit_append(&self, request: &AppendEntriesRequest<TypeConfig>) -> Option<Admitted<'_>> {
        // An entry counts twice, because one that does not fit into the current segment may leave as much unused.
        let sizes = request.entries.iter().map(|entry| match &entry.payload {
            EntryPayload::Normal(batch) => 2 * (batch.len() + ENTRY_OVERHEAD_BYTES) as u64,
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        });
        let (total, bytes) = (&self.admitted_bytes, sizes.sum());
        let admitted = Admitted { total, bytes };
        let needed = total.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if bytes == 0 {
            return Some(admitted);
        }
        let wal = &self.wal;
        let can_grow = || self.proposer.log_grows() && wal.free_disk_bytes() >= needed + wal.segment_bytes();
        let awaits_copy = self.log.appended_bytes() > self.stand_in_log_bytes
            && self.store.is_stand_in()
            && self.has_intact_majority();
        let fits = !awaits_copy && (wal.writable_bytes() >= needed || can_grow());
        // Deletes queue behind these entries, and the quorum may need this member. So its log may have a segment of the reserve.
        if !fits && wal.free_disk_bytes() < LENT_BYTES && self.store.volume().reserved >= 2 * LENT_BYTES {
            self.store.reserve_lender()(LENT_BYTES);
        }
        match (self.is_log_paused.swap(!fits, Ordering::Relaxed), fits) {
            (false, false) => {
                warn!("the log has no room for the leader's entries; this member lags until there is space")
            }
            (true, true) => info!("the log has room again"),
            _ => {}
        }
        fits.then_some(admitted)
    }

    /// Handles an append, or a heartbeat, which is an append without entries.
    pub(crate) async fn append(
        &self,
        mut request: AppendEntriesRequest<TypeConfig>,
        is_awaited: bool,
    ) -> Result<AppendResult<TypeConfig>, RaftError<TypeConfig>> {
        request.leader_commit = self.commit_within_window(&request);
        let has_entries = !request.entries.is_empty();
        let vote = request.vote;
        let known = request.prev_log_id;
        // The request must enter openraft's queue at this first poll. If the task had used up its budget, tokio would
        // put it off, and wake the waiting appends in reverse order. The leader would then get a conflict for an entry
        // that it has just seen acknowledged.
        let mut response = pin!(unconstrained(self.raft.append_entries(request)));
        if has_entries {
            return response.await;
        }
        if !is_awaited {
            // The report of a commit. Waiting for the sync of the entries before it would only take memory.
            return response.now_or_never().unwrap_or(Ok(Ok(None)));
        }
        if let Ok(response) = timeout(HEARTBEAT_TIMEOUT, &mut response).await {
            return response;
        }
        // openraft sends no response while a snapshot is being installed, and the leader could lose its quorum over that.
        // It still handles calls, in their order. So the vote here is that after the heartbeat.
        let follows = read_state(&self.raft, move |state| *state.vote_ref() == vote).await?;
        let is_durable = |entry: LogId| self.flushed.holds(position(entry.index)) && self.log.contains(entry);
        if follows && known.is_none_or(is_durable) {
            return Ok(Ok(known));
        }
        response.await
    }

    /// The committed entry to report to openraft: the leader's, or an earlier one while apply is far behind. openraft
    /// queues each commit for apply, and stops the log when that queue is full. So a hanging store would cost the
    /// cluster a voter. Each later append or heartbeat repeats the leader's commit.
    fn commit_within_window(&self, request: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
        let commit = request.leader_commit?;
        if planted!(LogWaitsForApply) {
            return Some(commit);
        }
        // openraft's indexes begin with 0.
        let index_max = *self.applied.borrow() + self.apply_window - 1;
        if commit.index <= index_max {
            return Some(commit);
        }
        let AppendRange { prev, last } = AppendRange::of(request);
        if last?.index <= index_max {
            return last;
        }
        // The entries in this member's log are the leader's only up to one that both have.
        let shared = prev.filter(|prev| self.log.contains(*prev))?;
        let committed_here = position(commit.index.min(shared.index));
        self.withheld_commit.fetch_max(committed_here, Ordering::Relaxed);
        self.log.id_at(index_max.min(shared.index))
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
        assert!(responses.iter().all(Result::is_ok), "{responses:?}");
        node.stop(Duration::from_secs(60));
    }
}
