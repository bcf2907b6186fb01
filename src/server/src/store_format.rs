//! Chooses the format of the member's store.
//!
//! Format 2 compresses values, but release 0.4 can't open it. So a member keeps format 1 while its cluster has a member
//! of that release, and an upgrade can be rolled back until it is complete. After that, a downgrade makes the members
//! rewrite their stores in format 1.

use crate::defragment;
use crate::member::Member;
use quorate_store::backend::Format;
use quorate_store::command::PIECES_KNOWN;
use quorate_types::{Code, Status, version};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::info;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Member {
    /// As in etcd, it follows the cluster's version once the member's files allow the downgrade.
    pub fn storage_version(&self) -> String {
        match self.store.format() {
            Format::WholeValues => self.cluster_version(),
            Format::Pieces => version::CLUSTER_VERSION.to_owned(),
        }
    }
}

/// Tells the store which format the cluster needs, and returns that. `None` if the level of a member is unknown; then
/// the store keeps its format.
pub fn choose(member: &Member) -> Option<Format> {
    let format = if member.store.downgrade_target().is_some() || member.node.has_member_below(PIECES_KNOWN) {
        Format::WholeValues
    } else if member.node.can_reach_level(PIECES_KNOWN) {
        Format::Pieces
    } else {
        return None;
    };
    if format > member.store.format() {
        info!("all members can read compressed values; writing the store in format 2 from now on");
    }
    member.store.set_format(format);
    Some(format)
}

/// Keeps the store in the format that the cluster needs. Runs until the future is dropped.
pub async fn follow_cluster(member: Arc<Member>) {
    let mut retry_at = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let is_too_new = choose(&member).is_some_and(|format| format < member.store.format());
        if is_too_new && Instant::now() >= retry_at {
            info!("rewriting the store in format 1, because of a downgrade or a member of an older release");
            if defragment::while_serving(&member).await.is_err() {
                retry_at = Instant::now() + defragment::RETRY_INTERVAL;
            }
        }
    }
}

/// Refuses a downgrade after which this member would refuse all writes.
pub fn check_downgrade(member: &Member) -> Result<(), Status> {
    let needed = member.store.sizes().plain_in_use_bytes;
    let is_compressed = member.store.format() == Format::Pieces;
    match member.limits.quota_bytes {
        Some(quota) if is_compressed && needed >= quota => Err(Status::new(
            Code::FailedPrecondition,
            format!(
                "after a downgrade the store would take {needed} bytes, because its values are no longer compressed, \
                 but the quota is {quota}: compact the history, or raise --quota-backend-bytes on all members"
            ),
        )),
        _ => Ok(()),
    }
}
