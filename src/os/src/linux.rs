//! The implementation for Linux.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, FallocateFlags, IFlags, OFlags, fadvise, fallocate, ioctl_getflags, ioctl_setflags};
use rustix::io::{Errno, retry_on_intr};
use rustix::process::{getpriority_process, setpriority_process};
use rustix::thread::gettid;
use rustix::time::ClockId;

use crate::machine::Description;
use crate::portable;
use crate::thread::Priority;

mod cgroup;
mod other_process;
mod scheduler;
mod stats;
mod usage;

pub use other_process::{imitate_process, inspect_process, tcp_connections};
pub use scheduler::{all_cpu_times, is_background, thread_cpu_times};
pub use stats::process_stats;
pub use usage::{cpu_time, memory, reset_peak};

pub const BOOT_CLOCK: ClockId = ClockId::Boottime;

/// The compression flags `FS_COMPR_FL` and `FS_NOCOMP_FL`.
const COMPRESSION: IFlags = IFlags::from_bits_retain(0x4 | 0x400);

/// Values of `f_type`.
const BTRFS: u32 = 0x9123_683E;
const TMPFS: u32 = 0x0102_1994;

pub fn disable_copy_on_write(file: &File) -> io::Result<()> {
    // Compression inherited from the directory excludes NOCOW and must be switched off first.
    let flags = ioctl_getflags(file)? - COMPRESSION;
    ioctl_setflags(file, flags)?;
    Ok(ioctl_setflags(file, flags | IFlags::NOCOW)?)
}

pub fn is_copied_on_write(file: &File) -> io::Result<bool> {
    Ok(rustix::fs::fstatfs(file)?.f_type as u32 == BTRFS && !ioctl_getflags(file)?.contains(IFlags::NOCOW))
}

pub fn open_direct(path: &Path) -> io::Result<File> {
    let flags = OFlags::DIRECT.bits().cast_signed();
    OpenOptions::new().write(true).custom_flags(flags).open(path)
}

pub fn read_direct(file: &File, offset: u64, out: &mut [u8]) -> io::Result<()> {
    const BLOCK: usize = 4096;
    // Opened again, because a duplicate of the descriptor would share the flag.
    let direct = OpenOptions::new()
        .read(true)
        .custom_flags(OFlags::DIRECT.bits().cast_signed())
        .open(format!("/proc/self/fd/{}", file.as_raw_fd()))
        .map_err(|error| io::Error::new(io::ErrorKind::Unsupported, error))?;
    // The offset, the length and the buffer's address must be multiples of a block.
    let skipped = (offset % BLOCK as u64) as usize;
    let len = (skipped + out.len()).next_multiple_of(BLOCK);
    let mut memory = vec![0; len + BLOCK];
    let start = memory.as_ptr().align_offset(BLOCK);
    let blocks = &mut memory[start..start + len];
    let read = retry_on_intr(|| rustix::io::pread(&direct, &mut *blocks, offset - skipped as u64))?;
    let wanted = blocks[..read].get(skipped..skipped + out.len());
    out.copy_from_slice(wanted.ok_or(io::ErrorKind::UnexpectedEof)?);
    Ok(())
}

const PUNCH_HOLE: FallocateFlags = FallocateFlags::PUNCH_HOLE.union(FallocateFlags::KEEP_SIZE);

pub fn punch_hole(file: &File, offset: u64, len: u64) -> io::Result<()> {
    Ok(retry_on_intr(|| fallocate(file, PUNCH_HOLE, offset, len))?)
}

pub fn zero_range(file: &File, offset: u64, len: u64) -> io::Result<()> {
    match retry_on_intr(|| fallocate(file, PUNCH_HOLE, offset, len)) {
        Ok(()) => Ok(()),
        Err(error @ (Errno::IO | Errno::NOSPC | Errno::DQUOT)) => Err(error.into()),
        // File systems without holes return various error codes.
        Err(_) => portable::zero_range(file, offset, len),
    }
}

pub fn allocate(file: &File, offset: u64, len: u64) -> io::Result<()> {
    match retry_on_intr(|| fallocate(file, FallocateFlags::empty(), offset, len)) {
        Err(Errno::OPNOTSUPP) => portable::allocate(file, offset, len),
        result => Ok(result?),
    }
}

#[allow(unsafe_code, reason = "rustix has no sync_file_range")]
pub fn write_back(file: &File, offset: u64, len: u64) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    // SAFETY: the call takes no pointer.
    if unsafe { libc::sync_file_range(file.as_raw_fd(), offset.cast_signed(), len.cast_signed(), flags) } == 0 {
        return Ok(());
    }
    match io::Error::last_os_error() {
        // Sandboxes may lack the call. Any other error must be reported now, because a sync would not see it again.
        error if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EPERM)) => {
            portable::write_back(file, offset, len)
        }
        error => Err(error),
    }
}

pub fn next_data(file: &File, offset: u64) -> Option<u64> {
    rustix::fs::seek(file, rustix::fs::SeekFrom::Data(offset)).ok()
}

