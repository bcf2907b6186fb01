//! A budget for which requests wait.
//!
//! The oldest request is served first. After a holder has stalled, the newest one is: each stalled client in the queue
//! would hold the memory for seconds, so a request behind hundreds of them would never get its turn.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How long the newest request is served first after a stall.
const NEWEST_FIRST: Duration = Duration::from_secs(5);

pub(super) struct Queue {
    limit: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    used: usize,
    /// The wanted bytes, in the order of arrival.
    waiters: BTreeMap<u64, (usize, oneshot::Sender<()>)>,
    next_id: u64,
    stalled_at: Option<Instant>,
    /// Holders that completed, minus those that stalled.
    progress: i64,
}

/// A position in the queue, and then the reserved memory.
pub(super) struct Permit {
    queue: Arc<Queue>,
    id: u64,
    bytes: usize,
}

impl Queue {
    pub fn new(limit: usize) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { limit, state })
    }

    /// Waits for memory. A request for more than the whole budget is granted when no other one holds any.
    pub async fn acquire(self: &Arc<Self>, bytes: usize) -> Permit {
        let (grant, granted) = oneshot::channel();
        let id = {
            let mut state = self.state.lock();
            state.next_id += 1;
            let id = state.next_id;
            state.waiters.insert(id, (bytes, grant));
            state.grant(self.limit);
            id
        };
        let queue = Arc::clone(self);
        let permit = Permit { queue, id, bytes };
        // Only the permit's drop removes the sender without a message.
        let _ = granted.await;
        permit
    }

    pub fn used(&self) -> usize {
        self.state.lock().used
    }

    pub fn has_waiters(&self) -> bool {
        !self.state.lock().waiters.is_empty()
    }

    pub fn progress(&self) -> i64 {
        self.state.lock().progress
    }

    pub fn report_completion(&self) {
        self.state.lock().progress += 1;
    }

    pub fn report_stall(&self) {
        let mut state = self.state.lock();
        state.progress -= 1;
        state.stalled_at = Some(Instant::now());
    }
}

impl State {
    fn grant(&mut self, limit: usize) {
        let newest_first = self.stalled_at.is_some_and(|at| at.elapsed() < NEWEST_FIRST);
        loop {
            let next = if newest_first {
                self.waiters.last_entry()
            } else {
                self.waiters.first_entry()
            };
            let Some(next) = next.filter(|next| self.used == 0 || self.used.saturating_add(next.get().0) <= limit)
            else {
                return;
            };
            let (bytes, grant) = next.remove();
            self.used += bytes;
            // If the waiter has just given up, its permit returns the bytes.
            let _ = grant.send(());
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.queue.state.lock();
        if state.waiters.remove(&self.id).is_none() {
            state.used -= self.bytes;
        }
        state.grant(self.queue.limit);
    }
}
