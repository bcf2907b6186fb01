//! Lets a write wait for disk space that is about to come back.
//!
//! A volume can be full for a moment although the live data fit: the log awaits its purge, or a peer that the quorum needs is
//! still removing compacted rows. This member can't see all of that. So it refuses a write only when the shortage has lasted,
//! and it has nothing left to reclaim itself.

use crate::member::Member;
use crate::reclaim::{Demand, POLL_INTERVAL};
use parking_lot::Mutex;
use quorate_types::refusal::Limit;
use quorate_types::{Error, Status};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Enough for two commits of the store and a purge of the log.
const GRACE: Duration = Duration::from_secs(3);

/// etcd's clients know only the error of the quota.
pub fn disk_full() -> Status {
    Status::from(Error::NoSpace).because_of(Limit::DiskFull)
}

/// The revision at which a write last found no space, and until when such writes wait. On a volume that stays full, the
/// revision does not change, so later writes are refused at once.
#[derive(Default)]
pub struct Shortage(Mutex<Option<(i64, Instant)>>);

impl Shortage {
    fn waits_until(&self, revision: i64, is_reclaiming: bool) -> Instant {
        let mut known = self.0.lock();
        match *known {
            Some((at, until)) if at == revision && !is_reclaiming => until,
            _ => known.insert((revision, Instant::now() + GRACE)).1,
        }
    }
}

impl Member {
    pub fn has_disk_space(&self) -> bool {
        !self.store.is_full() && !self.node.is_log_full()
    }

    pub async fn wait_for_disk_space(&self) -> Result<(), Status> {
        let check = || async { self.has_disk_space().then_some(()).ok_or_else(disk_full) };
        match check().await {
            Ok(()) => Ok(()),
            Err(_) => self.repeat_until_space(check).await,
        }
    }

    /// Repeats an attempt that has found no disk space. Such an attempt has had no effect.
    pub async fn repeat_until_space<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let deadline = Instant::now() + self.limits.request_timeout;
        // It only says that a write waits, because the size of a write does not decide whether a volume is full.
        let demand = Demand {
            file_bytes: 1,
            ..Demand::default()
        };
        let waits_until = |is_reclaiming| self.shortage.waits_until(self.store.revision().0, is_reclaiming);
        // Only this member's steps prolong the wait. The revision also changes while the others write without it.
        let mut until = waits_until(false);
        loop {
            let step = timeout_at(deadline, self.reclaim(demand)).await;
            if step.is_ok_and(|step| step.is_some()) || self.is_about_to_free_volume() {
                until = waits_until(true);
            }
            if Instant::now() >= until.min(deadline) {
                return Err(disk_full());
            }
            self.store.commit_soon();
            sleep(POLL_INTERVAL).await;
            match attempt().await {
                Err(status) if status.limit() == Some(Limit::DiskFull) => {}
                outcome => return outcome,
            }
        }
    }

    fn is_about_to_free_volume(&self) -> bool {
        self.store.is_full() && (self.is_defragmenting() || self.store.volume().should_shrink())
    }
}