pub fn evict_from_cache(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

pub fn is_mount_point(path: &Path) -> bool {
    use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
    let status = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
    // Linux before 5.8 never sets the attribute.
    status.is_ok_and(|status| status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
        || portable::is_mount_point(path)
}

pub fn is_tmpfs(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|fs| fs.f_type as u32 == TMPFS)
}

#[allow(unsafe_code, reason = "rustix has no scheduling policies")]
pub fn set_thread_priority(priority: Priority) -> io::Result<()> {
    if let Priority::Nice(nice) = priority {
        return Ok(setpriority_process(Some(gettid()), nice)?);
    }
    // Not `sched_setscheduler`, because musl does not implement it.
    // SAFETY: the calling thread is alive, and `sched_param` consists of integers, for which zero is valid.
    match unsafe { libc::pthread_setschedparam(libc::pthread_self(), libc::SCHED_IDLE, &std::mem::zeroed()) } {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

pub fn thread_priority() -> Option<Priority> {
    const POLICY: usize = 41;
    let stat = fs::read_to_string("/proc/thread-self/stat").ok()?;
    if stats::stat_field(&stat, POLICY)? == libc::SCHED_IDLE as u64 {
        return Some(Priority::Idle);
    }
    getpriority_process(Some(gettid())).ok().map(Priority::Nice)
}

pub fn limit_unacknowledged_time(socket: std::os::fd::BorrowedFd<'_>, limit: std::time::Duration) -> io::Result<()> {
    socket2::SockRef::from(&socket).set_tcp_user_timeout(Some(limit))
}

pub fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

#[cfg(feature = "dns")]
pub fn resolver_config() -> crate::dns::ConfigResult {
    use hickory_resolver::system_conf::parse_resolv_conf;

    /// Go and the C library query these if the file is missing or names no server.
    const LOCAL_SERVERS: &[u8] = b"\nnameserver 127.0.0.1\nnameserver ::1\n";
    let mut text = fs::read(crate::dns::RESOLV_CONF).unwrap_or_default();
    text.retain(|byte| *byte != b'\r');
    parse_resolv_conf(&text).or_else(|_| parse_resolv_conf([&text, LOCAL_SERVERS].concat()))
}

pub fn current_program() -> io::Result<PathBuf> {
    // An upgrade may have replaced the file. The link still leads to the program that is running.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    Ok(program.unwrap_or_else(|| PathBuf::from("/proc/self/exe")))
}

pub fn open_files_max(hard_limit: Option<u64>) -> Option<u64> {
    hard_limit
}

pub fn memory_bytes() -> Option<u64> {
    stats::size_field(&fs::read_to_string("/proc/meminfo").ok()?, "MemTotal")
}

pub fn cgroup_memory_bytes() -> Option<u64> {
    cgroup::limit(Path::new("/"), "self")
}

pub fn anonymous_bytes() -> Option<u64> {
    // Several times a second, so not from `status`, which takes the kernel far longer to print.
    let statm = fs::read_to_string("/proc/self/statm").ok()?;
    let mut pages = statm.split(' ').skip(1).map(|pages| pages.parse::<u64>().ok());
    let (resident, shared) = (pages.next()??, pages.next()??);
    Some(resident.saturating_sub(shared) * rustix::param::page_size() as u64)
}

pub fn running_system() -> String {
    // A clone keeps /etc/machine-id, and containers share the boot id.
    let read = |path| fs::read_to_string(path).unwrap_or_default().trim().to_owned();
    ["/proc/sys/kernel/random/boot_id", "/proc/sys/kernel/hostname"]
        .map(read)
        .join(" ")
}

pub fn describe_machine() -> Description {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let cpus = read("/proc/cpuinfo");
    let model = cpus
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    Description {
        system: format!("Linux {}", read("/proc/sys/kernel/osrelease").trim()),
        cpu_model: model.map(|(_, model)| model.trim().to_owned()),
        load_average: read("/proc/loadavg").split_whitespace().next().map(str::to_owned),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    crate::conformance::suite!();

    #[test]
    fn a_priority_applies_to_one_thread() {
        let before = thread_priority().unwrap();
        for priority in [Priority::Nice(19), Priority::Idle] {
            let thread = std::thread::spawn(move || set_thread_priority(priority).map(|()| thread_priority()));
            assert_eq!(thread.join().unwrap().unwrap(), Some(priority));
            assert_eq!(thread_priority(), Some(before));
        }
    }

    #[cfg(feature = "dns")]
    #[test]
    fn the_fallback_finds_the_same_name_servers() {
        let config = resolver_config().unwrap();
        match portable::resolver_config() {
            Ok(fallback) => assert_eq!(format!("{fallback:?}"), format!("{config:?}")),
            Err(_) => assert!(config.0.name_servers().iter().all(|server| server.ip.is_loopback())),
        }
    }

    #[test]
    fn the_fallback_finds_the_same_limits() {
        assert_eq!(portable::process_stats().limits, process_stats().limits);
    }
}
