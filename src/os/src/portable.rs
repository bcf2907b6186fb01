//! The fallbacks, for macOS and other Unix systems. They keep every guarantee about data, and give up optimisations and
//! statistics.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use crate::machine::Description;
use crate::process::{Limits, Stats, Times, UNLIMITED};
use crate::thread::{CpuTimes, Priority, ThreadId};
use crate::usage::Memory;

/// On macOS this clock runs during a suspend.
pub const BOOT_CLOCK: ClockId = ClockId::Monotonic;

/// The number of open files that macOS grants when it reports no hard limit.
const OPEN_MAX: u64 = 10_240;

fn unsupported<T>(operation: &str) -> io::Result<T> {
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        format!("{operation} needs Linux"),
    ))
}

pub fn disable_copy_on_write(_file: &File) -> io::Result<()> {
    unsupported("disabling copy-on-write")
}

pub fn is_copied_on_write(_file: &File) -> io::Result<bool> {
    Ok(false)
}

pub fn open_direct(_path: &Path) -> io::Result<File> {
    unsupported("direct I/O")
}

pub fn read_direct(_file: &File, _offset: u64, _out: &mut [u8]) -> io::Result<()> {
    unsupported("direct I/O")
}

pub fn punch_hole(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
    unsupported("holes in files")
}

pub fn zero_range(file: &File, offset: u64, len: u64) -> io::Result<()> {
    const CHUNK_BYTES: u64 = 1 << 20;
    let zeros = vec![0; len.min(CHUNK_BYTES) as usize];
    for done in (0..len).step_by(CHUNK_BYTES as usize) {
        file.write_all_at(&zeros[..(len - done).min(CHUNK_BYTES) as usize], offset + done)?;
    }
    Ok(())
}

/// Writes the blocks, which makes the file system allocate them.
pub fn allocate(file: &File, offset: u64, len: u64) -> io::Result<()> {
    zero_range(file, offset, len)
}

pub fn write_back(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
    Ok(())
}

pub fn next_data(file: &File, offset: u64) -> Option<u64> {
    (offset < file.metadata().ok()?.len()).then_some(offset)
}

pub fn evict_from_cache(_file: &File) -> io::Result<()> {
    unsupported("eviction from the page cache")
}

pub fn is_mount_point(path: &Path) -> bool {
    match (path.symlink_metadata(), path.join("..").metadata()) {
        (Ok(own), Ok(parent)) => own.is_dir() && own.dev() != parent.dev(),
        _ => false,
    }
}

pub fn is_tmpfs(_path: &Path) -> bool {
    false
}

/// In POSIX the niceness belongs to the process, so setting it would slow all threads.
pub fn set_thread_priority(_priority: Priority) -> io::Result<()> {
    unsupported("a priority for one thread")
}

pub fn thread_priority() -> Option<Priority> {
    None
}

pub fn thread_cpu_times() -> Option<CpuTimes> {
    None
}

pub fn all_cpu_times() -> Vec<(ThreadId, CpuTimes)> {
    Vec::new()
}

pub fn is_background(_thread: ThreadId) -> bool {
    false
}

pub fn limit_unacknowledged_time(_: std::os::fd::BorrowedFd<'_>, _: Duration) -> io::Result<()> {
    unsupported("a limit on unacknowledged bytes")
}

pub fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    unsupported("an abstract socket")
}

#[cfg(feature = "dns")]
pub fn resolver_config() -> crate::dns::ConfigResult {
    // The type of the error depends on the system.
    let config = hickory_resolver::system_conf::read_system_conf()?;
    Ok(config)
}

pub fn current_program() -> io::Result<PathBuf> {
    std::env::current_exe()
}

pub fn open_files_max(hard_limit: Option<u64>) -> Option<u64> {
    hard_limit.or(Some(OPEN_MAX))
}

#[allow(unsafe_code, reason = "rustix has no sysconf")]
pub fn memory_bytes() -> Option<u64> {
    // SAFETY: the call has no preconditions.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    u64::try_from(pages)
        .ok()?
        .checked_mul(rustix::param::page_size() as u64)
}

pub fn cgroup_memory_bytes() -> Option<u64> {
    None
}

pub fn inspect_process(_: u32) -> io::Result<crate::other_process::Process> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn imitate_process(_: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn tcp_connections(_: u32) -> io::Result<Vec<crate::other_process::TcpConnection>> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn anonymous_bytes() -> Option<u64> {
    None
}

pub fn running_system() -> String {
    String::new()
}

pub fn describe_machine() -> Description {
    Description {
        system: std::env::consts::OS.to_owned(),
        cpu_model: None,
        load_average: None,
    }
}

pub fn process_stats() -> Stats {
    let limit = |resource| getrlimit(resource).current.map_or(UNLIMITED, |limit| limit as f64);
    Stats {
        limits: Limits {
            open_files: limit(Resource::Nofile),
            address_space: limit(Resource::As),
        },
        times: Times {
            cpu: own_cpu_time().as_secs_f64(),
            started: 0.0,
        },
        open_fds: count_descriptors("/dev/fd"),
        ..Stats::default()
    }
}

/// Counts the descriptors that `dir` lists, except the one that is open only for this count.
pub fn count_descriptors(dir: &str) -> f64 {
    fs::read_dir(dir).map_or(0.0, |entries| entries.count().saturating_sub(1) as f64)
}

fn own_cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

pub fn cpu_time(pid: u32) -> io::Result<Duration> {
    if pid != std::process::id() {
        return unsupported("measuring another process");
    }
    Ok(own_cpu_time())
}

pub fn memory(_pid: u32) -> io::Result<Memory> {
    unsupported("measuring resident memory")
}

pub fn reset_peak(_pid: u32) -> io::Result<()> {
    unsupported("measuring resident memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    crate::conformance::suite!();

    #[test]
    fn a_missing_feature_is_an_error_and_never_a_wrong_figure() {
        let file = tempfile::tempfile().unwrap();
        let pid = std::process::id();
        for result in [
            evict_from_cache(&file),
            set_thread_priority(Priority::Idle),
            abstract_address(b"name").map(drop),
            cpu_time(pid + 1).map(drop),
            memory(pid).map(drop),
            reset_peak(pid),
        ] {
            assert_eq!(result.unwrap_err().kind(), io::ErrorKind::Unsupported);
        }
        assert_eq!(
            (thread_priority(), anonymous_bytes(), cgroup_memory_bytes()),
            (None, None, None)
        );
    }

    #[test]
    fn the_limit_of_open_files_is_finite() {
        assert_eq!(open_files_max(None), Some(OPEN_MAX));
    }
}
