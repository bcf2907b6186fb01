//! Makes room before a write is refused: fills in the [`Ledger`], and takes the step that it names.
//!
//! Each member does that for its own limits, in the background and for each write that does not fit. A compaction is an
//! ordinary command, so it does no harm if several members propose one.

pub mod long_reads;
mod recent;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_raft::node::bump_command;
use quorate_room::ledger::{Ledger, Step};
use quorate_room::usage::{Resource, Usage};
use quorate_runtime::memory_plan::anonymous_bytes;
use quorate_store::command::Command;
use quorate_types::proto::etcdserverpb::{AlarmType, CompactionRequest};
use quorate_types::refusal::Limit;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

use self::long_reads::LongReads;
use self::recent::Recent;
use crate::defragment::Compression;
use crate::member::Member;

/// How often a member with room fills in the ledger.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The same while it reclaims, and for a write that waits.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// About what the smallest commit writes. A compaction that frees less gains nothing.
const COMMIT_BYTES: u64 = 64 << 10;

#[derive(Default)]
pub struct Reclaimer {
    pub reads: LongReads,
    pub compression: Compression,
    /// The room that the store and the log have had. A replaced file is freed gradually, and that must cost no history.
    recent_room: parking_lot::Mutex<Recent<4>>,
    /// The number of live keys, which falls only through deletions.
    recent_keys: parking_lot::Mutex<Recent<1>>,
    /// Held while a compaction is proposed, or each waiting write would halve the history again.
    turn: Mutex<()>,
}

/// The bytes that a waiting write needs.
#[derive(Clone, Copy, Default)]
pub struct Demand {
    pub file_bytes: u64,
    pub memory_bytes: u64,
    /// The ID of the prefix quota whose share is full.
    pub prefix: Option<u32>,
}

/// Runs until the future is dropped.
pub async fn run(member: Arc<Member>) {
    loop {
        let demand = Demand {
            file_bytes: member.bytes_to_end_alarm(),
            ..Demand::default()
        };
        let is_reclaiming = member.reclaim(demand).await.is_some();
        sleep(if is_reclaiming { POLL_INTERVAL } else { CHECK_INTERVAL }).await;
    }
}

impl Member {
    pub fn ledger(&self, demand: Demand) -> Ledger {
        let store = &self.store;
        // In this order, a compaction that ends meanwhile counts as running, and is not followed by another one.
        let is_removing = store.is_freeing_space();
        let history = store.history_size();
        let volume = store.volume();
        let revision = store.revision().0;
        let room = volume.file + volume.available.unwrap_or(0);
        let wal = self.node.wal();
        let log_bytes = wal.segments() as u64 * wal.segment_bytes();
        // The log may have its own volume, which the store can't relieve.
        let is_log_full = volume.should_trim() && self.node.is_log_full();
        let is_full = store.is_full() || is_log_full;
        let have_others_room = self.node.have_others_room();
        let used = store.quota_used_bytes();
        let mut recent = self.reclaimer.recent_room.lock();
        recent.record(std::time::Instant::now(), revision, room + log_bytes);
        let volume_bytes = if is_full {
            // Writes are refused, so the space that is still free is of no use to them.
            used
        } else {
            // What the log has taken meanwhile does not come back. That includes its next segment and its spare.
            room.max(recent.peak().saturating_sub(log_bytes + 2 * wal.segment_bytes()))
        };
        let settled_revision = recent.revision();
        drop(recent);
        let file = |resource, limit, demand| Usage {
            resource,
            limit,
            used,
            history: history.file_bytes,
            demand,
        };
        let mut usages = vec![Usage {
            resource: Resource::Memory,
            limit: self.memory_quota.state_bytes() as u64,
            used: store.footprint().total() as u64,
            history: history.memory_bytes,
            demand: demand.memory_bytes,
        }];
        usages.extend(
            self.limits
                .quota_bytes
                .map(|quota| file(Resource::Quota, quota, demand.file_bytes)),
        );
        // A defragmentation only borrows its space.
        if volume.available.is_some() && !self.is_defragmenting() {
            let mut usage = file(Resource::Volume, volume_bytes, 0);
            // While the others take writes, a demand would compact each of them at once.
            if is_full && (!have_others_room || demand.file_bytes > 0 && revision == settled_revision) {
                // The history goes, however small. What the reserve and the log lack is unknown, because ext4 reports no
                // free space while root can still write.
                usage.demand = store.missing_room_bytes().max(COMMIT_BYTES);
                let committed = store.quota_committed_bytes();
                usage.history = committed.saturating_sub(store.quota_live_bytes_min());
            }
            usages.push(usage);
        }
        usages.extend(self.prefix_usages(demand));
        let is_stopped = store.alarms().iter().any(|alarm| alarm.alarm() == AlarmType::Corrupt);
        let reads = self.reclaimer.reads.list();
        // Nothing else depends on the resident memory.
        let has_readers = !reads.is_empty() || self.hub.is_short_of_memory();
        Ledger {
            usages,
            volume,
            memory_limit: self.handshake.memory_limit_bytes.load(Ordering::Relaxed),
            resident_bytes: has_readers.then(anonymous_bytes).flatten().unwrap_or(0),
            revision,
            settled_revision,
            before_deletions: self.revision_before_deletions(revision),
            compacted: store.compacted(),
            may_compact: self.compacts_for_room() && !is_stopped,
            is_dispensable: demand.file_bytes == 0 && have_others_room,
            is_removing,
            queued_bytes: store.quota_used_bytes().saturating_sub(store.quota_committed_bytes()),
            reads,
        }
    }

