//! The position up to which this member's log is durable. The store commits no later entry, see [`SyncedLog`].

use parking_lot::Mutex;
use quorate_store::Store;
use quorate_store::backend::SyncedLog;
use std::sync::Arc;

/// A handle; clones share the position.
#[derive(Clone)]
pub struct Flushed(Arc<Mutex<State>>);

struct State {
    log: SyncedLog,
    store: Option<Store>,
}

impl Flushed {
    /// For a log that is durable up to `position`.
    pub(super) fn upto(position: u64) -> Self {
        let log = SyncedLog {
            upto: position,
            has_failed: false,
        };
        Self(Arc::new(Mutex::new(State { log, store: None })))
    }

    /// Limits the commits of `store` from now on.
    pub(crate) fn limit_commits_of(&self, store: Store) {
        let mut state = self.0.lock();
        store.set_synced_log(state.log);
        state.store = Some(store);
    }

    pub(super) fn appended(&self, last: u64) {
        self.update(|log| log.upto = log.upto.max(last));
    }

    pub(super) fn truncated(&self, last: u64) {
        self.update(|log| log.upto = log.upto.min(last));
    }

    pub(super) fn failed(&self) {
        self.update(|log| log.has_failed = true);
    }

    fn update(&self, change: impl FnOnce(&mut SyncedLog)) {
        let mut state = self.0.lock();
        change(&mut state.log);
        if let Some(store) = &state.store {
            store.set_synced_log(state.log);
        }
    }

    /// Whether the log is durable up to a position.
    pub fn holds(&self, position: u64) -> bool {
        self.0.lock().log.upto >= position
    }
}
