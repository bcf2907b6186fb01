//! `quorate`: the node.

use std::process::ExitCode;

// mimalloc takes less CPU per call than the system's allocator, and keeps less memory after a load.
#[global_allocator]
static ALLOCATOR: quorate_allocator::MiMalloc = quorate_allocator::MiMalloc;

fn main() -> ExitCode {
    quorate_os::nss::use_builtin_sources();
    quorate_runtime::panics::abort_on_panic();
    quorate_allocator::shorten_purge_delay();
    quorate_server::exec_named_program().unwrap_or_else(quorate_server::main)
}
