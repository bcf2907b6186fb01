//! A watch channel with the behaviour of [`tokio::sync::watch`], but with one list of waiting tasks.
//!
//! tokio spreads its waiting tasks over eight lists at random, and each send locks all eight. A write takes three
//! members more than fifty sends, mostly within openraft. One list is cheaper for channels with few receivers. It also
//! wakes tasks in the order in which they began to wait, so a simulation can replay a seed.
//!
//! Unlike tokio's, a wait that is ready at once never yields. A loop around it needs another await that does.

use openraft::rt::watch as openraft_watch;
use openraft::{OptionalSend, OptionalSync};
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tokio::sync::Notify;

pub use openraft_watch::{RecvError, SendError};

/// Senders wait while it exists.
pub type Ref<'a, T> = parking_lot::RwLockReadGuard<'a, T>;

#[derive(Debug)]
struct Shared<T> {
    value: RwLock<T>,
    /// Counts the changes. It grows only under the write lock of `value`.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    changed_or_closed: Notify,
}

pub fn channel<T>(init: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(init);
    let receiver = sender.subscribe();
    (sender, receiver)
}

#[derive(Debug)]
pub struct Sender<T>(Arc<Shared<T>>);

impl<T> Sender<T> {
    pub fn new(init: T) -> Self {
        Self(Arc::new(Shared {
            value: RwLock::new(init),
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            changed_or_closed: Notify::new(),
        }))
    }

    /// The receiver has seen the present value.
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0, self.0.version.load(Ordering::SeqCst))
    }

    pub fn borrow(&self) -> Ref<'_, T> {
        self.0.value.read()
    }

    /// Fails and changes nothing if there is no receiver.
    pub fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(Ordering::Relaxed) == 0 {
            return Err(SendError(value));
        }
        self.send_replace(value);
        Ok(())
    }

    pub fn send_replace(&self, mut value: T) -> T {
        self.send_modify(|current| std::mem::swap(current, &mut value));
        value
    }

    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.send_if_modified(|current| {
            modify(current);
            true
        });
    }

    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let mut value = self.0.value.write();
        if !modify(&mut value) {
            return false;
        }
        self.0.version.fetch_add(1, Ordering::SeqCst);
        drop(value);
        self.0.changed_or_closed.notify_waiters();
        true
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, Ordering::SeqCst);
        Self(self.0.clone())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let was_last = self.0.senders.fetch_sub(1, Ordering::SeqCst) == 1;
        if was_last {
            self.0.changed_or_closed.notify_waiters();
        }
    }
}

#[derive(Debug)]
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen_version: u64,
}

impl<T> Receiver<T> {
    fn new(shared: &Arc<Shared<T>>, seen_version: u64) -> Self {
        shared.receivers.fetch_add(1, Ordering::Relaxed);
        let shared = shared.clone();
        Self { shared, seen_version }
    }

    pub fn borrow(&self) -> Ref<'_, T> {
        self.shared.value.read()
    }

    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        let value = self.shared.value.read();
        self.seen_version = self.shared.version.load(Ordering::SeqCst);
        value
    }

    pub fn mark_unchanged(&mut self) {
        self.seen_version = self.shared.version.load(Ordering::SeqCst);
    }

    /// Waits for a value that this receiver has not seen. Fails if there is none and all senders are gone.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            // Created before the checks, so that a change right after them is not missed.
            let notified = self.shared.changed_or_closed.notified();
            // Read before the version, because the last sender may send once more just before it is dropped.
            let is_closed = self.shared.senders.load(Ordering::SeqCst) == 0;
            let version = self.shared.version.load(Ordering::SeqCst);
            if version != self.seen_version {
                self.seen_version = version;
                return Ok(());
            }
            if is_closed {
                return Err(RecvError(()));
            }
            notified.await;
        }
    }

    /// Waits until `holds` is true of the present value or of a later one.
    pub async fn wait_for(&mut self, mut holds: impl FnMut(&T) -> bool) -> Result<(), RecvError> {
        while !holds(&self.borrow_and_update()) {
            self.changed().await?;
        }
        Ok(())
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self::new(&self.shared, self.seen_version)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::Relaxed);
    }
}

/// This channel as openraft's runtime wants it.
pub struct Watch;

impl openraft_watch::Watch for Watch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (Sender<T>, Receiver<T>) {
        channel(init)
    }
}

impl<T: OptionalSend + OptionalSync> openraft_watch::WatchSender<Watch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.send(value)
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        self.send_if_modified(modify)
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.borrow()
    }

    fn subscribe(&self) -> Receiver<T> {
        self.subscribe()
    }
}

impl<T: OptionalSend + OptionalSync> openraft_watch::WatchReceiver<Watch, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        self.changed()
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.borrow()
    }

    fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.borrow_and_update()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::Runtime;

    #[tokio::test]
    async fn it_passes_the_tests_of_openraft() {
        type Suite = openraft::rt::testing::Suite<Runtime>;
        Suite::test_watch_init_value().await;
        Suite::test_watch_overwrite_init_value().await;
        Suite::test_watch_send_error_no_receiver().await;
        Suite::test_watch_send_if_modified().await;
        Suite::test_watch_wait_until_ge().await;
        Suite::test_watch_wait_until().await;
        Suite::test_watch_changed_marks_as_seen().await;
        Suite::test_watch_borrow_and_update_marks_seen().await;
        Suite::test_watch_changed_returns_immediately_when_unseen().await;
        Suite::test_watch_changed_reports_final_value_before_close().await;
        Suite::test_watch_multiple_borrow_then_changed().await;
        Suite::test_watch_wait_loop_pattern().await;
        Suite::test_watch_multiple_receivers().await;
        Suite::test_watch_subscribe().await;
        Suite::test_watch_send_if_different().await;
        Suite::test_watch_send_if_greater().await;
    }

    /// Each side sends only after it has received, so one lost wake-up stops both.
    #[test]
    fn two_threads_miss_no_change() {
        const TURNS: u32 = 20_000;
        let (ping, mut pinged) = channel(0);
        let (pong, mut ponged) = channel(0);
        let runtime = || tokio::runtime::Builder::new_current_thread().build().unwrap();
        let echo = std::thread::spawn(move || {
            runtime().block_on(async {
                while pinged.changed().await.is_ok() {
                    pong.send_replace(*pinged.borrow());
                }
            });
        });
        runtime().block_on(async {
            for turn in 1..TURNS {
                ping.send_replace(turn);
                ponged.wait_for(|echoed| *echoed == turn).await.unwrap();
            }
            ping.send_replace(TURNS);
            drop(ping);
            while ponged.changed().await.is_ok() {}
        });
        echo.join().unwrap();
        assert_eq!(*ponged.borrow(), TURNS, "the value sent just before the close arrives");
    }
}
