//! Detects that the whole process was paused: by SIGSTOP, by the cgroup freezer, or by a suspend of the machine.
//!
//! The kernel accepts connections and bytes for a paused process. Their clients time out and write newer values through
//! other members, so the process must not execute these requests when it resumes. Long pauses divide time into epochs:
//!
//! ```text
//! heartbeats  │  │  │  │  ·  ·  ·  paused  ·  ·  ·  │  │  │  │
//! epoch       ───── 0 ─────────────────────────────►├──── 1 ────►
//! ```
//!
//! A task runs in the [`scope`] of the epoch in which its connection was opened, and checks [`is_stale`] before it
//! acts.
//!
//! Invariant: every check after a long pause sees it, whichever thread resumes first. A check compares the clock with
//! the last heartbeat itself, and the epoch advances before the heartbeat does.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::warn;

/// Heartbeats within the limit. A pause that is shorter than the limit by one interval may count as long.
const HEARTBEATS: u32 = 10;

tokio::task_local! {
    static EPOCH: Option<Epoch>;
}

/// Counts the long pauses of this process.
#[derive(Debug)]
pub struct Detector {
    limit_ms: u64,
    clock_ms: fn() -> u64,
    heartbeat_ms: AtomicU64,
    pauses: AtomicU64,
    /// Held during a heartbeat, so that only one thread counts a pause.
    beating: Mutex<()>,
    resumed: Notify,
}

impl Detector {
    /// Detects every pause that is longer than `limit`. The heartbeats have a thread of their own, because a busy
    /// runtime is no pause. The thread exits after the detector is dropped.
    pub fn start(limit: Duration) -> io::Result<Arc<Self>> {
        let detector = Self::new(limit, boot_time_ms);
        let weak = Arc::downgrade(&detector);
        std::thread::Builder::new()
            .name("pause-detector".into())
            .spawn(move || {
                while weak.upgrade().map(|detector| detector.beat()).is_some() {
                    std::thread::sleep(limit / HEARTBEATS);
                }
            })?;
        Ok(detector)
    }

    fn new(limit: Duration, clock_ms: fn() -> u64) -> Arc<Self> {
        Arc::new(Self {
            limit_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
            clock_ms,
            heartbeat_ms: AtomicU64::new(clock_ms()),
            pauses: AtomicU64::new(0),
            beating: Mutex::new(()),
            resumed: Notify::new(),
        })
    }

    /// The current epoch.
    pub fn epoch(self: &Arc<Self>) -> Epoch {
        Epoch {
            pauses: self.pauses(),
            detector: Arc::clone(self),
        }
    }

    /// Reads the clock and two numbers that rarely change, so the serving threads do not contend.
    fn pauses(&self) -> u64 {
        if self.silence_ms((self.clock_ms)()) >= self.limit_ms {
            self.beat();
        }
        self.pauses.load(Ordering::Acquire)
    }

    fn silence_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.heartbeat_ms.load(Ordering::Acquire))
    }

    fn beat(&self) {
        let _beating = self.beating.lock();
        let now_ms = (self.clock_ms)();
        let silence_ms = self.silence_ms(now_ms);
        if silence_ms >= self.limit_ms {
            self.pauses.fetch_add(1, Ordering::Release);
            self.resumed.notify_waiters();
            warn!(
                paused = ?Duration::from_millis(silence_ms),
                "the process was paused; refusing requests on the client connections that were opened until now"
            );
        }
        self.heartbeat_ms.store(now_ms, Ordering::Release);
    }
}

fn boot_time_ms() -> u64 {
    quorate_os::clock::since_boot().as_millis() as u64
}

/// The time from the end of one long pause to the end of the next.
#[derive(Clone, Debug)]
pub struct Epoch {
    detector: Arc<Detector>,
    pauses: u64,
}

impl Epoch {
    pub fn has_ended(&self) -> bool {
        self.detector.pauses() != self.pauses
    }

    pub async fn ended(&self) {
        loop {
            // Created before the check, so that it gets a notification that follows the check.
            let resumed = self.detector.resumed.notified();
            if self.has_ended() {
                return;
            }
            resumed.await;
        }
    }
}

/// Runs `work` for a connection of `epoch`. With `None` it never becomes stale.
pub fn scope<F: Future>(epoch: Option<Epoch>, work: F) -> impl Future<Output = F::Output> {
    EPOCH.scope(epoch, work)
}

/// Passes the caller's epoch on to `work`. Every task that is spawned to serve a request needs this.
pub fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    scope(EPOCH.try_with(Clone::clone).ok().flatten(), work)
}

/// Whether the current task serves a request that may have waited through a long pause.
pub fn is_stale() -> bool {
    let has_ended = |epoch: &Option<Epoch>| epoch.as_ref().is_some_and(Epoch::has_ended);
    EPOCH.try_with(has_ended).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local!(static NOW_MS: Cell<u64> = const { Cell::new(0) });

    fn detector() -> Arc<Detector> {
        Detector::new(Duration::from_secs(7), || NOW_MS.get())
    }

    fn pass(secs: u64) {
        NOW_MS.set(NOW_MS.get() + secs * 1000);
    }

    #[test]
    fn a_long_pause_counts_once_whichever_thread_resumes_first() {
        let detector = detector();
        for heartbeat_is_first in [false, true] {
            let before = detector.epoch();
            pass(8);
            if heartbeat_is_first {
                detector.beat();
            }
            assert!(before.has_ended());
            let after = detector.epoch();
            detector.beat();
            assert!(before.has_ended() && !after.has_ended());
        }
    }

    #[test]
    fn short_pauses_do_not_add_up() {
        let detector = detector();
        let epoch = detector.epoch();
        for _ in 0..10 {
            pass(6);
            assert!(!epoch.has_ended());
            detector.beat();
        }
    }

    #[tokio::test]
    async fn only_the_tasks_of_an_old_connection_are_stale() {
        let request = scope(Some(detector().epoch()), async {
            assert!(!is_stale());
            pass(8);
            assert!(is_stale());
            assert!(tokio::spawn(inherit(async { is_stale() })).await.unwrap());
        });
        request.await;
        assert!(!is_stale());
    }
}
