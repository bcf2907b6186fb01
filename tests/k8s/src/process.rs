//! Finds processes of the test cluster's pods, and kills them as a crash would.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};

/// Kills all processes whose command line satisfies `is_meant`, and returns their number. This program runs in the PID
/// namespace of the test cluster, so it finds no others.
pub fn kill(is_target: impl Fn(&[&str]) -> bool) -> usize {
    let mut killed = 0;
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Some(pid) = entry
            .file_name()
            .to_str()
            .and_then(|name| name.parse().ok())
            .and_then(Pid::from_raw)
        else {
            continue;
        };
        let line = fs::read_to_string(entry.path().join("cmdline")).unwrap_or_default(); // it may have exited meanwhile
        let args: Vec<&str> = line.split_terminator('\0').collect();
        if is_target(&args) && kill_process(pid, Signal::KILL).is_ok() {
            killed += 1;
        }
    }
    killed
}
