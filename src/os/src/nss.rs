//! Host name lookups of programs that link glibc statically, as the released ones do.
//!
//! Even a static glibc loads the modules that `/etc/nsswitch.conf` names. Common ones, such as systemd's `myhostname`,
//! crash a static program at its first lookup.
//!
//! Only a static program shows the effect, so `tests/packaging/resolver` compiles this file alone and tests it.

/// Restricts lookups to `/etc/hosts` and DNS, which need no module. Does nothing in a dynamically linked program.
///
/// Call it at the start of `main`.
pub fn use_builtin_sources() {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    #[allow(unsafe_code)]
    {
        use std::ffi::{c_char, c_int};

        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }
        // SAFETY: the signature is that of <nss.h>, and both strings are static and end with NUL. After a failure,
        // glibc keeps the host's settings.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}
