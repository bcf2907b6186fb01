//! Runs equal login attempts one after another, so that the later ones find the result of the first in the cache.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedMutexGuard};

use super::Fingerprint;

#[derive(Default)]
pub struct Attempts(parking_lot::Mutex<HashMap<Fingerprint, Weak<Mutex<()>>>>);

impl Attempts {
    /// Waits until no equal attempt holds its guard.
    pub async fn begin(&self, attempt: Fingerprint) -> OwnedMutexGuard<()> {
        self.lock_of(attempt).lock_owned().await
    }

    fn lock_of(&self, attempt: Fingerprint) -> Arc<Mutex<()>> {
        let mut locks = self.0.lock();
        if let Some(lock) = locks.get(&attempt).and_then(Weak::upgrade) {
            return lock;
        }
        // The map grows only if running attempts fill half of it, which also keeps these sweeps rare.
        if locks.len() == locks.capacity() {
            locks.retain(|_, lock| lock.strong_count() > 0);
            let running = locks.len();
            locks.reserve(running);
        }
        let lock = Arc::default();
        locks.insert(attempt, Arc::downgrade(&lock));
        lock
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn only_running_attempts_are_kept() {
        let attempts = Attempts::default();
        let begin = |number| attempts.begin([number; 32]).now_or_never();
        let running = begin(0);
        assert!((1..=255).all(|number| begin(number).is_some()));
        assert!(attempts.0.lock().len() < 16);
        assert!(begin(0).is_none());
        drop(running);
        assert!(begin(0).is_some());
    }
}
