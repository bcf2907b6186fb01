//! Makes the apply of an entry take as long as a test wants.

use quorate_store::event::{EventBatch, EventSink};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// While it is closed, apply blocks when it publishes a change of keys.
#[derive(Clone, Default)]
pub struct Gate {
    is_closed: Arc<AtomicBool>,
    has_blocked: Arc<AtomicBool>,
}

impl Gate {
    pub fn set_closed(&self, is_closed: bool) {
        self.is_closed.store(is_closed, Ordering::SeqCst);
    }

    pub fn has_blocked(&self) -> bool {
        self.has_blocked.load(Ordering::SeqCst)
    }
}

impl EventSink for Gate {
    fn publish(&self, _batches: Vec<Arc<EventBatch>>) {
        while self.is_closed.load(Ordering::SeqCst) {
            self.has_blocked.store(true, Ordering::SeqCst);
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    }

    fn replaced(&self) {}
}
