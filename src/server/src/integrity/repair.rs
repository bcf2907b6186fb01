//! Repairs a corrupt store. The member keeps its log and its vote all the time.
//!
//! ```text
//!   a scrub, or the read of a value, finds corruption ── the member serves the rest ──┐
//!                                                                                     ├─► a peer's copy ─► restart
//!   the store can't start, apply or commit ── restart with an empty stand-in ─────────┘
//! ```
//!
//! Without a copy, the member says what is lost. It is whole again once a compaction has removed the corrupt values.

use super::quarantine::{LEADER_TRANSFER_TIMEOUT, PendingCopy};
use super::scrub;
use crate::member::Member;
use quorate_datadir::open::stand_in;
use quorate_datadir::peers;
use quorate_raft::node::resync::{Resync, ResyncError};
use quorate_store::backend::ValueScrub;
use quorate_types::Backoff;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Pause after each round in which no peer has sent a copy.
const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(5));

/// After a failed transfer, the member pauses this many times as long, because each one costs a peer a whole read.
const FAILED_PAUSE_FACTOR: u32 = 3;

/// A member with peers examines its own file only if no copy has come within this time.
const COPY_PATIENCE: Duration = Duration::from_secs(10);

/// How often a state that lasts is logged again.
const REPORT_INTERVAL: Duration = Duration::from_secs(600);

/// How a member with a corrupt store starts again.
pub enum Restart {
    WithCopy,
    /// With a stand-in, because the copy needs the space of the corrupt file. The text names the corruption.
    WithoutStore(String),
}

/// Watches over the store of a member that serves, until it has to restart.
pub async fn run(member: Arc<Member>, pending: PendingCopy) -> Restart {
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(damage) = member.store.damage() else { continue };
        warn!(what = damage.what, "this member's store is corrupt");
        let restart = tokio::select! {
            restart = take_copy(&member, &pending) => restart,
            () = do_without_copy(&member) => None,
        };
        if let Some(restart) = restart {
            member.node.step_down(LEADER_TRANSFER_TIMEOUT).await;
            return restart;
        }
        info!("this member's store is whole again");
    }
}

/// Asks the peers until the store needs no copy any more, or until the member must restart.
pub async fn take_copy(member: &Member, pending: &PendingCopy) -> Option<Restart> {
    let mut backoff = BACKOFF;
    let mut report_at = Instant::now() + COPY_PATIENCE;
    // Only once, or members that are all corrupt would pass the leadership around.
    let mut hands_over = true;
    let mut has_discarded = false;
    while member.store.needs_copy() {
        if std::mem::take(&mut hands_over) {
            member.node.step_down(LEADER_TRANSFER_TIMEOUT).await;
        }
        let begun = Instant::now();
        match member.node.copy_from_any().await {
            Ok(Resync::Ready(copy)) => {
                info!("took a copy of a peer's data; starting again with it");
                pending.set(copy);
                return Some(Restart::WithCopy);
            }
            Ok(Resync::Installed) => return None,
            Err(ResyncError::Failed) if !has_discarded && must_make_room(member) => {
                if let Some(damage) = member.store.damage().filter(|_| !member.store.is_stand_in()) {
                    return Some(Restart::WithoutStore(damage.what));
                }
                has_discarded = true;
                discard_corrupt_file(member).await;
                continue;
            }
            Err(error) => {
                // Release 0.5.0 sends a copy only while it leads.
                hands_over = matches!(error, ResyncError::NoLeader);
                if report_at <= Instant::now() && has_peers(member) {
                    error!(%error, "this member's store is corrupt, and no peer has sent a copy; trying again");
                    report_at = Instant::now() + REPORT_INTERVAL;
                }
            }
        }
        let after_failure = (begun.elapsed() * FAILED_PAUSE_FACTOR).min(REPORT_INTERVAL);
        sleep(backoff.next_delay().max(after_failure)).await;
    }
    None
}

