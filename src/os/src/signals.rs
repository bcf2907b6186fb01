//! What this process has inherited about signals.

use std::ffi::c_int;
use std::mem::MaybeUninit;
use std::ptr;

/// Whether the process ignores a signal, as it does SIGHUP under `nohup`.
#[allow(unsafe_code, reason = "rustix leaves signal actions to libc")]
pub fn is_ignored(signal: c_int) -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: without a new action, the call only writes to `action`, for which zeroes are valid too.
    unsafe {
        libc::sigaction(signal, ptr::null(), action.as_mut_ptr()) == 0
            && action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}
