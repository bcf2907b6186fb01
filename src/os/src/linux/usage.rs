//! Reads the CPU time and the resident memory of a process from `/proc`.

use std::fs;
use std::io;
use std::time::Duration;

use super::stats::{size_field, stat_field};
use crate::usage::Memory;

pub fn cpu_time(pid: u32) -> io::Result<Duration> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let ticks = stat_ticks(&text).ok_or_else(|| io::Error::other(format!("unexpected /proc/{pid}/stat: {text}")))?;
    Ok(Duration::from_secs_f64(
        ticks as f64 / rustix::param::clock_ticks_per_second() as f64,
    ))
}

pub fn memory(pid: u32) -> io::Result<Memory> {
    let text = fs::read_to_string(format!("/proc/{pid}/status"))?;
    status_memory(&text).ok_or_else(|| io::Error::other(format!("no resident sizes in /proc/{pid}/status")))
}

pub fn reset_peak(pid: u32) -> io::Result<()> {
    fs::write(format!("/proc/{pid}/clear_refs"), "5")
}

fn stat_ticks(text: &str) -> Option<u64> {
    let (user, system) = (stat_field(text, 14)?, stat_field(text, 15)?);
    Some(user + system)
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
    fn stat_survives_a_hostile_command_name() {
        let text = "42 (a) b) (c) S 1 2 3 4 5 6 7 8 9 10 31 11 0 0 20 0 9 0 1";
        assert_eq!(stat_ticks(text), Some(42));
        assert_eq!(stat_ticks("42 (etcd"), None);
    }

    #[test]
    fn own_memory_and_time_are_plausible() {
        let pid = std::process::id();
        let block = vec![1u8; 32 << 20];
        let memory = memory(pid).unwrap();
        assert!(memory.anon >= block.len() as u64, "{memory:?}");
        assert!(memory.peak >= memory.anon, "{memory:?}");
        let (once, twice) = (cpu_time(pid).unwrap(), crate::usage::cpu_time_of(&[pid, pid]).unwrap());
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
