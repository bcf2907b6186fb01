//! Members whose disk hangs. They stay connected and apply entries, so they look healthy. But they can't commit their
//! store, and they add nothing to a quorum if it is the disk of the log.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_raft::Node;
use quorate_types::{Code, Error, Status};
use tokio::time::sleep;

use crate::member::Member;
use quorate_telemetry::latency::conditions::{HUNG_SYNC, own_hang};

const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The members whose log hangs, this one included.
pub fn with_hanging_log(member: &Member) -> BTreeSet<u64> {
    let mut hanging = member.latency.conditions.hanging_peers();
    if own_hang(&member.node) == Some(Error::LogHangs) {
        hanging.insert(member.id.0);
    }
    hanging
}

/// Fails if a disk of this member hangs, or one without which no write commits.
pub fn check_health(member: &Member) -> Result<(), Status> {
    if let Some(hang) = own_hang(&member.node) {
        return Err(hang.into());
    }
    let hanging = with_hanging_log(member);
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
        if node.store().commit_pending_for() >= HUNG_SYNC {
            return Err(Error::StoreHangs);
        }
        let pending = node.sync_pending_for();
        if pending.is_zero() || node.has_synced(applied) {
            return Ok(());
        }
        if pending >= HUNG_SYNC {
            return Err(Error::LogHangs);
        }
        sleep(SYNC_POLL_INTERVAL).await;
    }
}