    /// See [`Ledger::before_deletions`].
    fn revision_before_deletions(&self, revision: i64) -> Option<i64> {
        let mut recent = self.reclaimer.recent_keys.lock();
        let keys = self.store.live_keys() as u64;
        recent.record(std::time::Instant::now(), revision, keys);
        (keys < recent.peak()).then(|| recent.revision())
    }

    /// Whether old revisions give way to new writes. A standby compacts when its source does.
    pub fn compacts_for_room(&self) -> bool {
        !self.limits.has_retention && !self.store.is_v3_standby()
    }

    /// Takes one step, and returns it. `None` if there is nothing to reclaim, or the step has failed.
    pub async fn reclaim(&self, demand: Demand) -> Option<Step> {
        let ledger = self.ledger(demand);
        self.hub.keep_charges(ledger.is_short_of_memory());
        if ledger.should_commit() {
            self.store.commit_soon();
        }
        if ledger.should_trim() {
            self.store.trim_soon();
        }
        let step = ledger.next_step()?;
        match step {
            // Boxed, because a proposal may wait for room itself.
            Step::Compact { .. } => Box::pin(self.compact_for_room(demand)).await?,
            Step::AwaitRemoval { is_urgent: false } | Step::AwaitWatchers => {}
            Step::AwaitRemoval { is_urgent: true } => {
                self.store.skip_compaction_hashes();
                self.store.commit_soon();
            }
            Step::EndRead { id, cause } => {
                self.reclaimer.reads.revoke(id);
                let is_process = cause == Resource::Memory && ledger.is_short_of_memory();
                let limit = if is_process { "memory limit" } else { cause.name() };
                warn!(limit, "ended a slow read to make room");
            }
        }
        Some(step)
    }

    /// `None` if the cluster can't compact.
    async fn compact_for_room(&self, demand: Demand) -> Option<()> {
        let Ok(_turn) = self.reclaimer.turn.try_lock() else {
            return Some(());
        };
        // History is lost for good, so this decides again, by fresh figures.
        self.store.measure_volume();
        let ledger = self.ledger(demand);
        let Some(Step::Compact { revision, cause }) = ledger.next_step() else {
            return Some(());
        };
        let physical = false;
        let command = if revision > ledger.revision {
            // This compacts up to the revision at which it is applied, so a member that lags would drop what it has not seen.
            self.linearize().await.ok()?;
            if self.store.revision().0 > ledger.revision {
                return Some(());
            }
            bump_command(revision, true, false)
        } else {
            Command::Compact(CompactionRequest { revision, physical })
        };
        let outcome = match self.propose_own(&command).await {
            Ok(outcome) => outcome,
            // A busy leader is no reason for the alarm. The caller tries again until its deadline.
            Err(status) => return (status.limit() != Some(Limit::DiskFull)).then_some(()),
        };
        if outcome.result.is_ok() {
            info!(
                "compact-revision" = revision,
                "current-revision" = ledger.revision,
                limit = cause.name(),
                "compacted old revisions to make room"
            );
        }
        // Another member may have been faster.
        (self.store.compacted() >= revision).then_some(())
    }

    /// Reclaims until `fits` holds. False if nothing more can be reclaimed, or not within the request timeout.
    pub async fn make_room(&self, demand: Demand, mut fits: impl FnMut() -> bool) -> bool {
        let waiting = async {
            loop {
                // Before the check, because the space may become free between the two.
                let is_reclaiming = self.reclaim(demand).await.is_some();
                if fits() {
                    return true;
                }
                if !is_reclaiming {
                    return false;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        let deadline = Instant::now() + self.limits.request_timeout;
        timeout_at(deadline, waiting).await.unwrap_or(false)
    }

    pub fn is_defragmenting(&self) -> bool {
        self.counts.defragmenting.get() > 0
    }
}
