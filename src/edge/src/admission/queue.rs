//! The order in which clients get memory for which they wait.
//!
//! The oldest request is served first. After a holder has stalled, the newest one is: each stalled client in the queue
//! would hold the memory for seconds, so a request behind hundreds of them would never get its turn.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_room::{Account, Order, Wait};
use tokio::time::Instant;

/// How long the newest request is served first after a stall.
const NEWEST_FIRST: Duration = Duration::from_secs(5);

pub(super) struct Queue {
    pub account: Account,
    stalled_at: Mutex<Option<Instant>>,
    /// Holders that completed, minus those that stalled.
    progress: AtomicI64,
}

impl Queue {
    pub fn new() -> Self {
        Self {
            account: Account::new(0),
            stalled_at: Mutex::default(),
            progress: AtomicI64::new(0),
        }
    }

    pub fn acquire(&self, bytes: usize) -> Wait<'_> {
        let mut stalled_at = self.stalled_at.lock();
        if stalled_at.take_if(|at| at.elapsed() >= NEWEST_FIRST).is_some() {
            self.account.set_order(Order::OldestFirst);
        }
        self.account.wait(bytes)
    }

    pub fn progress(&self) -> i64 {
        self.progress.load(Relaxed)
    }

    pub fn report_completion(&self) {
        self.progress.fetch_add(1, Relaxed);
    }

    pub fn report_stall(&self) {
        self.progress.fetch_sub(1, Relaxed);
        let mut stalled_at = self.stalled_at.lock();
        *stalled_at = Some(Instant::now());
        self.account.set_order(Order::NewestFirst);
    }
}
