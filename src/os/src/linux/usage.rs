//! Reads the CPU time and the resident memory of a process.

use std::fs;
use std::io;
use std::time::Duration;

use super::stats::size_field;
use crate::usage::Memory;

/// Reads the process's CPU clock, because `/proc` counts in steps of 10 ms, which is too coarse for an idle server.
#[allow(unsafe_code)]
pub fn cpu_time(pid: u32) -> io::Result<Duration> {
    let pid = libc::pid_t::try_from(pid).map_err(io::Error::other)?;
    let mut clock = 0;
    // SAFETY: the call only writes the clock's id to a valid address.
    match unsafe { libc::clock_getcpuclockid(pid, &raw mut clock) } {
        0 => {}
        code => return Err(io::Error::from_raw_os_error(code)),
    }
    let mut time = libc::timespec::default();
    // SAFETY: the call only writes the time to a valid address.
    match unsafe { libc::clock_gettime(clock, &raw mut time) } {
        0 => Ok(Duration::new(time.tv_sec as u64, time.tv_nsec as u32)),
        _ => Err(io::Error::last_os_error()),
    }
}

pub fn memory(pid: u32) -> io::Result<Memory> {
    let text = fs::read_to_string(format!("/proc/{pid}/status"))?;
    status_memory(&text).ok_or_else(|| io::Error::other(format!("no resident sizes in /proc/{pid}/status")))
}

pub fn reset_peak(pid: u32) -> io::Result<()> {
    fs::write(format!("/proc/{pid}/clear_refs"), "5")
}

fn status_memory(text: &str) -> Option<Memory> {
    let bytes = |name| size_field(text, name);
    Some(Memory {
        anon: bytes("RssAnon")?,
        file: bytes("RssFile")?,
        peak: bytes("VmHWM")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_memory_and_time_are_plausible() {
        let pid = std::process::id();
        let block = vec![1u8; 32 << 20];
        let memory = memory(pid).unwrap();
        assert!(memory.anon >= block.len() as u64, "{memory:?}");
        assert!(memory.peak >= memory.anon, "{memory:?}");
        let once = cpu_time(pid).unwrap();
        let twice = crate::usage::cpu_time_of(&[pid, pid]).unwrap();
        assert!(twice >= once * 2, "{}", block.len());
    }

    #[test]
    fn status_without_sizes_is_not_zero_memory() {
        assert_eq!(status_memory("Name:\tx\nVmHWM:\t 1 kB\n"), None);
        let text = "VmHWM:\t  12 kB\nRssAnon:\t   4 kB\nRssFile:\t   8 kB\n";
        assert_eq!(
            status_memory(text),
            Some(Memory {
                anon: 4096,
                file: 8192,
                peak: 12288
            })
        );
    }
}
