//! The progress of the removal of compacted rows. The compacting thread records it here, and callers wait for it.

use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::Shared;
use crate::backend;
use crate::error::Error;
use crate::simulation_hooks::{OnWork, Stopwatch};

/// Interval at which a blocked walk checks whether the oldest open read has ended.
const RETRY: Duration = Duration::from_millis(20);

/// Longest pause between two slices of hashing; the same as etcd's pause.
const HASH_PAUSE_MAX: Duration = Duration::from_millis(10);

type Waiter = Box<dyn FnOnce(Result<(), Error>) + Send>;

/// State shared by the walk and the callers that wait for it.
#[derive(Default)]
pub(crate) struct Compaction {
    state: Mutex<State>,
    changed: Condvar,
    /// Called as well, if a simulation runs the walk instead of a thread.
    on_work: Option<OnWork>,
}

struct State {
    /// There may be versions to remove.
    wanted: bool,
    /// All versions that were compacted up to this revision have been handed to the backend for removal.
    finished: i64,
    waiters: Vec<(i64, Waiter)>,
    /// The thread removes rows or is about to. False while open reads block it.
    busy: bool,
    delays_apply: bool,
    stop: bool,
}

/// The work that is left for the compacting thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    More,
    /// Open reads block the rest.
    Blocked,
    Idle,
}

impl Compaction {
    pub fn new(on_work: Option<OnWork>) -> Self {
        Self {
            on_work,
            ..Self::default()
        }
    }

    fn wake(&self) {
        self.changed.notify_all();
        if let Some(on_work) = &self.on_work {
            on_work.call();
        }
    }

    /// Starts over for another file, because it is not known what has been removed from that one. Callers keep waiting.
    pub fn restart(&self, wanted: bool) {
        let mut state = self.state.lock();
        state.wanted = wanted;
        state.busy = wanted;
        state.finished = -1;
        drop(state);
        self.wake();
    }

    /// Requests a walk, after a compaction command was applied.
    pub fn begin(&self) {
        let mut state = self.state.lock();
        state.wanted = true;
        state.busy = true;
        drop(state);
        self.wake();
    }

    /// Whether the thread has versions to remove that no open read needs.
    pub fn is_busy(&self) -> bool {
        let state = self.state.lock();
        state.busy && !state.stop
    }

    /// Whether the thread has versions to remove, now or when open reads have ended.
    pub fn has_work(&self) -> bool {
        let state = self.state.lock();
        (state.busy || state.wanted) && !state.stop
    }

    /// Waits until the thread is idle, but at most 20 ms. The thread makes no pauses meanwhile.
    pub fn hurry(&self) {
        let mut state = self.state.lock();
        if state.busy {
            state.delays_apply = true;
            self.changed.wait_for(&mut state, RETRY);
            state.delays_apply = false;
        }
    }

    /// Waits until the thread has removed everything that it can remove now. Calls `check_cancelled` every 20 ms; an
    /// error from it ends the wait.
    pub fn wait_until_idle<E>(&self, check_cancelled: impl Fn() -> Result<(), E>) -> Result<(), E> {
        let mut state = self.state.lock();
        while state.busy && !state.stop {
            self.changed.wait_for(&mut state, RETRY);
            MutexGuard::unlocked(&mut state, &check_cancelled)?;
        }
        Ok(())
    }

    /// Measures the work on a walk.
    pub fn stopwatch(&self) -> Stopwatch {
        Stopwatch::start(self.on_work.as_ref())
    }

    /// Begins a walk if one is wanted (`More`). `reachable` is the revision up to which open reads allow removals.
    pub fn begin_walk(&self, reachable: i64) -> Progress {
        let mut state = self.state.lock();
        if !state.wanted {
            return Progress::Idle;
        }
        if reachable <= state.finished {
            return Progress::Blocked;
        }
        state.wanted = false;
        state.busy = true;
        Progress::More
    }

    /// Ends a walk that has removed everything up to `floor`. Another one is needed if that is below `compacted`.
    pub fn end_walk(&self, floor: i64, compacted: i64) -> Progress {
        let mut state = self.state.lock();
        state.finished = state.finished.max(floor);
        state.wanted |= floor < compacted;
        if state.wanted { Progress::More } else { Progress::Idle }
    }

    /// Records that the thread can't remove anything more for now. If open reads block it, waits until it is worth
    /// another try.
    pub fn mark_idle(&self, progress: Progress) {
        let mut state = self.state.lock();
        state.busy = state.wanted && progress != Progress::Blocked;
        self.changed.notify_all();
        if progress == Progress::Blocked && !state.stop {
            self.changed.wait_for(&mut state, RETRY);
        }
    }

    /// Waits until there is something to do. Returns false when the thread should end.
    pub fn wait_for_work(&self) -> bool {
        let mut state = self.state.lock();
        loop {
            if state.stop {
                return false;
            }
            if state.wanted || state.is_due() {
                return true;
            }
            self.changed.wait(&mut state);
        }
    }

    pub fn is_stopped(&self) -> bool {
        self.state.lock().stop
    }

    /// Pauses for as long as `worked`, at most 10 ms, to leave processor and disk to other threads. Skips the pause if
    /// apply or a caller waits for the compaction. Returns true if the thread should stop.
    pub fn pause(&self, worked: Duration) -> bool {
        let mut state = self.state.lock();
        if !state.stop && state.waiters.is_empty() && !state.delays_apply {
            self.changed.wait_for(&mut state, worked.min(HASH_PAUSE_MAX));
        }
        state.stop
    }

    /// Waits while removals have more than their share of the backend's queue.
    pub fn let_commit(&self, shared: &Shared) {
        while !self.state.lock().stop && !shared.backend.has_room_for_removals(RETRY) {}
    }

    pub fn wait_for(&self, revision: i64, done: Waiter) {
        let mut state = self.state.lock();
        if state.stop {
            drop(state);
            return done(Err(backend::Error::Closed.into()));
        }
        state.waiters.push((revision, done));
        drop(state);
        self.wake();
    }

    pub fn has_finished(&self, revision: i64) -> bool {
        revision <= self.state.lock().finished
    }

    pub fn stop(&self) {
        self.state.lock().stop = true;
        self.changed.notify_all();
    }

    /// Notifies the callers whose compaction is finished, after making it durable. This syncs, so it must not be called
    /// while apply is blocked.
    pub fn notify_waiters(&self, shared: &Shared) {
        if !self.state.lock().is_due() {
            return;
        }
        let result = match shared.backend.flush() {
            // A snapshot has replaced the file. The callers wait for the walk over the new one.
            Err(backend::Error::Replaced) => return,
            result => result.map(drop).map_err(Error::from),
        };
        let ready: Vec<_> = {
            let mut state = self.state.lock();
            let finished = state.finished;
            state
                .waiters
                .extract_if(.., |(revision, _)| *revision <= finished)
                .collect()
        };
        ready.into_iter().for_each(|(_, done)| done(result.clone()));
    }

    pub fn fail_all(&self, error: &Error) {
        let waiters = std::mem::take(&mut self.state.lock().waiters);
        waiters.into_iter().for_each(|(_, done)| done(Err(error.clone())));
    }
}

impl Default for State {
    fn default() -> Self {
        Self {
            wanted: false,
            finished: -1,
            waiters: Vec::new(),
            busy: false,
            delays_apply: false,
            stop: false,
        }
    }
}

impl State {
    /// True if a caller waits for a compaction that is finished.
    fn is_due(&self) -> bool {
        self.waiters.iter().any(|(revision, _)| *revision <= self.finished)
    }
}
