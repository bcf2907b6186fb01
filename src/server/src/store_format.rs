//! Chooses the format of the member's store.
//!
//! Format 2 compresses values, but release 0.4 can't open it. So a member keeps format 1 while its cluster has a member
//! of that release, and an upgrade can be rolled back until it is complete. After that, a downgrade makes the members
//! rewrite their stores in format 1.

use crate::defragment;
use crate::member::Member;
use crate::quota::has_room;
use quorate_store::backend::Format;
use quorate_store::command::PIECES_KNOWN;
use quorate_types::{Code, Status, version};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// A smaller store of format 1 stays so, because it would gain little and lose the simple way back.
const RAISED_BYTES_MIN: u64 = 16 << 20;

/// Members with a smaller store rewrite it at the same time, because that takes only a moment.
const STAGGERED_BYTES_MIN: u64 = 64 << 20;

impl Member {
    /// As in etcd, it follows the cluster's version once the member's files allow the downgrade.
    pub fn storage_version(&self) -> String {
        match self.store.format() {
            Format::WholeValues => self.cluster_version(),
            Format::Pieces => version::CLUSTER_VERSION.to_owned(),
        }
    }
}

/// Tells the store if it should compress from now on.
pub fn raise_if_due(member: &Member) {
    let is_due = !needs_format_1(member)
        && member.node.can_reach_level(PIECES_KNOWN)
        && member.store.quota_used_bytes() >= RAISED_BYTES_MIN;
    if !is_due {
        return;
    }
    if member.store.format() < Format::Pieces {
        info!("all members can read compressed values; writing the store in format 2 from now on");
    }
    member.store.set_format(Format::Pieces);
}

fn needs_format_1(member: &Member) -> bool {
    member.store.downgrade_target().is_some() || member.node.has_member_below(PIECES_KNOWN)
}

/// Keeps the store in the format that the cluster needs. Runs until the future is dropped.
pub async fn follow_cluster(member: Arc<Member>) {
    let mut retry_at = Instant::now();
    loop {
        raise_if_due(&member);
        let is_too_new = needs_format_1(&member) && member.store.format() == Format::Pieces;
        if is_too_new
            && Instant::now() >= retry_at
            && let Err(status) = lower(&member).await
        {
            warn!(
                error = %status.message,
                "the store stays in format 2, which release 0.4 can't open; retrying in a minute"
            );
            retry_at = Instant::now() + RETRY_INTERVAL;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn lower(member: &Arc<Member>) -> Result<(), Status> {
    if member.store.sizes().plain_in_use_bytes >= STAGGERED_BYTES_MIN {
        sleep(defragment::stagger_delay(member)).await;
    }
    check_downgrade(member).await?;
    if !needs_format_1(member) {
        return Ok(());
    }
    member.store.set_format(Format::WholeValues);
    if member.store.format() == Format::WholeValues {
        return Ok(());
    }
    info!("rewriting the store in format 1, because of a downgrade or a member of an older release");
    let rewritten = defragment::while_serving(member).await;
    if rewritten.is_err() {
        // Otherwise any later defragmentation would lower the format, without the check. The format is that of the
        // present file, because a snapshot may have replaced it with one of format 1.
        member.store.set_format(member.store.format());
    }
    rewritten
}

/// Refuses a downgrade that would fill this member's quota or its disk.
pub async fn check_downgrade(member: &Member) -> Result<(), Status> {
    if member.store.format() == Format::WholeValues {
        return Ok(());
    }
    let needed = member.store.sizes().plain_in_use_bytes;
    let refuse = |obstacle: String| {
        let text = format!(
            "without compression, the store of member {} takes {needed} bytes, but {obstacle}",
            member.id
        );
        Err(Status::new(Code::FailedPrecondition, text))
    };
    if let Some(quota) = member
        .limits
        .quota_bytes
        .filter(|quota| !has_room(needed, Some(*quota)))
    {
        return refuse(format!(
            "a tenth of its quota of {quota} must stay free: compact the history, or raise --quota-backend-bytes on all members"
        ));
    }
    let data_dir = member.data_dir.clone();
    match spawn_blocking(move || quorate_os::fs::free_bytes(&data_dir)).await {
        Ok(Some(free)) if free < needed => refuse(format!(
            "its disk has {free} free: compact the history, or enlarge the disk"
        )),
        _ => Ok(()),
    }
}
