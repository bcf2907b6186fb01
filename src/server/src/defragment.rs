//! Defragments the backend file: on request, and by itself before free pages fill the quota or the volume.
//!
//! A defragmentation also compresses the values from before an upgrade. The other members may have them compressed
//! already, and accept writes for which this one has no room. So it exceeds its quota meanwhile, as it does for their writes.

use crate::member::Member;
use crate::reclaim::{CHECK_INTERVAL, Demand, POLL_INTERVAL};
use quorate_runtime::background_thread;
use quorate_types::{Error, Status};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tracing::{info, warn};

/// Delay between the members' defragmentations, because a write needs the disks of most members.
const MEMBER_DELAY: Duration = Duration::from_secs(10);
/// The pause after a defragmentation is this many times its duration, so that it takes at most a twentieth of the time.
/// Where clients overwrite many values, free pages come back soon.
const COOLDOWN_FACTOR: u32 = 20;
const COOLDOWN_MIN: Duration = Duration::from_secs(60);
/// The pause after a failed defragmentation doubles from the first to the last of these. It begins short, because a copy gives up
/// as soon as a write needs its room.
const RETRY_INTERVAL_MIN: Duration = Duration::from_secs(2);
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// Either pause ends after this part of it if the volume is full, because writes are refused meanwhile.
const FULL_VOLUME_DIVISOR: u32 = 20;
/// The store frees a replaced file gradually, and restores its reserve within this time.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Writes may add this part of the quota while older values are being compressed. Those may turn out not to shrink.
const LOAN_DIVISOR: u64 = 8;

/// The compression of the values from before an upgrade.
#[derive(Default)]
pub struct Compression {
    /// The last automatic defragmentation has failed, so writes can't count on the next one.
    has_failed: AtomicBool,
    lent_bytes: AtomicU64,
}

impl Compression {
    /// A copy that was only to shrink the file says nothing about a later compression.
    fn note_attempt(&self, compresses: bool, has_succeeded: bool) {
        self.has_failed.store(compresses && !has_succeeded, Ordering::Relaxed);
    }

    /// Whether a write beyond the quota may take its bytes in advance.
    pub fn lend(&self, bytes: u64, quota: u64) -> bool {
        let add = |lent: u64| lent.checked_add(bytes).filter(|lent| *lent <= quota / LOAN_DIVISOR);
        self.lent_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .is_ok()
    }
}

/// Defragments on a client's request. Unlike etcd, the member serves meanwhile. As in etcd, the defragmentation runs to
/// its end even if the client cancels the call.
pub async fn on_request(member: &Arc<Member>) -> Result<(), Status> {
    run(member, !member.limits.not_serving_in_defrag).await
}

/// Defragments a file whose free pages or uncompressed values take room that the member needs. Runs until the future is
/// dropped.
pub async fn when_needed(member: Arc<Member>) {
    let should_shrink = || member.ledger(Demand::default()).should_shrink();
    let is_full = || member.store.is_full() || member.node.is_log_full();
    let mut retry_interval = Duration::ZERO;
    loop {
        sleep(2 * CHECK_INTERVAL).await;
        let quota = member.limits.quota_bytes;
        // A member whose writes depend on the copy does not wait for its turn.
        let compresses = quota.is_some_and(|quota| member.should_compress(quota));
        if !compresses {
            if !should_shrink() {
                continue;
            }
            sleep_unless(stagger_delay(&member), is_full).await;
            if !should_shrink() {
                continue;
            }
        }
        let volume = member.store.volume();
        info!(
            "current-db-size-bytes" = volume.file,
            "current-db-size-in-use-bytes" = volume.in_use,
            "quota-size-bytes" = quota,
            "volume-available-bytes" = volume.available,
            "has-uncompressed-values" = member.store.can_compress(),
            "free pages nearly fill the {}; defragmenting",
            if volume.should_shrink() { "volume" } else { "quota" }
        );
        let begun = Instant::now();
        // The health service keeps reporting "serving", because all members may defragment within seconds of each other.
        let has_succeeded = run(&member, true).await.is_ok();
        member.reclaimer.compression.note_attempt(compresses, has_succeeded);
        let cooldown = begun.elapsed() * COOLDOWN_FACTOR;
        let rest = if has_succeeded {
            retry_interval = Duration::ZERO;
            cooldown.max(COOLDOWN_MIN)
        } else {
            retry_interval = cooldown.max(2 * retry_interval);
            retry_interval = retry_interval.clamp(RETRY_INTERVAL_MIN, RETRY_INTERVAL_MAX);
            retry_interval
        };
        sleep(rest / FULL_VOLUME_DIVISOR).await;
        sleep_unless(rest - rest / FULL_VOLUME_DIVISOR, is_full).await;
    }
}

