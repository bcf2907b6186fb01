//! The bytes that many holders take together, against a limit that may change.
//!
//! A caller that finds no room is refused ([`Account::try_charge`]), waits ([`Account::wait`]), or goes beyond the limit
//! ([`Account::force`]). A lower limit takes nothing from the holders. It only stops new charges until they fit.
//!
//! While nobody waits, a charge takes no lock. A waiter sets `has_waiters` before it reads `used`, and a holder lowers
//! `used` before it reads `has_waiters`. So one of them sees the other, and no waiter is forgotten.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// Clones share the account.
#[derive(Clone, Debug)]
pub struct Account(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    limit: AtomicUsize,
    used: AtomicUsize,
    has_waiters: AtomicBool,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    /// By arrival. A waiter that is no longer here has got its bytes.
    waiters: BTreeMap<u64, (usize, Waker)>,
    next_id: u64,
    order: Order,
}

/// Which waiter is served next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    #[default]
    OldestFirst,
    NewestFirst,
}

/// Bytes that count until this is dropped.
#[derive(Debug)]
pub struct Charge {
    account: Account,
    bytes: usize,
}

/// See [`Account::wait`]. Dropping it leaves the queue.
#[must_use]
pub struct Wait<'a> {
    account: &'a Account,
    bytes: usize,
    id: Option<u64>,
}

impl Account {
    pub fn new(limit: usize) -> Self {
        Self(Arc::new(Shared {
            limit: AtomicUsize::new(limit),
            ..Shared::default()
        }))
    }

    #[inline]
    pub fn limit(&self) -> usize {
        self.0.limit.load(SeqCst)
    }

    pub fn set_limit(&self, limit: usize) {
        self.0.limit.store(limit, SeqCst);
        self.serve(self.queue());
    }

    pub fn set_order(&self, order: Order) {
        let mut queue = self.queue();
        queue.order = order;
        self.serve(queue);
    }

    #[inline]
    pub fn used(&self) -> usize {
        self.0.used.load(SeqCst)
    }

    pub fn free(&self) -> usize {
        self.limit().saturating_sub(self.used())
    }

    #[inline]
    pub fn has_waiters(&self) -> bool {
        self.0.has_waiters.load(SeqCst)
    }

    /// Charges beyond the limit, too.
    #[inline]
    pub fn force(&self, bytes: usize) -> Charge {
        self.0.used.fetch_add(bytes, SeqCst);
        self.charged(bytes)
    }

    #[inline]
    pub fn try_charge(&self, bytes: usize) -> Option<Charge> {
        let charge = self.force(bytes);
        (self.used() <= self.limit()).then_some(charge)
    }

    /// Waits until the bytes fit. More than the whole limit is granted when nobody else holds any.
    #[inline]
    pub fn wait(&self, bytes: usize) -> Wait<'_> {
        Wait {
            account: self,
            bytes,
            id: None,
        }
    }

    #[inline]
    fn charged(&self, bytes: usize) -> Charge {
        let account = self.clone();
        Charge { account, bytes }
    }

    #[inline]
    fn take(&self, bytes: usize) -> bool {
        let limit = self.limit();
        let add = |used: usize| used.checked_add(bytes).filter(|sum| used == 0 || *sum <= limit);
        self.0.used.try_update(SeqCst, SeqCst, add).is_ok()
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Serves the waiters in order, up to the first that does not fit. So small charges can't starve a large one.
    fn serve(&self, mut queue: MutexGuard<'_, Queue>) {
        let mut served = Vec::new();
        loop {
            let next = match queue.order {
                Order::OldestFirst => queue.waiters.first_entry(),
                Order::NewestFirst => queue.waiters.last_entry(),
            };
            match next {
                Some(next) if self.take(next.get().0) => served.push(next.remove().1),
                _ => break,
            }
        }
        self.0.has_waiters.store(!queue.waiters.is_empty(), SeqCst);
        drop(queue);
        served.into_iter().for_each(Waker::wake);
    }
}

