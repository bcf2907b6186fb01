//! `quorate`: the node.

use std::ffi::c_long;
use std::process::ExitCode;

// mimalloc takes less CPU per call than the system's allocator, and keeps less memory after a load.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// By default mimalloc keeps freed memory for a second, which doubles the node's memory under load. This delay is long
/// enough for the next call to reuse a buffer, and has no measurable cost.
const PURGE_DELAY_MS: c_long = 50;

fn main() -> ExitCode {
    quorate_os::nss::use_builtin_sources();
    quorate_runtime::panics::abort_on_panic();
    mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, PURGE_DELAY_MS);
    // Otherwise whole free pages, which are most of the freed memory, would wait four times as long.
    mimalloc::option_set(mimalloc::sys::mi_option_arena_purge_mult, 1);
    // By default, a busy thread returns the memory that others have freed only after 10,000 slow allocations. Under a fast fill
    // that adds 14 MiB.
    mimalloc::option_set(mimalloc::sys::mi_option_generic_collect, 1000);
    // Rows are allocated on one thread and freed on another. `page_full_retain` and `page_reclaim_on_free` could move their
    // pages along, which saves 1 MiB but makes a put cost about 5 % more CPU time.
    quorate_server::exec_named_program().unwrap_or_else(quorate_server::main)
}
