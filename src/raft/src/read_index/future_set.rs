//! Runs a few futures concurrently.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// Polls all its futures each time, so it suits only small numbers.
///
/// `FuturesUnordered` wakes its own task whenever it has polled all its futures in vain, which with one future is
/// always. A read round would thus need five turns of the task instead of three.
pub(super) struct FutureSet<F>(Vec<Pin<Box<F>>>);

impl<F: Future> FutureSet<F> {
    pub fn new() -> Self {
        Self(Vec::new())
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn push(&mut self, future: F) {
        self.0.push(Box::pin(future));
    }

    /// The output of the next future that completes; `None` if the set is empty. Cancel-safe.
    pub async fn next(&mut self) -> Option<F::Output> {
        if self.0.is_empty() {
            return None;
        }
        poll_fn(|cx| {
            for (index, future) in self.0.iter_mut().enumerate() {
                if let Poll::Ready(output) = future.as_mut().poll(cx) {
                    self.0.remove(index);
                    return Poll::Ready(Some(output));
                }
            }
            Poll::Pending
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::task::{Context, Wake, Waker};

    use tokio::sync::oneshot;

    use super::*;

    #[derive(Default)]
    struct WakeCount(AtomicU32);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn outputs_come_in_the_order_of_completion_and_only_the_futures_wake_the_task() {
        let wakes = Arc::new(WakeCount::default());
        let waker = Waker::from(wakes.clone());
        let mut set = FutureSet::new();
        let [first, second] = [(); 2].map(|()| {
            let (sender, receiver) = oneshot::channel();
            set.push(receiver);
            sender
        });
        let mut poll = || pin!(set.next()).poll(&mut Context::from_waker(&waker));

        assert_eq!(poll(), Poll::Pending);
        assert_eq!(wakes.0.load(Ordering::Relaxed), 0);

        second.send(2).unwrap();
        assert_eq!(poll(), Poll::Ready(Some(Ok(2))));
        assert_eq!(poll(), Poll::Pending);
        first.send(1).unwrap();
        assert_eq!(poll(), Poll::Ready(Some(Ok(1))));
        assert_eq!(poll(), Poll::Ready(None));
        assert_eq!(wakes.0.load(Ordering::Relaxed), 2);
    }
}