impl Charge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Charge {
    #[inline]
    fn drop(&mut self) {
        let account = &self.account;
        account.0.used.fetch_sub(self.bytes, SeqCst);
        if account.has_waiters() {
            account.serve(account.queue());
        }
    }
}

impl Future for Wait<'_> {
    type Output = Charge;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Charge> {
        let account = self.account;
        let has_bytes = self.id.is_none() && !account.has_waiters() && account.take(self.bytes);
        if has_bytes || self.is_served(context.waker()) {
            self.id = None;
            return Poll::Ready(account.charged(self.bytes));
        }
        Poll::Pending
    }
}

impl Wait<'_> {
    /// Joins the queue at the first call.
    #[cold]
    fn is_served(&mut self, waker: &Waker) -> bool {
        let account = self.account;
        let id = *self.id.get_or_insert_with(|| {
            let mut queue = account.queue();
            let id = queue.next_id;
            queue.next_id += 1;
            queue.waiters.insert(id, (self.bytes, waker.clone()));
            account.0.has_waiters.store(true, SeqCst);
            account.serve(queue);
            id
        });
        let mut queue = account.queue();
        let waiting = queue.waiters.get_mut(&id);
        waiting.map(|(_, known)| known.clone_from(waker)).is_none()
    }
}

impl Drop for Wait<'_> {
    #[inline]
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        let mut queue = self.account.queue();
        if queue.waiters.remove(&id).is_none() {
            self.account.0.used.fetch_sub(self.bytes, SeqCst);
        }
        self.account.serve(queue);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn poll(wait: &mut Wait<'_>) -> Option<Charge> {
        match Pin::new(wait).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(charge) => Some(charge),
            Poll::Pending => None,
        }
    }

    #[test]
    fn a_small_charge_does_not_overtake_one_that_exceeds_the_limit() {
        let account = Account::new(10);
        let held = account.try_charge(4);
        assert!(account.try_charge(7).is_none());
        let [mut large, mut small] = [100, 1].map(|bytes| account.wait(bytes));
        assert!(poll(&mut large).is_none() && poll(&mut small).is_none());
        drop(held);
        let held = poll(&mut large);
        assert!(held.is_some() && poll(&mut small).is_none());
        drop(held);
        assert!(poll(&mut small).is_some());
        assert_eq!(account.used(), 0);
    }

    #[test]
    fn waiters_follow_the_limit_and_the_order() {
        let account = Account::new(20);
        let held = [account.force(5), account.force(5)];
        account.set_limit(5);
        let [mut older, mut newer] = [5, 5].map(|bytes| account.wait(bytes));
        let [first, _second] = held;
        assert!(poll(&mut older).is_none() && poll(&mut newer).is_none());
        drop(first);
        assert!(poll(&mut older).is_none());
        account.set_order(Order::NewestFirst);
        account.set_limit(10);
        assert!(poll(&mut older).is_none() && poll(&mut newer).is_some());
    }

    #[test]
    fn a_waiter_that_gives_up_returns_everything() {
        let account = Account::new(10);
        let held = account.force(10);
        assert!(poll(&mut account.wait(1)).is_none());
        let mut served_unseen = account.wait(5);
        assert!(poll(&mut served_unseen).is_none());
        drop(held);
        assert_eq!(account.used(), 5);
        drop(served_unseen);
        assert_eq!((account.used(), account.has_waiters()), (0, false));
    }

    #[test]
    fn threads_never_exceed_the_limit_and_are_all_served() {
        let account = Account::new(10);
        let work = |bytes| {
            for _ in 0..2000 {
                let mut wait = account.wait(bytes);
                let _held = loop {
                    match poll(&mut wait) {
                        Some(charge) => break charge,
                        None => std::thread::yield_now(),
                    }
                };
                assert!(account.used() <= 10);
            }
        };
        std::thread::scope(|scope| [3, 6, 9].map(|bytes| drop(scope.spawn(move || work(bytes)))));
        assert_eq!((account.used(), account.has_waiters()), (0, false));
    }
}
