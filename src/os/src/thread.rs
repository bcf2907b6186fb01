//! Scheduling priorities of single threads. With the fallback, all threads keep the priority of the process.

use std::io;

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
