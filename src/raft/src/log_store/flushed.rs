//! The position up to which this member's log is durable.
//!
//! openraft applies an entry that a quorum has, even if this member's own disk does not have it yet. The store commits
//! on its own schedule. If such a commit were ahead of the log, a power loss could leave a store with entries that the
//! log lacks, or has replaced by others. So apply waits until the entry is durable in this member's log, which with a
//! healthy disk takes no extra time.

use parking_lot::Mutex;
#[cfg(feature = "planted")]
use quorate_store::planted_bugs::{self, Bug};
use std::io;
use std::sync::Arc;
use tokio::sync::Notify;

/// A handle; clones share the position.
#[derive(Clone, Default)]
pub struct Flushed(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    upto: u64,
    failed: bool,
}

impl Flushed {
    /// For a log that is durable up to `position`.
    pub fn upto(position: u64) -> Self {
        let flushed = Self::default();
        flushed.0.state.lock().upto = position;
        flushed
    }

    pub(super) fn appended(&self, last: u64) {
        {
            let mut state = self.0.state.lock();
            state.upto = state.upto.max(last);
        }
        self.0.changed.notify_waiters();
    }

    pub(super) fn truncated(&self, last: u64) {
        let mut state = self.0.state.lock();
        state.upto = state.upto.min(last);
    }

    pub(super) fn failed(&self) {
        self.0.state.lock().failed = true;
        self.0.changed.notify_waiters();
    }

    /// Whether the log is durable up to a position.
    pub fn holds(&self, position: u64) -> bool {
        self.0.state.lock().upto >= position
    }

    /// Returns when the log is durable up to `position`, or with an error when a sync has failed, because then it never
    /// will be.
    pub async fn wait(&self, position: u64) -> io::Result<()> {
        #[cfg(feature = "planted")]
        if planted_bugs::is(Bug::ApplyBeforeSync) || planted_bugs::is(Bug::AckBeforeSync) {
            return Ok(());
        }
        loop {
            // Created before the check, so that a change right after the check is not missed.
            let changed = self.0.changed.notified();
            {
                let state = self.0.state.lock();
                if state.upto >= position {
                    return Ok(());
                }
                if state.failed {
                    return Err(io::Error::other("a log sync failed; later entries are not applied"));
                }
            }
            changed.await;
        }
    }
}
