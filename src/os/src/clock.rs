//! A monotonic clock that counts suspends.

use std::time::Duration;

/// Time since the machine booted. `Instant` stops while the machine is suspended, and the wall clock can be set.
#[inline]
pub fn since_boot() -> Duration {
    let now = rustix::time::clock_gettime(crate::sys::BOOT_CLOCK);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}
