//! Scheduling of single threads. With the fallback, all threads keep the priority of the process, and their times are
//! unknown.

use std::io;
use std::time::Duration;

use crate::sys;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Normal scheduling with this niceness.
    Nice(i32),
    /// `SCHED_IDLE`: every other thread preempts this one at once. This can't be undone.
    Idle,
}

/// Sets the priority of the calling thread only.
pub fn set_priority(priority: Priority) -> io::Result<()> {
    sys::set_thread_priority(priority)
}

/// The priority of the calling thread, or `None` if threads have none of their own.
pub fn priority() -> Option<Priority> {
    sys::thread_priority()
}

/// A thread of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ThreadId(pub(crate) i32);

/// What the scheduler has counted since the start of a thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuTimes {
    pub running: Duration,
    /// The thread was runnable, but other threads had the CPUs, or its control group had used up its quota.
    pub waiting: Duration,
}

/// The times of the calling thread.
pub fn cpu_times() -> Option<CpuTimes> {
    sys::thread_cpu_times()
}

/// The times of all threads of this process.
pub fn all_cpu_times() -> Vec<(ThreadId, CpuTimes)> {
    sys::all_cpu_times()
}

/// Whether a thread has a lower priority than the process had at its start.
pub fn is_background(thread: ThreadId) -> bool {
    sys::is_background(thread)
}
