//! Statistics and limits of this process.

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::sys;

/// The value of a limit that is not set, as Go reports it.
pub const UNLIMITED: f64 = u64::MAX as f64;

/// Figures for the metrics page. Unknown ones are zero: the fallback knows only limits, descriptors and CPU time.
#[derive(Debug, Default)]
pub struct Stats {
    pub status: Status,
    pub limits: Limits,
    pub times: Times,
    pub octets: Octets,
    pub open_fds: f64,
}

/// Memory in bytes, and the number of threads.
#[derive(Debug, Default, PartialEq)]
pub struct Status {
    pub resident: f64,
    pub anonymous: f64,
    pub peak: f64,
    pub virtual_size: f64,
    pub stack: f64,
    pub threads: f64,
}

/// Soft resource limits.
#[derive(Debug, Default, PartialEq)]
pub struct Limits {
    pub open_files: f64,
    pub address_space: f64,
}

/// CPU time used, and the Unix time of the start, in seconds.
#[derive(Debug, Default, PartialEq)]
pub struct Times {
    pub cpu: f64,
    pub started: f64,
}

/// IP traffic of the network namespace.
#[derive(Debug, Default, PartialEq)]
pub struct Octets {
    pub received: f64,
    pub sent: f64,
}

pub fn stats() -> Stats {
    sys::process_stats()
}

/// The resident memory that the kernel can't reclaim. The fallback returns `None`.
pub fn anonymous_bytes() -> Option<u64> {
    sys::anonymous_bytes()
}

/// Raises the soft limit of open files to the hard limit, as Go's runtime does for etcd. The soft limit is often only
/// 1024, for old programs that use `select`. If the limit can't be raised, it stays.
pub fn raise_open_files_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    let target = sys::open_files_max(limit.maximum);
    if limit
        .current
        .is_some_and(|current| target.is_none_or(|target| current < target))
    {
        limit.current = target;
        let _ = setrlimit(Resource::Nofile, limit);
    }
}
