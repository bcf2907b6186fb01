//! The quota of the backend (`--quota-backend-bytes`): refuses writes beyond it once nothing can be
//! [reclaimed](crate::reclaim), and reports that with the NOSPACE alarm for as long as it lasts.
//!
//! [`memory`] is the quota of the state that stays in memory, and [`disk`] is about a full volume.

pub mod disk;
pub mod memory;

use crate::member::Member;
use crate::reclaim::{CHECK_INTERVAL, Demand, POLL_INTERVAL};
use parking_lot::Mutex;
use quorate_room::ledger::Step;
use quorate_room::usage::{bytes_to_end_alarm, is_exhausted};
use quorate_types::proto::etcdserverpb::{AlarmMember, AlarmType};
use quorate_types::{Error, MemberId, Status};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

/// How long a write above the quota waits for a commit of the queued changes to begin. Others may keep coming.
const QUEUED_WAIT_MAX: Duration = Duration::from_secs(1);

/// The one proposal of the alarm that all refused requests wait for.
#[derive(Default)]
pub struct NospaceProposal {
    is_in_flight: AtomicBool,
    ended: Notify,
    /// The cost of the last write that raised the alarm.
    refused_bytes: Mutex<Option<u64>>,
}

impl Member {
    /// Refuses a request that would take the store over its quota, and raises the alarm that makes all members refuse
    /// writes. Requests with cost 0 pass, because only they can free space. They are refused later if the log is almost
    /// full.
    pub async fn check_quota(self: &Arc<Self>, cost: u64) -> Result<(), Status> {
        if cost == 0 {
            return Ok(());
        }
        if !self.has_disk_space() {
            Box::pin(self.wait_for_disk_space()).await?;
        }
        let Some(quota) = self.limits.quota_bytes else {
            return Ok(());
        };
        if self.fits(cost, quota) {
            return Ok(());
        }
        // Boxed, so that the future of each write stays small.
        Box::pin(self.check_after_commits(cost, quota)).await
    }

    fn fits(&self, cost: u64, quota: u64) -> bool {
        self.store.quota_used_bytes().saturating_add(cost) < quota
    }

