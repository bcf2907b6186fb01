//! Reads the scheduler's statistics of this process's threads from `/proc`.

use std::fs::{self, File};
use std::io::Read;
use std::time::Duration;

use super::stats::stat_field;
use crate::thread::{CpuTimes, ThreadId};

/// Fields of `/proc/*/stat`.
const NICE: usize = 19;
const POLICY: usize = 41;

pub fn thread_cpu_times() -> Option<CpuTimes> {
    read_times("/proc/thread-self/schedstat")
}

pub fn all_cpu_times() -> Vec<(ThreadId, CpuTimes)> {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    threads
        .filter_map(|entry| {
            let id = entry.file_name().to_str()?.parse().ok()?;
            let times = read_times(&format!("/proc/self/task/{id}/schedstat"))?;
            Some((ThreadId(id), times))
        })
        .collect()
}

fn read_times(path: &str) -> Option<CpuTimes> {
    // One read has the whole line. `read_to_string` would make two more system calls for each thread.
    let mut line = [0; 64];
    let len = File::open(path).ok()?.read(&mut line).ok()?;
    let mut numbers = std::str::from_utf8(&line[..len]).ok()?.split(' ');
    let mut next = || numbers.next()?.parse().ok().map(Duration::from_nanos);
    Some(CpuTimes {
        running: next()?,
        waiting: next()?,
    })
}

pub fn is_background(ThreadId(id): ThreadId) -> bool {
    // The main thread never changes its priority. A negative niceness is no number here, and so sorts below all others.
    let priority = |path: &str| {
        let stat = fs::read_to_string(path).unwrap_or_default();
        let is_idle = stat_field(&stat, POLICY) == Some(libc::SCHED_IDLE as u64);
        (is_idle, stat_field(&stat, NICE))
    };
    priority(&format!("/proc/self/task/{id}/stat")) > priority("/proc/self/stat")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::linux::set_thread_priority;
    use crate::thread::Priority;

    #[test]
    fn a_thread_is_listed_with_its_times_and_its_priority() {
        let check = || {
            let own = ThreadId(rustix::thread::gettid().as_raw_nonzero().get());
            // The scheduler updates the figures when a thread sleeps.
            std::thread::sleep(Duration::from_millis(1));
            let before = thread_cpu_times().unwrap();
            let (_, listed) = all_cpu_times().into_iter().find(|(id, _)| *id == own).unwrap();
            assert!(before.running > Duration::ZERO && listed.running >= before.running);
            assert!(!is_background(own));
            set_thread_priority(Priority::Idle).unwrap();
            assert!(is_background(own));
        };
        std::thread::spawn(check).join().unwrap();
    }
}
