//! The queue between the dispatcher and a thread that reads the file.

use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;

/// Jobs for a reading thread. Those who queue them limit their number.
#[derive(Debug)]
pub(super) struct Jobs<J> {
    state: Mutex<(VecDeque<J>, bool)>,
    arrived: Condvar,
}

impl<J> Jobs<J> {
    pub(super) fn new() -> Self {
        Self {
            state: Mutex::default(),
            arrived: Condvar::new(),
        }
    }

    pub(super) fn push(&self, job: J) {
        self.state.lock().0.push_back(job);
        self.arrived.notify_one();
    }

    pub(super) fn try_pop(&self) -> Option<J> {
        self.state.lock().0.pop_front()
    }

    /// Waits for a job; `None` if the hub has stopped.
    pub(super) fn pop(&self) -> Option<J> {
        let mut state = self.state.lock();
        loop {
            if state.1 {
                return None;
            }
            if let Some(job) = state.0.pop_front() {
                return Some(job);
            }
            self.arrived.wait(&mut state);
        }
    }

    pub(super) fn stop(&self) {
        self.state.lock().1 = true;
        self.arrived.notify_all();
    }
}