    /// Waits while the write may come to fit. Queued rows raise no alarm, and neither do those that were compacted before the
    /// write came, because a member with a slow disk or a slow reader would stop the writes of all others.
    async fn check_after_commits(self: &Arc<Self>, cost: u64, quota: u64) -> Result<(), Status> {
        let deadline = Instant::now() + self.limits.request_timeout;
        // Early enough for clients whose own timeout is shorter.
        let lags_from = Instant::now() + self.limits.request_timeout / 2;
        let settled_by = Instant::now() + QUEUED_WAIT_MAX;
        let is_nospace = |alarm: &AlarmMember| alarm.alarm() == AlarmType::Nospace;
        // With frequent compactions, some rows are always about to be removed. So later compactions don't count.
        // The revision is read at the first poll, which comes after the member's own compactions.
        let catch_up = || async { self.wait_for_compaction(self.store.compacted()).await };
        let mut catching_up = pin!(catch_up());
        let mut has_caught_up = false;
        let demand = Demand {
            file_bytes: cost,
            ..Demand::default()
        };
        loop {
            let step = timeout_at(deadline, self.reclaim(demand)).await;
            let step = step.map_err(|_| Error::NoSpace)?;
            // If the member may not compact, it waits only for the clients' earlier compactions.
            let is_reclaiming =
                step.is_some() && self.compacts_for_room() || matches!(step, Some(Step::EndRead { .. }));
            if is_reclaiming {
                catching_up.set(catch_up());
                has_caught_up = false;
            }
            // Read before the size, because the space may become free between the two.
            let is_removing = is_reclaiming || !has_caught_up && self.store.is_freeing_space();
            let is_compressing = self.is_compressing(quota);
            if self.fits(cost, quota) || is_compressing && self.reclaimer.compression.lend(cost, quota) {
                return Ok(());
            }
            // No removal helps if the live data fill the quota. A slow one is not worth the last hundredth either.
            let live = self.store.quota_live_bytes_min();
            let is_futile = live.saturating_add(cost) >= quota
                || Instant::now() >= lags_from && is_exhausted(live, quota, Some(cost));
            let is_freeing_space = is_removing && !is_futile || is_compressing;
            let committed = self.store.quota_committed_bytes();
            let is_over_quota = committed.saturating_add(cost) >= quota;
            // Queued records may replace larger ones, as the first start after a restore does with the v2 history.
            // A commit that has begun in time may take as long as the disk needs.
            let has_begun_in_time = Instant::now() < settled_by + self.store.commit_pending_for();
            let may_shrink = self.store.quota_used_bytes() > committed && has_begun_in_time;
            if is_over_quota && !is_freeing_space && !may_shrink {
                if is_exhausted(committed, quota, Some(cost)) {
                    *self.nospace_proposal.refused_bytes.lock() = Some(cost);
                    self.raise_nospace().await;
                }
                return Err(Error::NoSpace.into());
            }
            if Instant::now() >= deadline
                || !(is_over_quota && may_shrink) && self.store.alarms().iter().any(is_nospace)
            {
                return Err(Error::NoSpace.into());
            }
            if is_over_quota {
                // Otherwise the caller would wait for a backlog of hashes, which frequent compactions never let end.
                self.store.skip_compaction_hashes();
            }
            self.store.commit_soon();
            tokio::select! {
                caught_up = &mut catching_up, if !has_caught_up && !is_reclaiming => {
                    caught_up.map_err(|_| Error::NoSpace)?;
                    has_caught_up = true;
                }
                () = sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// How much of the quota must be free before this member disarms its alarm. 0 if it has raised none.
    pub fn bytes_to_end_alarm(&self) -> u64 {
        let own = AlarmMember {
            member_id: self.id.0,
            alarm: AlarmType::Nospace as i32,
        };
        let quota = self
            .limits
            .quota_bytes
            .filter(|_| self.store.is_automatic(&own) == Some(true));
        quota.map_or(0, |quota| {
            bytes_to_end_alarm(quota, *self.nospace_proposal.refused_bytes.lock())
        })
    }

    /// Returns when this member has applied the alarm, or when its proposal has failed. Otherwise a refused client
    /// could list no alarm, free space, and then find its writes refused by an alarm that it has not disarmed.
    async fn raise_nospace(self: &Arc<Self>) {
        // Created first, so that it can't miss the end of a proposal that another request has made.
        let ended = self.nospace_proposal.ended.notified();
        let raised = |alarm: &AlarmMember| alarm.member_id == self.id.0 && alarm.alarm() == AlarmType::Nospace;
        if self.store.alarms().iter().any(raised) {
            return;
        }
        if !self.nospace_proposal.is_in_flight.swap(true, Ordering::AcqRel) {
            self.propose_nospace();
        }
        ended.await;
    }

    /// The proposal has its own task, because the client may cancel its request.
    fn propose_nospace(self: &Arc<Self>) {
        warn!(
            quota_bytes = self.limits.quota_bytes,
            "quota exceeded; raising the NOSPACE alarm"
        );
        let member = self.clone();
        tokio::spawn(async move {
            let _ = member.set_alarm(member.id.0, AlarmType::Nospace, true).await;
            member.nospace_proposal.is_in_flight.store(false, Ordering::Release);
            member.nospace_proposal.ended.notify_waiters();
        });
    }
}

/// Disarms this member's alarm when it has room. The leader also disarms those of members that are absent, which raise them
/// again if they return without room. An alarm that a client has raised stays. So does one of unknown origin, unless
/// `includes_unknown` is set. Runs until the future is dropped.
pub async fn disarm(member: Arc<Member>, includes_unknown: bool) {
    let store = &member.store;
    loop {
        sleep(CHECK_INTERVAL).await;
        for alarm in store.alarms() {
            let origin = store.is_automatic(&alarm);
            let is_own = alarm.member_id == member.id.0;
            let refused_bytes = *member.nospace_proposal.refused_bytes.lock();
            // A snapshot from release 0.5.0 makes the origin unknown, although this process has raised the alarm.
            let is_automatic = origin.unwrap_or(includes_unknown || is_own && refused_bytes.is_some());
            if alarm.alarm() != AlarmType::Nospace || alarm.member_id == 0 || !is_automatic {
                continue;
            }
            let reason = if is_own {
                let lacks_room = |quota| is_exhausted(store.quota_used_bytes(), quota, refused_bytes);
                (!member.limits.quota_bytes.is_some_and(lacks_room)).then_some("there is room again")
            } else {
                let is_absent = !member.node.connected(Duration::ZERO).contains(&alarm.member_id);
                let has_left = store.member(MemberId(alarm.member_id)).is_none();
                let leads = member.node.leader() == Some(member.id.0);
                (leads && (has_left || origin.is_some() && is_absent)).then_some("its member is absent")
            };
            let Some(reason) = reason else { continue };
            match member.set_alarm(alarm.member_id, AlarmType::Nospace, false).await {
                Ok(_) => info!(
                    "member-id" = format_args!("{:x}", alarm.member_id),
                    "current-db-size-in-use-bytes" = store.quota_used_bytes(),
                    "{reason}; disarmed the NOSPACE alarm"
                ),
                Err(error) => warn!(error = %error.message, "could not disarm the NOSPACE alarm"),
            }
        }
    }
}