/// Whether a copy needs the space of the corrupt file, and a quorum of other members has intact data.
fn must_make_room(member: &Member) -> bool {
    member.node.has_intact_majority() && stand_in::lacks_room(&member.data_dir)
}

async fn discard_corrupt_file(member: &Member) {
    // A leader's snapshot may have replaced the corrupt file meanwhile.
    let (store, data_dir) = (member.store.clone(), member.data_dir.clone());
    let discard = move || store.is_stand_in().then(|| stand_in::discard_corrupt_file(&data_dir));
    match tokio::task::spawn_blocking(discard).await {
        Ok(Some(Ok(()))) => warn!("discarded the corrupt store, because its volume has no room for a second one"),
        Ok(Some(Err(error))) => warn!(%error, "could not discard the corrupt store"),
        Ok(None) | Err(_) => {}
    }
}

/// Reports what is lost, and returns when nothing is.
async fn do_without_copy(member: &Arc<Member>) {
    if has_peers(member) {
        sleep(COPY_PATIENCE).await;
    }
    while member.store.needs_copy() {
        let compacted = member.store.compacted();
        let judge = || member.store.set_damage_final(!member.node.has_intact_peer());
        judge();
        if let Err(error) = examine(member).await {
            error!(
                error = format!("{error:#}"),
                "this member's store is corrupt, and can't be examined"
            );
        }
        let report_at = Instant::now() + REPORT_INTERVAL;
        while member.store.needs_copy() && member.store.compacted() == compacted && Instant::now() < report_at {
            judge();
            sleep(POLL_INTERVAL).await;
        }
        let (done, removed) = tokio::sync::oneshot::channel();
        member
            .store
            .on_compacted(member.store.compacted(), |result| drop(done.send(result)));
        let _ = tokio::time::timeout(COPY_PATIENCE, removed).await;
    }
}

/// Ends the store's need of a copy if the corruption has cost no value.
async fn examine(member: &Arc<Member>) -> anyhow::Result<()> {
    let in_pages = scrub::pages(member, false).await?;
    if let Some(damage) = in_pages.as_ref().filter(|damage| !damage.is_confined) {
        // To read all values now could end the member.
        error!(
            what = damage.what,
            "the structure of this member's store is corrupt, so it may not start again: copy its keys while it serves, \
             or restore a backup"
        );
        return Ok(());
    }
    let in_values = scrub::values(member, ValueScrub::default()).await?;
    match (member.store.describe_loss(&in_values), in_pages) {
        (Some(lost), _) if member.node.has_intact_peer() => error!(
            lost,
            "this member has lost values that a peer still has: leave those keys as they are, and check that this volume has \
             room for a copy of the store"
        ),
        (Some(lost), _) => error!(
            lost,
            "this member has lost values, and serves all others: put or delete the keys whose current value is lost, and \
             compact the history"
        ),
        // The corrupt bytes lie between the values, or a cache still has the right ones.
        (None, Some(_)) => crate::defragment::on_request(member).await?,
        (None, None) => member.store.forget_damage(),
    }
    Ok(())
}

fn has_peers(member: &Member) -> bool {
    !super::others(member).is_empty()
}

/// Keeps a copy of the members table beside the store. Runs until the future is dropped.
pub async fn remember_peers(member: Arc<Member>) {
    const INTERVAL: Duration = Duration::from_secs(1);
    let mut written = None;
    loop {
        let members = member.store.members();
        if written.as_ref() != Some(&members) {
            let data_dir = member.data_dir.clone();
            let write = move || {
                let is_current = peers::read(&data_dir).as_ref() == Some(&members);
                // On a full disk, the next round tries again.
                (is_current || peers::write(&data_dir, members.clone()).is_ok()).then_some(members)
            };
            written = tokio::task::spawn_blocking(write).await.ok().flatten();
        }
        sleep(INTERVAL).await;
    }
}
