//! Finds processes of the test cluster's pods, and kills them as a crash would.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};

/// The processes whose command line satisfies `is_target`. This program runs in the PID namespace of the test cluster,
/// so it finds no others.
pub fn find(is_target: impl Fn(&[&str]) -> bool) -> impl Iterator<Item = Pid> {
    fs::read_dir("/proc").unwrap().flatten().filter_map(move |entry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let line = fs::read_to_string(entry.path().join("cmdline")).ok()?; // it may have exited meanwhile
        is_target(&line.split_terminator('\0').collect::<Vec<_>>()).then_some(pid)
    })
}

/// Returns the number of processes.
pub fn kill(is_target: impl Fn(&[&str]) -> bool) -> usize {
    find(is_target)
        .filter(|pid| kill_process(*pid, Signal::KILL).is_ok())
        .count()
}

/// Of the largest process.
pub fn peak_memory_mib(is_target: impl Fn(&[&str]) -> bool) -> u64 {
    let peak = |pid: Pid| {
        let status = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).ok()?;
        status
            .split_once("VmHWM:")?
            .1
            .split_whitespace()
            .next()?
            .parse::<u64>()
            .ok()
    };
    find(is_target).filter_map(peak).max().unwrap_or(0) >> 10
}
