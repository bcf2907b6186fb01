//! Returns free memory to the kernel while the process is near its limit, or if that limit is small.
//!
//! After a crowd of clients has left, the allocator keeps their memory for the threads that served them. Other threads
//! can't use it, and admission would take it for memory in use.

use quorate_runtime::memory_plan::{Limit, anonymous_bytes};
use std::cell::Cell;
use std::ffi::c_long;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Least time between two checks of one thread.
const INTERVAL: Duration = Duration::from_millis(100);

/// The allocator purges freed memory after a delay, so that the next call can reuse it. With values of 1 MB, 20 MiB gather
/// meanwhile. A member with at most this limit can't spare them, and pays about 5 % more CPU time to purge at once.
const SMALL_LIMIT_BYTES: u64 = 128 << 20;
/// Freed ranges of this size are purged at once. The second figure is mimalloc's default.
const SMALL_LIMIT_PURGE_KIB: c_long = 512;
const PURGE_KIB: c_long = 32 << 10;

static LIMIT_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);

pub(super) fn set_limit(limit: Limit) {
    LIMIT_BYTES.store(limit.bytes, Relaxed);
    let is_small = limit.bytes <= SMALL_LIMIT_BYTES;
    let purge_kib = if is_small { SMALL_LIMIT_PURGE_KIB } else { PURGE_KIB };
    mimalloc::option_set(mimalloc::sys::mi_option_arena_purge_immediate_size, purge_kib);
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
