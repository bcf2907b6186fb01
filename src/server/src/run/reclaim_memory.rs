//! Returns free memory to the kernel while the process is near its limit.
//!
//! After a crowd of clients has left, the allocator keeps their memory for the threads that served them. Other threads
//! can't use it, and admission would take it for memory in use.

use quorate_runtime::memory_plan::{Limit, anonymous_bytes};
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Least time between two checks of one thread.
const INTERVAL: Duration = Duration::from_millis(100);

static LIMIT_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);

pub(super) fn set_limit(limit: Limit) {
    LIMIT_BYTES.store(limit.bytes, Relaxed);
}

/// A serving thread calls this when it has run out of work.
pub(super) fn when_idle() {
    thread_local! {
        static CHECKED: Cell<Instant> = Cell::new(Instant::now());
    }
    if CHECKED.get().elapsed() < INTERVAL {
        return;
    }
    if anonymous_bytes().is_some_and(|resident| resident > LIMIT_BYTES.load(Relaxed) / 2) {
        // Otherwise mimalloc returns what other threads have freed only after thousands of further allocations.
        mimalloc::collect(true);
    }
    CHECKED.set(Instant::now());
}
