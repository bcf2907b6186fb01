//! What a snapshot transfer costs the leader: it keeps all entries after the snapshot, until the receiver has them.

use crate::log_store::LogStore;
use crate::write_throttle::WriteThrottle;
use std::sync::Arc;

/// The entries that were appended since a transfer began.
pub struct Backlog {
    log: LogStore,
    appended_before: u64,
    throttle: Arc<WriteThrottle>,
}

impl Backlog {
    pub(crate) fn begin(log: LogStore, throttle: Arc<WriteThrottle>) -> Self {
        Self {
            appended_before: log.appended_bytes(),
            log,
            throttle,
        }
    }

    pub fn bytes(&self) -> u64 {
        self.log.appended_bytes() - self.appended_before
    }

    /// Lets the backlog grow at most at this rate, for the next second. Writes that wait too long fail.
    pub fn limit_growth(&self, bytes_per_sec: u64) {
        self.throttle.hard.limit(bytes_per_sec);
    }

    /// Like [`Backlog::limit_growth`], but delays no write by more than half a second.
    pub fn slow_growth(&self, bytes_per_sec: u64) {
        self.throttle.soft.limit(bytes_per_sec);
    }
}
