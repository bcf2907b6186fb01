//! Passes changes of v2 keys from the applying thread, which must not wait, to the clients that wait for them.

use std::sync::Arc;

use quorate_store::tables::v2::event::{Action, Change};
use tokio::sync::mpsc;

use super::waiters::Waiters;
use crate::api::ops::node_state::State;
use quorate_telemetry::metrics::v2_keys::KeyCounts;

enum Update {
    Changed(Vec<Change>),
    /// A snapshot has replaced the keys.
    Replaced,
}

/// The applying thread's end.
#[derive(Clone)]
pub struct KeyEvents {
    waiters: Arc<Waiters>,
    counts: Arc<KeyCounts>,
    queue: mpsc::UnboundedSender<Update>,
}

/// The end that notifies the waiters.
pub struct Notifier {
    waiters: Arc<Waiters>,
    queue: mpsc::UnboundedReceiver<Update>,
}

impl KeyEvents {
    pub fn new(waiters: Arc<Waiters>, counts: Arc<KeyCounts>) -> (Self, Notifier) {
        let (sender, queue) = mpsc::unbounded_channel();
        let notifier = Notifier {
            waiters: waiters.clone(),
            queue,
        };
        let events = Self {
            waiters,
            counts,
            queue: sender,
        };
        (events, notifier)
    }

    pub fn changed(&self, changes: Vec<Change>) {
        let expired = changes.iter().filter(|change| change.event.action == Action::Expire);
        self.counts.expired(expired.count());
        // A client that begins to wait from now on looks at the keys first, which have these changes already.
        if self.waiters.count() > 0 {
            let _ = self.queue.send(Update::Changed(changes));
        }
    }

    /// Called before anything that was written since can be read.
    pub fn users_changed(&self) {
        self.waiters.disconnect_all();
    }

    pub fn replaced(&self) {
        let _ = self.queue.send(Update::Replaced);
    }
}

impl Notifier {
    pub async fn run(mut self, state: Arc<State>) {
        while let Some(update) = self.queue.recv().await {
            match update {
                Update::Changed(changes) => self.waiters.notify(&changes),
                Update::Replaced => {
                    if let Some(member) = state.member() {
                        member.store.v2(|keys| self.waiters.resume(keys));
                    }
                }
            }
        }
    }
}
