//! Tasks that replace the threads of the log, the store and the watch hub.

use super::{DiskSpeed, Environment, Instance};
use quorate_raft::Observer;
use quorate_raft::peer::BoxFuture;
use quorate_raft::runtime::watch as cell;
use quorate_store::testing::{MemDisk, MemLocation};
use quorate_store::{Store, watch};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// Delays apply by the member's [`DiskSpeed`].
pub struct ApplySpeed(pub cell::Receiver<DiskSpeed>);

impl Observer for ApplySpeed {
    fn apply_delay(&self) -> Option<BoxFuture<()>> {
        let now = *self.0.borrow();
        if now.apply_ms == 0 && !now.apply_hangs {
            return None;
        }
        let mut disk_speed = self.0.clone();
        Some(Box::pin(async move {
            sleep(Duration::from_millis(now.apply_ms)).await;
            let _ = disk_speed.wait_for(|disk_speed| !disk_speed.apply_hangs).await;
        }))
    }
}

pub async fn drive_log(
    instance: Arc<Instance>,
    env: Arc<Environment>,
    mut disk_speed: cell::Receiver<DiskSpeed>,
    work: Arc<Notify>,
) {
    loop {
        work.notified().await;
        loop {
            let speed = *disk_speed.borrow_and_update();
            sleep(env.random.millis(speed.sync_min_ms..speed.sync_ms + 1)).await;
            if disk_speed.wait_for(|disk_speed| !disk_speed.log_hangs).await.is_err() {
                return;
            }
            env.trace.mark(&[8, instance.member]);
            let more = instance.log_stepper.lock().step();
            if !more {
                break;
            }
        }
    }
}

pub async fn drive_store(
    (stepper, store, place): (quorate_store::Stepper, Store, MemLocation),
    env: Arc<Environment>,
    mut disk_speed: cell::Receiver<DiskSpeed>,
    work: Arc<Notify>,
) {
    loop {
        // Open reads delay compaction, and there is no notice when they end.
        let _ = timeout(Duration::from_millis(500), work.notified()).await;
        let commit_ms = disk_speed.borrow_and_update().commit_ms;
        sleep(env.random.millis(1..commit_ms + 2)).await;
        if disk_speed.wait_for(|disk_speed| !disk_speed.store_hangs).await.is_err() {
            return;
        }
        let done = stepper.commit().and_then(|more| Ok(stepper.compact(5)? | more));
        if env.random.chance(2) {
            defragment(&store, &place, &env);
        }
        match done {
            Ok(true) => work.notify_one(),
            Ok(false) => {}
            // The code that needs the file reports the error.
            Err(_) => return,
        }
    }
}

/// Defragments the store. In some cases the disk of the new file fails, which must not harm the store.
fn defragment(store: &Store, place: &MemLocation, env: &Environment) {
    const NEVER: u64 = 1 << 60;
    if env.random.chance(30) && !place.has_incoming() {
        let disk = MemDisk::crashable();
        disk.fail_write_after(env.random.below(30));
        place.set_next_disk(disk);
    }
    if store.defragment().is_ok() {
        place.disk().fail_write_after(NEVER);
        env.defragmented.fetch_add(1, Ordering::Relaxed);
    }
}

pub async fn drive_hub(mut stepper: watch::Stepper, work: Arc<Notify>) {
    loop {
        work.notified().await;
        while stepper.step() {
            let _ = timeout(Duration::from_millis(50), work.notified()).await;
        }
    }
}
