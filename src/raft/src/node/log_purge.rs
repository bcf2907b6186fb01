//! Purges the log entries that are covered by the last but one durable commit of the backend, except a reserve for
//! followers. The last commit does not count, so that the log still helps if the file falls back to the one
//! before.

use super::Shared;
use crate::log_store::LogStore;
use crate::peer::Purge;
use crate::peer::purge_holds::PurgeHolds;
use crate::types::position;
use openraft::errors::Fatal;
use quorate_room::volume::{LOG_BYTES_MIN, retained_log_bytes};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};
use tracing::warn;

/// Payload bytes after which the log is purged, however few entries they are.
const PURGE_AFTER_BYTES: u64 = 64 << 20;

/// When to purge, and what to keep.
pub(super) struct Schedule {
    pub every: Duration,
    /// Entries after which the log is purged.
    pub entries: u64,
    /// Entries that a purge leaves for followers that lag.
    pub reserve: u64,
    /// Entries that must be kept for snapshots in transfer to peers.
    pub holds: PurgeHolds,
}

pub(super) async fn run(shared: Arc<Shared>, log: LogStore, schedule: Schedule) {
    let Schedule {
        every,
        entries,
        reserve,
        holds,
    } = schedule;
    let mut scan = interval(every);
    scan.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut purged_at = log.appended_bytes();
    loop {
        scan.tick().await;
        let (purged, last) = shared.wal.state();
        let purged = purged.map_or(0, |pos| pos.index);
        let long = last.is_some_and(|last| last.index.saturating_sub(purged) > entries);
        let retained = retained_log_bytes(shared.store.sizes().in_use_bytes, shared.wal.free_disk_bytes());
        // On a volume that is nearly full, the store needs each segment that the log can spare.
        let is_cramped = retained == LOG_BYTES_MIN && shared.wal.segments() > 2;
        let large = is_cramped || log.appended_bytes() - purged_at > PURGE_AFTER_BYTES.min(retained / 4);
        // On a full disk, new entries can only go into purged segments.
        let short_of_space = !shared.proposer.log_grows();
        // A new member that replayed the whole log would fill its disk in the same way. Without the first entry, it gets a
        // snapshot of the live data. The others stay, because a snapshot would not fit on a full member that lags.
        let drops_first = purged == 0 && shared.store.is_full();
        let is_due = long || large || short_of_space || drops_first;
        if is_due {
            // A quiet store would otherwise take a minute for the two commits that a purge needs.
            shared.store.commit_soon();
        }
        let safe = shared.store.durable().last_but_one.index;
        // A single voter has no followers that need the reserve, and on a full disk the space is needed for writes. The
        // reserve is limited in bytes too, because entries may be large, and a peer that lacks more than that is better
        // served by a snapshot.
        let by_bytes = match log.with_bytes_behind(retained) {
            // The sizes of the entries from before this start are not known.
            0 if is_cramped => safe,
            by_bytes => by_bytes,
        };
        // A full volume has no room for a snapshot, so the leader keeps somewhat more for a follower that is catching up.
        let lacked = shared
            .lowest_responding_match()
            .max(log.with_bytes_behind(4 * LOG_BYTES_MIN));
        let by_bytes = by_bytes.min(lacked);
        let kept = safe.saturating_sub(reserve).max(by_bytes.min(safe));
        let target = if shared.sole_voter.is_active() || short_of_space {
            safe
        } else if long || large {
            kept.max(u64::from(drops_first)).min(safe)
        } else {
            u64::from(drops_first).min(safe)
        };
        let held = holds.lowest().filter(|_| !short_of_space).unwrap_or(u64::MAX);
        let upto = target.min(held);
        if upto <= purged || !is_due {
            continue;
        }
        match shared.purge(upto).await {
            Ok(()) => {
                purged_at = log.appended_bytes();
                // Notify the streams only after openraft has the purge point: when a stream ends because of this,
                // openraft purges at once.
                holds.announce_purge(Purge {
                    upto,
                    last: last.map_or(0, |last| last.index),
                    is_urgent: short_of_space,
                });
            }
            Err(error) => warn!(%error, "log not purged"),
        }
    }
}

impl Shared {
    /// `u64::MAX` unless this member leads.
    fn lowest_responding_match(&self) -> u64 {
        let voters = self.voters().into_iter();
        let followers = voters.filter(|id| self.leads() && *id != self.identity.member && self.responds(*id));
        followers.map(|id| self.matched(id)).min().unwrap_or(u64::MAX)
    }

    pub(super) async fn purge(&self, upto: u64) -> Result<(), Fatal<crate::types::TypeConfig>> {
        // openraft purges only what a snapshot covers, so let it name the last durable commit first.
        self.raft.trigger().snapshot().await?;
        let built = |m: &openraft::RaftMetrics<_>| m.snapshot.is_some_and(|id| position(id.index) >= upto);
        let _ = self
            .raft
            .wait(Some(Duration::from_secs(60)))
            .metrics(built, "names a snapshot")
            .await;
        // openraft's indexes begin with 0.
        self.raft.trigger().purge_log(upto - 1).await
    }
}
