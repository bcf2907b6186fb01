//! Passes changes of v2 keys from the applying thread, which must not wait, to the clients that wait for them.

use std::sync::Arc;

use quorate_store::tables::v2::event::{Action, Change};
use tokio::sync::mpsc;

use super::counts::KeyCounts;
use super::waiters::Waiters;
use crate::api::ops::state::State;

enum Told {
    Changed(Vec<Change>),
    /// A snapshot has replaced the keys.
    Replaced,
}

/// The applying thread's end.
#[derive(Clone)]
pub struct KeyEvents {
    waiters: Arc<Waiters>,
    counts: Arc<KeyCounts>,
    queue: mpsc::UnboundedSender<Told>,
}

/// The end that tells the waiters.
pub struct Teller {
    waiters: Arc<Waiters>,
    queue: mpsc::UnboundedReceiver<Told>,
}

impl KeyEvents {
    pub fn new(waiters: Arc<Waiters>, counts: Arc<KeyCounts>) -> (Self, Teller) {
        let (sender, queue) = mpsc::unbounded_channel();
        let teller = Teller {
            waiters: waiters.clone(),
            queue,
        };
        let events = Self {
            waiters,
            counts,
            queue: sender,
        };
        (events, teller)
    }

    pub fn changed(&self, changes: Vec<Change>) {
        let expired = changes.iter().filter(|change| change.event.action == Action::Expire);
        self.counts.expired(expired.count());
        // A client that begins to wait from now on looks at the keys first, which have these changes already.
        if self.waiters.count() > 0 {
            let _ = self.queue.send(Told::Changed(changes));
        }
    }

    /// Called before anything that was written since can be read.
    pub fn users_changed(&self) {
        self.waiters.send_away();
    }

    pub fn replaced(&self) {
        let _ = self.queue.send(Told::Replaced);
    }
}

impl Teller {
    pub async fn run(mut self, state: Arc<State>) {
        while let Some(told) = self.queue.recv().await {
            match told {
                Told::Changed(changes) => self.waiters.tell(&changes),
                Told::Replaced => {
                    if let Some(member) = state.member() {
                        member.store.v2(|keys| self.waiters.resume(keys));
                    }
                }
            }
        }
    }
}
