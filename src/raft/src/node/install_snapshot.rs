//! Hands a received snapshot to openraft, at a moment when openraft has no command queued.
//!
//! openraft takes the snapshot for installed as soon as it has queued the command. If that command waits behind a sync
//! of the log, openraft goes on to apply entries that it has already dropped from its state, and panics.

use super::Shared;
use crate::peer::Snapshot;
use crate::types::{LogId, TypeConfig, Vote};
use openraft::error::RaftError;
use openraft::raft::AppendEntriesRequest;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts an installation until it is dropped.
struct Installing<'a>(&'a AtomicU64);

impl Drop for Installing<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Shared {
    /// Returns this member's vote.
    pub(super) async fn install_snapshot(&self, vote: Vote, snapshot: Snapshot) -> Result<Vote, RaftError<TypeConfig>> {
        self.installing.fetch_add(1, Ordering::SeqCst);
        let _installing = Installing(&self.installing);
        self.wait_for_queued_commands(vote, snapshot.meta.last_log_id).await?;
        let response = self.raft.install_full_snapshot(vote, snapshot).await?;
        Ok(response.vote)
    }

    /// While this is true, the member must refuse entries, because they would start another sync.
    pub(super) fn is_installing(&self) -> bool {
        self.installing.load(Ordering::SeqCst) > 0
    }

    /// openraft responds to an empty append only after all earlier commands, and when the leader's vote is stored.
    ///
    /// The append reports the snapshot's last entry as committed. If this member has accepted that entry from the same
    /// leader, openraft then skips the snapshot. Installing it would move openraft's record of the log backwards.
    async fn wait_for_queued_commands(&self, vote: Vote, last: Option<LogId>) -> Result<(), RaftError<TypeConfig>> {
        let empty = AppendEntriesRequest {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: last,
        };
        self.raft.append_entries(empty).await.map(drop)
    }
}
