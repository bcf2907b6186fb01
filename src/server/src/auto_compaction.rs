//! Automatic compaction, by etcd's rules: `--auto-compaction-mode` and `--auto-compaction-retention`.
//!
//! Every member records revisions, but only the leader compacts, so a new leader continues where the previous one
//! stopped. The clock is tokio's, which tests can advance.

mod periodic;
mod revision;

use crate::member::Member;
use quorate_config::AutoCompaction;
use quorate_store::command::Command;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::{Error, Status};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::info;

/// The history to compact.
pub trait History: Send + Sync {
    fn revision(&self) -> i64;
    /// Whether this member is the leader; only the leader compacts.
    fn leads(&self) -> bool;
    /// Succeeds, too, if that revision is already compacted.
    fn compact(&self, revision: i64) -> impl Future<Output = Result<(), Status>> + Send;
}

/// Runs until the future is dropped. Returns at once if the rule keeps all history.
pub async fn run(history: impl History, rule: AutoCompaction) {
    match rule {
        AutoCompaction::Periodic(Duration::ZERO) | AutoCompaction::Revision(0) => {}
        AutoCompaction::Periodic(period) => periodic::run(&history, period).await,
        AutoCompaction::Revision(kept) => revision::run(&history, kept).await,
    }
}

/// How often the member looks for a new compaction to report.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Logs when the rows of a compaction are removed, as etcd does. Also after a restart, because that may have
/// interrupted the removal. Runs until the future is dropped.
pub async fn report(member: Arc<Member>) {
    let mut reported = -1;
    loop {
        let compacted = member.store.compacted();
        let begun = Instant::now();
        if compacted > reported && member.wait_for_compaction(compacted).await.is_ok() {
            reported = compacted;
            let sizes = member.store.sizes();
            info!(
                "compact-revision" = compacted,
                took = ?begun.elapsed(),
                "current-db-size-bytes" = sizes.total_bytes,
                "current-db-size-in-use-bytes" = sizes.in_use_bytes,
                "finished scheduled compaction"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl History for Arc<Member> {
    fn revision(&self) -> i64 {
        self.store.revision().0
    }

    fn leads(&self) -> bool {
        // A standby compacts when its source does.
        self.node.leader() == Some(self.id.0) && !self.store.is_v3_standby()
    }

    async fn compact(&self, revision: i64) -> Result<(), Status> {
        let request = pb::CompactionRequest {
            revision,
            physical: false,
        };
        match self.propose_own(&Command::Compact(request)).await?.result {
            Ok(_) | Err(Error::Compacted) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests;
