//! Makes room before a write is refused: fills in the [`Ledger`], and takes the step that it names.
//!
//! Each member does that for its own limits, in the background and for each write that does not fit. A compaction is an
//! ordinary command, so it does no harm if several members propose one.

pub mod long_reads;

use std::sync::Arc;
use std::time::Duration;

use quorate_room::ledger::{Ledger, Step};
use quorate_room::usage::{Resource, Usage};
use quorate_store::command::Command;
use quorate_types::proto::etcdserverpb::{AlarmType, CompactionRequest};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

use self::long_reads::LongReads;
use crate::member::Member;

/// How often a member with room fills in the ledger.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The same while it reclaims, and for a write that waits.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Default)]
pub struct Reclaimer {
    pub reads: LongReads,
    /// Held during a step, or each waiting write would halve the history again.
    turn: Mutex<()>,
}

/// The bytes that a waiting write needs.
#[derive(Clone, Copy, Default)]
pub struct Demand {
    pub file_bytes: u64,
    pub memory_bytes: u64,
}

/// Runs until the future is dropped.
pub async fn run(member: Arc<Member>) {
    loop {
        let is_reclaiming = member.reclaim(Demand::default()).await.is_some();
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
        let file = |resource, limit| Usage {
            resource,
            limit,
            used: store.quota_used_bytes().saturating_add(demand.file_bytes),
            history: history.file_bytes,
        };
        let mut usages = vec![Usage {
            resource: Resource::Memory,
            limit: self.memory_quota.state_bytes() as u64,
            used: store.footprint().total() as u64 + demand.memory_bytes,
            history: history.memory_bytes,
        }];
        usages.extend(self.limits.quota_bytes.map(|quota| file(Resource::Quota, quota)));
        // A full store gets nothing of the free space: that is the reserve's, or for tombstones.
        let available = volume.available.map(|bytes| if store.is_full() { 0 } else { bytes });
        usages.extend(available.map(|bytes| file(Resource::Volume, volume.file + bytes)));
        usages.extend(self.prefix_usages(demand));
        let is_stopped = store.alarms().iter().any(|alarm| alarm.alarm() == AlarmType::Corrupt);
        Ledger {
            usages,
            volume,
            revision: store.revision().0,
            compacted: store.compacted(),
            may_compact: self.compacts_for_room() && !is_stopped,
            is_removing,
            reads: self.reclaimer.reads.list(),
        }
    }

    /// Whether old revisions give way to new writes. A standby compacts when its source does.
    pub fn compacts_for_room(&self) -> bool {
        !self.limits.has_retention && !self.store.is_v3_standby()
    }

    /// Takes one step, and returns it. `None` if there is nothing to reclaim, or the step has failed.
    pub async fn reclaim(&self, demand: Demand) -> Option<Step> {
        let _turn = self.reclaimer.turn.lock().await;
        let ledger = self.ledger(demand);
        let step = ledger.next_step()?;
        match step {
            Step::Compact { revision, cause } => {
                let request = CompactionRequest {
                    revision,
                    physical: false,
                };
                // Boxed, because a proposal may wait for room itself.
                let outcome = Box::pin(self.propose_own(&Command::Compact(request))).await.ok()?;
                if outcome.result.is_ok() {
                    info!(
                        "compact-revision" = revision,
                        "current-revision" = ledger.revision,
                        limit = cause.name(),
                        "compacted old revisions to make room"
                    );
                }
                // Another member may have been faster.
                if self.store.compacted() < revision {
                    return None;
                }
            }
            Step::AwaitRemoval { is_urgent: false } => {}
            Step::AwaitRemoval { is_urgent: true } => {
                self.store.skip_compaction_hashes();
                self.store.commit_soon();
            }
            Step::EndRead { id, cause } => {
                self.reclaimer.reads.revoke(id);
                warn!(limit = cause.name(), "ended a slow read to make room");
            }
        }
        Some(step)
    }

    /// Reclaims until `fits` holds. False if nothing more can be reclaimed, or not within the request timeout.
    pub async fn make_room(&self, demand: Demand, mut fits: impl FnMut() -> bool) -> bool {
        let waiting = async {
            loop {
                // Before the check, because the space may become free between the two.
                let is_reclaiming = self.reclaim(demand).await.is_some() || self.is_about_to_free_volume();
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

    fn is_about_to_free_volume(&self) -> bool {
        let store = &self.store;
        store.is_full() && (self.defragmentation.try_lock().is_err() || store.volume().should_shrink())
    }
}
