//! Members whose disk hangs. They stay connected and apply entries, so they look healthy. But they can't commit their
//! store, and they add nothing to a quorum if it is the disk of the log.

use std::time::Duration;

use quorate_raft::Node;
use quorate_types::{Code, Error, Status};
use tokio::time::sleep;

use crate::member::Member;

const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Fails if a disk of this member hangs, or one without which no write commits.
pub fn check_health(member: &Member) -> Result<(), Status> {
    if let Some(hang) = member.node.hang() {
        return Err(hang.into());
    }
    let hanging = member.node.with_hanging_log();
    let connected = member.node.connected(Duration::ZERO);
    let can_sync = |id| connected.contains(&id) && !hanging.contains(&id);
    if !hanging.is_empty() && !member.node.is_quorum(can_sync) {
        let text = format!("{} at a member that the quorum needs", Error::LogHangs.text());
        return Err(Status::new(Code::Unavailable, text));
    }
    Ok(())
}

/// Waits until the log has synced the entries that are applied now. Call this before a flush of the store, which would
/// otherwise block a thread and its client for as long as the disk hangs.
pub async fn await_disk(node: &Node) -> Result<(), Error> {
    let applied = node.status().applied;
    loop {
        match node.hang() {
            Some(Error::StoreHangs) => return Err(Error::StoreHangs),
            _ if node.sync_pending_for().is_zero() || node.has_synced(applied) => return Ok(()),
            Some(hang) => return Err(hang),
            None => {}
        }
        sleep(SYNC_POLL_INTERVAL).await;
    }
}
