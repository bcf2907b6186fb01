//! CPU time and resident memory of any process, for benchmarks. The fallback knows only the CPU time of this process,
//! and otherwise returns [`io::ErrorKind::Unsupported`].

use std::io;
use std::time::Duration;

use crate::sys;

/// Resident memory in bytes: `anon` is the process's own memory, `file` that of mapped files.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Memory {
    pub anon: u64,
    pub file: u64,
    /// Highest resident size (anonymous, file and shared) since the process started or since [`reset_peak`].
    pub peak: u64,
}

impl Memory {
    pub fn resident(self) -> u64 {
        self.anon + self.file
    }

    /// The highest resident size that we know of.
    pub fn high_water(self) -> u64 {
        self.peak.max(self.resident())
    }
}

/// User plus system time of all threads, including exited ones. Its resolution is the kernel's clock tick, usually 10
/// ms.
pub fn cpu_time(pid: u32) -> io::Result<Duration> {
    sys::cpu_time(pid)
}

/// The sum of [`cpu_time`] over several processes.
pub fn cpu_time_of(pids: &[u32]) -> io::Result<Duration> {
    pids.iter().map(|pid| cpu_time(*pid)).sum()
}

pub fn memory(pid: u32) -> io::Result<Memory> {
    sys::memory(pid)
}

/// Resets [`Memory::peak`] to the current size. The kernel may refuse; then the peak still counts from the process's
/// start.
pub fn reset_peak(pid: u32) -> io::Result<()> {
    sys::reset_peak(pid)
}
