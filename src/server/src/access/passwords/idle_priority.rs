//! Computes in the processors' idle time.
//!
//! The kernel lets even a thread of low priority finish its time slice of some milliseconds, which delays writes. It
//! preempts a `SCHED_IDLE` thread at once. But such a thread starves on a busy machine, and can't leave its class
//! without privileges. So the caller repeats the computation after a timeout.

use std::sync::mpsc;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_os::thread::{self, Priority};

#[derive(Default)]
pub struct IdleTime {
    /// The last thread that timed out. No further one starts while it runs.
    starved: Mutex<Option<JoinHandle<()>>>,
}

impl IdleTime {
    /// Blocks. `work` may run twice, and must take no locks.
    pub fn compute(&self, timeout: Duration, work: impl Fn() -> bool + Clone + Send + 'static) -> bool {
        if self.starved.lock().as_ref().is_some_and(|thread| !thread.is_finished()) {
            return work();
        }
        let (sender, result) = mpsc::channel();
        let idle_work = work.clone();
        let thread = Builder::new().name("password".to_owned()).spawn(move || {
            // If a sandbox forbids this, the thread keeps the priority of its parent.
            let _ = thread::set_priority(Priority::Idle);
            let _ = sender.send(idle_work());
        });
        result.recv_timeout(timeout).unwrap_or_else(|_| {
            *self.starved.lock() = thread.ok();
            work()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Barrier};

    fn is_idle() -> bool {
        std::thread::current().name() == Some("password") && matches!(thread::priority(), Some(Priority::Idle) | None)
    }

    #[test]
    fn the_caller_computes_while_an_idle_thread_starves() {
        let idle = IdleTime::default();
        let long = Duration::from_secs(60);
        assert!(idle.compute(long, is_idle));
        let release = Arc::new(Barrier::new(2));
        let stuck = release.clone();
        assert!(!idle.compute(Duration::ZERO, move || is_idle() && stuck.wait().is_leader()));
        assert!(!idle.compute(long, is_idle));
        release.wait();
    }
}