async fn sleep_unless(time: Duration, is_urgent: impl Fn() -> bool) {
    let begun = Instant::now();
    while begun.elapsed() < time && !is_urgent() {
        sleep(CHECK_INTERVAL).await;
    }
}

impl Member {
    /// Whether [`when_needed`] is going to compress old values, or is doing so.
    pub fn is_compressing(&self, quota: u64) -> bool {
        self.should_compress(quota) && !self.reclaimer.compression.has_failed.load(Ordering::Relaxed)
    }

    fn should_compress(&self, quota: u64) -> bool {
        // The file can be smaller than what the quota counts, because pages of zeros are holes in it.
        let bytes = self.store.sizes().total_bytes.max(self.store.quota_committed_bytes());
        self.store.can_compress() && bytes >= quota - quota / 10
    }
}

/// How long this member waits, so that members defragment one after another, in the order of their ids.
fn stagger_delay(member: &Member) -> Duration {
    let before = member
        .store
        .members()
        .iter()
        .filter(|other| other.id < member.id.0)
        .count();
    MEMBER_DELAY * u32::try_from(before).unwrap_or(0)
}

async fn run(member: &Arc<Member>, serving: bool) -> Result<(), Status> {
    let guard = member.defragmentation.clone().lock_owned().await;
    let work = {
        let member = member.clone();
        move || {
            let _guard = guard;
            member.counts.defragmenting.set(1);
            member.serving.send_replace(serving);
            let done = defragment(&member);
            member.serving.send_replace(true);
            member.counts.defragmenting.set(0);
            done
        }
    };
    let done = background_thread::spawn("defragment", work).await;
    Ok(done.map_err(|_| Status::from(Error::Stopped))??)
}

fn defragment(member: &Member) -> Result<(), quorate_store::Error> {
    let before = member.store.sizes();
    let begun = Instant::now();
    info!(
        "current-db-size-bytes" = before.total_bytes,
        "current-db-size-in-use-bytes" = before.in_use_bytes,
        "starting defragment"
    );
    let done = member.store.defragment();
    done.inspect_err(|error| warn!(error = cause(error), "failed to defragment"))?;
    let took = begun.elapsed();
    // Writes wait for this function, and would be refused if it returned before the space is back.
    while member.store.is_full() && begun.elapsed() < took + RESERVE_TIMEOUT {
        std::thread::sleep(POLL_INTERVAL);
    }
    member.counts.defrag_took.observe(took.as_secs_f64());
    let after = member.store.sizes();
    info!(
        "current-db-size-bytes" = after.total_bytes,
        "current-db-size-bytes-before" = before.total_bytes,
        "current-db-size-in-use-bytes" = after.in_use_bytes,
        ?took,
        "finished defragment"
    );
    Ok(())
}

/// The text of the store's error leaves out what the file system has reported.
fn cause(error: &quorate_store::Error) -> String {
    match error {
        quorate_store::Error::NotDefragmented(source) => format!("{:#}", anyhow::Error::new(source.clone())),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_shrink_is_no_failed_compression() {
        let compression = Compression::default();
        let failed = [(false, false), (true, false), (true, true)].map(|(compresses, has_succeeded)| {
            compression.note_attempt(compresses, has_succeeded);
            compression.has_failed.load(Ordering::Relaxed)
        });
        assert_eq!(failed, [false, true, false]);
    }

    #[test]
    fn a_compression_lends_an_eighth_of_the_quota() {
        let compression = Compression::default();
        let lent = [60, 41, u64::MAX, 40, 1].map(|bytes| compression.lend(bytes, 800));
        assert_eq!(lent, [true, false, false, true, false]);
    }
}
