//! The allocator of the node's process: mimalloc, which takes less CPU per call than the system's.
//!
//! By default mimalloc keeps freed memory for a second before it returns it to the kernel. Under load that doubles the
//! node's memory, so [`shorten_purge_delay`] shortens the time. Its large pages are disabled in `.cargo/config.toml`.

pub use mimalloc::MiMalloc;

/// `mi_option_purge_delay`, which the bindings don't name.
const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;

/// Long enough for the next call to reuse a buffer, and without a measurable cost.
const PURGE_DELAY_MS: std::ffi::c_long = 50;

/// Makes mimalloc return freed memory sooner. Call this before the process starts other threads. `MIMALLOC_PURGE_DELAY`
/// in the environment takes precedence.
pub fn shorten_purge_delay() {
    // SAFETY: the call only stores a number. mimalloc reads its settings without a lock, and no other thread runs yet.
    #[allow(unsafe_code)]
    unsafe {
        libmimalloc_sys::mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS);
    }
}

/// Returns the free memory of the calling thread to the kernel, including what other threads have freed. Otherwise
/// mimalloc does that only after thousands of further allocations.
pub fn collect() {
    // SAFETY: the call has no preconditions, and releases only free memory.
    #[allow(unsafe_code)]
    unsafe {
        libmimalloc_sys::mi_collect(true);
    }
}

/// Whether the build has missed the settings of `.cargo/config.toml`, as `cargo install --git` does.
pub fn has_large_pages() -> bool {
    // SAFETY: the call only computes a number.
    #[allow(unsafe_code)]
    let size = unsafe { libmimalloc_sys::mi_good_size(100 << 10) };
    // Only large pages have this size class.
    size == 112 << 10
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: MiMalloc = MiMalloc;

    #[allow(unsafe_code)]
    fn delay() -> std::ffi::c_long {
        // SAFETY: the call only reads a number.
        unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) }
    }

    #[test]
    fn large_pages_are_disabled() {
        assert!(!has_large_pages(), "the build lacks the settings of .cargo/config.toml");
    }

    /// A later version of mimalloc may use this number for another setting.
    #[test]
    fn the_option_number_is_the_purge_delay() {
        assert_eq!(delay(), 1000, "mimalloc's default");
        shorten_purge_delay();
        assert_eq!(delay(), PURGE_DELAY_MS);
    }
}
