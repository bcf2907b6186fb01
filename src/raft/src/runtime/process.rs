//! A simulated process: tasks that are stopped, continued and ended together.

use parking_lot::Mutex;
use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;

thread_local! {
    /// The process whose task is being polled.
    static CURRENT: RefCell<Option<Process>> = const { RefCell::new(None) };
    /// What that task has begun to block on.
    static BLOCKER: RefCell<Option<Blocker>> = const { RefCell::new(None) };
}

type Blocker = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Cheap to clone; clones are the same process.
#[derive(Clone, Debug)]
pub struct Process(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    random: u64,
    stopped: Option<Instant>,
    ended: bool,
    /// Wakers of the tasks that were polled while the process was stopped.
    suspended: Vec<Waker>,
    tasks: Vec<AbortHandle>,
    /// When `tasks` has this length, finished tasks are removed from it.
    prune_at: usize,
}

impl Process {
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            random: seed,
            stopped: None,
            ended: false,
            suspended: Vec::new(),
            tasks: Vec::new(),
            prune_at: 64,
        })))
    }

    /// The process of the calling task.
    pub fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Spawns a task of this process. If the process has ended, the task is never polled.
    pub fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let task = tokio::spawn(ProcessTask {
            process: self.clone(),
            future: Box::pin(future),
            blocker: None,
        });
        let mut state = self.0.lock();
        if state.ended {
            task.abort();
            return task;
        }
        if state.tasks.len() >= state.prune_at {
            state.tasks.retain(|task| !task.is_finished());
            state.prune_at = 2 * state.tasks.len().max(32);
        }
        state.tasks.push(task.abort_handle());
        task
    }

    /// Like a blocking call: no part of the calling task runs until `blocker` has completed.
    pub async fn block_on(blocker: Blocker) {
        BLOCKER.set(Some(blocker));
        tokio::task::yield_now().await;
    }

    /// Like SIGSTOP: from now on none of its tasks runs. Time passes, and messages to it still arrive.
    pub fn stop(&self) {
        self.0.lock().stopped.get_or_insert_with(Instant::now);
    }

    /// Like SIGCONT: its tasks run again, and find everything that has arrived meanwhile.
    pub fn resume(&self) {
        let suspended = {
            let mut state = self.0.lock();
            state.stopped = None;
            std::mem::take(&mut state.suspended)
        };
        suspended.into_iter().for_each(Waker::wake);
    }

    /// Like SIGKILL: none of its tasks runs any more, and what they own is dropped.
    pub fn end(&self) {
        let tasks = {
            let mut state = self.0.lock();
            state.ended = true;
            state.suspended.clear();
            std::mem::take(&mut state.tasks)
        };
        tasks.iter().for_each(AbortHandle::abort);
    }

    /// When the process was stopped; `None` if it is running.
    pub fn stopped_since(&self) -> Option<Instant> {
        self.0.lock().stopped
    }

    pub fn has_ended(&self) -> bool {
        self.0.lock().ended
    }

    /// The next random number, by SplitMix64.
    pub(super) fn random(&self) -> u64 {
        let mut state = self.0.lock();
        state.random = state.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = state.random;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Whether a task may run now. If the process is stopped, the task is woken when the process continues.
    fn lets_run(&self, cx: &Context<'_>) -> bool {
        let mut state = self.0.lock();
        if state.ended {
            return false;
        }
        if state.stopped.is_some() {
            state.suspended.push(cx.waker().clone());
            return false;
        }
        true
    }
}

struct ProcessTask<F> {
    process: Process,
    future: Pin<Box<F>>,
    blocker: Option<Blocker>,
}

impl<F: Future> Future for ProcessTask<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        if !self.process.lets_run(cx) {
            return Poll::Pending;
        }
        let _entered = Entered(CURRENT.replace(Some(self.process.clone())));
        if let Some(blocker) = &mut self.blocker {
            std::task::ready!(blocker.as_mut().poll(cx));
        }
        let polled = self.future.as_mut().poll(cx);
        self.blocker = BLOCKER.take();
        polled
    }
}

/// Restores the previous process when it is dropped, even if the task panics.
struct Entered(Option<Process>);

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;
    use tokio::time::sleep;

    fn counting(process: &Process) -> Arc<AtomicU32> {
        let count = Arc::<AtomicU32>::default();
        let counts = count.clone();
        process.spawn(async move {
            // Tasks that its tasks spawn belong to it too.
            super::super::spawn(async move {
                loop {
                    sleep(Duration::from_millis(1)).await;
                    counts.fetch_add(1, Ordering::Relaxed);
                }
            });
        });
        count
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_is_stopped_resumed_and_killed() {
        let process = Process::new(1);
        let count = counting(&process);
        let pass = || sleep(Duration::from_millis(100));
        pass().await;
        assert!(count.load(Ordering::Relaxed) > 90);
        process.stop();
        let before = count.load(Ordering::Relaxed);
        pass().await;
        assert_eq!(count.load(Ordering::Relaxed), before);
        process.resume();
        pass().await;
        assert!(count.load(Ordering::Relaxed) > before + 90);
        process.end();
        pass().await;
        assert_eq!(Arc::strong_count(&count), 1, "what its tasks owned is dropped");
    }
}
