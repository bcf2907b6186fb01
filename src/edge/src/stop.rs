//! The signals that end the tasks of a server.

use std::future::poll_fn;
use std::pin::pin;
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker, ready};

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Signals the tasks of a server to stop.
#[derive(Clone, Debug, Default)]
pub struct Stop {
    /// Finish running work, start nothing new.
    pub drain: Signal,
    /// End at once.
    pub(crate) kill: Signal,
    /// The tasks that a shutdown waits for.
    pub tasks: TaskTracker,
}

impl Stop {
    pub(crate) async fn drain_and_wait(&self) {
        self.drain.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// The signals for one connection. With shared ones all connections would contend for one lock when they begin to
    /// wait for them.
    pub(crate) fn child(&self) -> Stop {
        Stop {
            drain: self.drain.child(),
            kill: self.kill.child(),
            tasks: self.tasks.clone(),
        }
    }
}

/// A token that is cancelled once. A task can check in each of its turns whether it was, because that takes no lock.
#[derive(Clone, Debug, Default)]
pub struct Signal {
    token: CancellationToken,
    /// Set before the token is cancelled, and shared with the children.
    is_cancelled: Arc<AtomicBool>,
}

impl Signal {
    fn child(&self) -> Self {
        Self {
            token: self.token.child_token(),
            is_cancelled: Arc::clone(&self.is_cancelled),
        }
    }

    /// Only for the signal that the others are children of.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Release);
        self.token.cancel();
    }

    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Acquire)
    }

    /// Waits until the signal is cancelled.
    pub async fn cancelled(&self) {
        let mut cancelled = pin!(self.token.cancelled());
        // The task that the token will wake. It need not be registered again.
        let mut task = None;
        poll_fn(|cx| {
            let now = identity(cx.waker());
            if task == Some(now) && !self.is_cancelled() {
                return Poll::Pending;
            }
            task = Some(now);
            ready!(cancelled.as_mut().poll(cx));
            Poll::Ready(())
        })
        .await;
    }
}

/// Two wakers with the same one wake the same task, as [`Waker::will_wake`] says.
fn identity(waker: &Waker) -> (usize, usize) {
    (waker.data().addr(), ptr::from_ref(waker.vtable()).addr())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use futures_util::stream::{FuturesUnordered, StreamExt};

    use super::*;

    #[tokio::test]
    async fn a_signal_reaches_tasks_that_wait_for_it_or_its_children() {
        let stop = Stop::default();
        let child = stop.child().drain;
        let mut waits = Box::pin(child.cancelled());
        let turns = poll_fn(|cx| Poll::Ready([0; 3].map(|_| waits.as_mut().poll(cx).is_pending()))).await;
        assert_eq!(turns, [true; 3]);
        // Another task waits on.
        let mut group: FuturesUnordered<_> = [waits].into_iter().collect();
        assert_eq!(group.next().now_or_never(), None);
        let cancels = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            stop.drain.cancel();
        };
        let woken = tokio::time::timeout(Duration::from_secs(30), group.next());
        assert_eq!(tokio::join!(woken, cancels).0, Ok(Some(())));
        assert!(child.is_cancelled() && !stop.kill.is_cancelled());
        stop.child().drain.cancelled().await;
    }
}
