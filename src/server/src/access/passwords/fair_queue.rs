//! A fair queue for slow work, served round-robin.
//!
//! A few may work at a time. When one has ended, the next address is served, of each address the next account, and of
//! each account the call that came first. So many calls delay those from other addresses by one turn only, and those
//! for other accounts by a few.
//!
//! Correct logins may use all processors. Many failures mean that a client guesses passwords, so the work is then
//! *throttled* to a quarter of them.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Calls of one address that may wait in one lane.
const WAITING_MAX: usize = 32;
/// Lanes of one address. Accounts are spread over them, whether they exist or not: otherwise the time would tell.
const LANES: u64 = 16;
/// Addresses with waiting calls.
const ADDRESSES_MAX: usize = 4096;
/// More recent failures than this throttle the work.
const FAILURES_TOLERATED: u32 = 12;
/// No more are counted, so that the throttle ends soon after the guessing.
const FAILURES_MAX: u32 = FAILURES_TOLERATED + 2;
/// One failure is forgotten in this time.
const FAILURE_DECAY: Duration = Duration::from_secs(5);

/// Callers that count as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ClientNetwork {
    /// All callers on unix sockets.
    Local,
    V4([u8; 4]),
    /// One customer of a provider has at least a network of this size.
    V6([u8; 8]),
}

impl ClientNetwork {
    fn of(address: Option<IpAddr>) -> Self {
        match address.map(|address| address.to_canonical()) {
            None => Self::Local,
            Some(IpAddr::V4(address)) => Self::V4(address.octets()),
            Some(IpAddr::V6(address)) => {
                let mut network = [0; 8];
                network.copy_from_slice(&address.octets()[..8]);
                Self::V6(network)
            }
        }
    }
}

#[derive(Clone)]
pub struct FairQueue(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Spreads accounts over lanes in a way that no client can foresee.
    spread: RandomState,
}

struct State {
    processors: usize,
    running: usize,
    /// When all failures so far will be forgotten.
    failures_end: Instant,
    /// In the order in which they are served next.
    next: VecDeque<ClientNetwork>,
    waiting: HashMap<ClientNetwork, Calls>,
}

impl State {
    fn is_throttled(&self) -> bool {
        self.failures_end > Instant::now() + FAILURE_DECAY * FAILURES_TOLERATED
    }

    fn has_room(&self) -> bool {
        self.running < self.processors.div_ceil(if self.is_throttled() { 4 } else { 1 })
    }
}

/// The waiting calls of one address: a queue for each lane, in the order in which the lanes are served.
#[derive(Default)]
struct Calls(VecDeque<(u64, VecDeque<oneshot::Sender<Permit>>)>);

impl Calls {
    /// Adds a call. `None`: too many wait already.
    fn push(&mut self, lane: u64) -> Option<oneshot::Receiver<Permit>> {
        let found = self.0.iter().position(|(number, _)| *number == lane);
        let position = found.unwrap_or_else(|| {
            self.0.push_back((lane, VecDeque::new()));
            self.0.len() - 1
        });
        let calls = &mut self.0[position].1;
        // Calls whose clients have left make room.
        calls.retain(|call| !call.is_closed());
        if calls.len() >= WAITING_MAX {
            return None;
        }
        let (sender, permit) = oneshot::channel();
        calls.push_back(sender);
        Some(permit)
    }

    /// The next call whose client still waits.
    fn pop(&mut self) -> Option<oneshot::Sender<Permit>> {
        while let Some((lane, mut calls)) = self.0.pop_front() {
            let next = std::iter::from_fn(|| calls.pop_front()).find(|call| !call.is_closed());
            if !calls.is_empty() {
                self.0.push_back((lane, calls));
            }
            if next.is_some() {
                return next;
            }
        }
        None
    }
}

/// A permit to work. Dropping it lets the next caller begin.
pub struct Permit(FairQueue);

impl Default for FairQueue {
    fn default() -> Self {
        Self::new(std::thread::available_parallelism().map_or(1, usize::from))
    }
}

impl FairQueue {
    fn new(processors: usize) -> Self {
        Self(Arc::new(Shared {
            state: Mutex::new(State {
                processors,
                running: 0,
                failures_end: Instant::now(),
                next: VecDeque::new(),
                waiting: HashMap::new(),
            }),
            spread: RandomState::new(),
        }))
    }

    pub fn count_failure(&self) {
        let mut state = self.0.state.lock();
        let now = Instant::now();
        state.failures_end = (state.failures_end.max(now) + FAILURE_DECAY).min(now + FAILURE_DECAY * FAILURES_MAX);
    }

    pub fn is_throttled(&self) -> bool {
        self.0.state.lock().is_throttled()
    }

    /// Waits for a permit to work for an account. `None`: too many calls wait already.
    pub async fn take(&self, address: Option<IpAddr>, account: &str) -> Option<Permit> {
        let network = ClientNetwork::of(address);
        let permit = {
            let mut state = self.0.state.lock();
            if state.has_room() && state.next.is_empty() {
                state.running += 1;
                return Some(Permit(self.clone()));
            }
            if !state.waiting.contains_key(&network) {
                if state.next.len() >= ADDRESSES_MAX {
                    return None;
                }
                state.next.push_back(network);
            }
            let lane = self.0.spread.hash_one(account) % LANES;
            state.waiting.entry(network).or_default().push(lane)?
        };
        permit.await.ok()
    }

    /// The next call that still waits, if it may begin. It counts as running.
    fn pop(&self) -> Option<oneshot::Sender<Permit>> {
        let mut state = self.0.state.lock();
        while state.has_room()
            && let Some(network) = state.next.pop_front()
        {
            let call = state.waiting.get_mut(&network).and_then(Calls::pop);
            match state.waiting.get(&network) {
                Some(calls) if !calls.0.is_empty() => state.next.push_back(network),
                _ => drop(state.waiting.remove(&network)),
            }
            if call.is_some() {
                state.running += 1;
                return call;
            }
        }
        None
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.0.state.lock().running -= 1;
        while let Some(call) = self.0.pop() {
            // If the client has just left, the permit comes back and is dropped, which serves the next one.
            drop(call.send(Self(self.0.clone())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;
    use tokio::task::yield_now;

    fn address(last: u8) -> Option<IpAddr> {
        Some(Ipv4Addr::new(10, 0, 0, last).into())
    }

    /// Calls that wait, in the order in which they get their permits.
    async fn served(queue: &FairQueue, calls: &[u8]) -> Vec<usize> {
        let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
        let first = queue.take(address(0), "").await.unwrap();
        for (nth, from) in calls.iter().copied().enumerate() {
            let queue = queue.clone();
            let sender = sender.clone();
            tokio::spawn(async move {
                let permit = queue.take(address(from), "").await;
                if permit.is_some() {
                    sender.send(nth).unwrap();
                }
            });
            yield_now().await;
        }
        drop((first, sender));
        let mut order = Vec::new();
        while let Some(nth) = receiver.recv().await {
            order.push(nth);
        }
        order
    }

    #[tokio::test]
    async fn addresses_take_turns() {
        let queue = FairQueue::new(1);
        assert_eq!(served(&queue, &[1, 1, 1, 2, 1, 3]).await, [0, 3, 5, 1, 2, 4]);
        assert_eq!(queue.0.state.lock().running, 0);
        assert!(queue.0.state.lock().waiting.is_empty() && queue.0.state.lock().next.is_empty());
    }

    #[tokio::test]
    async fn too_many_calls_of_one_address_are_refused_and_others_are_not() {
        let queue = FairQueue::new(1);
        let mut calls = vec![1; WAITING_MAX + 10];
        calls.push(2);
        let order = served(&queue, &calls).await;
        assert_eq!(order.len(), WAITING_MAX + 1);
        assert_eq!(order[..2], [0, WAITING_MAX + 10]);
    }

    #[tokio::test]
    async fn a_flood_for_one_account_delays_others_of_its_address_by_one_turn() {
        let queue = FairQueue::new(1);
        let lane = |account: &str| queue.0.spread.hash_one(account) % LANES;
        let other = (0..)
            .map(|number| number.to_string())
            .find(|name| lane(name) != lane(""));
        let other = other.unwrap();
        let first = queue.take(address(0), "").await.unwrap();
        let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
        for account in std::iter::repeat_n("", WAITING_MAX + 10).chain([&*other]) {
            let queue = queue.clone();
            let sender = sender.clone();
            let account = account.to_owned();
            tokio::spawn(async move {
                let permit = queue.take(address(1), &account).await;
                if permit.is_some() {
                    sender.send(account).unwrap();
                }
            });
            yield_now().await;
        }
        drop((first, sender));
        assert_eq!(receiver.recv().await.as_deref(), Some(""));
        assert_eq!(receiver.recv().await, Some(other));
    }

    #[tokio::test]
    async fn a_client_that_leaves_takes_no_turn() {
        let queue = FairQueue::new(1);
        let first = queue.take(address(0), "").await.unwrap();
        let left = {
            let queue = queue.clone();
            tokio::spawn(async move { queue.take(address(1), "").await.is_some() })
        };
        yield_now().await;
        left.abort();
        let _ = left.await;
        let stays = {
            let queue = queue.clone();
            tokio::spawn(async move { queue.take(address(2), "").await.is_some() })
        };
        yield_now().await;
        drop(first);
        assert!(stays.await.unwrap());
        assert_eq!(queue.0.state.lock().running, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn failures_throttle_the_work_for_a_while() {
        use futures_util::FutureExt;
        let queue = FairQueue::new(8);
        let parallel = || Vec::from_iter(std::iter::from_fn(|| queue.take(None, "").now_or_never()?)).len();
        (0..FAILURES_TOLERATED).for_each(|_| queue.count_failure());
        assert_eq!(parallel(), 8);
        (0..1000).for_each(|_| queue.count_failure());
        assert_eq!(parallel(), 2);
        tokio::time::advance(FAILURE_DECAY * 2).await;
        assert_eq!(parallel(), 8);
    }

    #[test]
    fn a_customer_with_many_addresses_is_one_origin() {
        let network = |text: &str| ClientNetwork::of(Some(text.parse().unwrap()));
        assert_eq!(network("2001:db8:1:2::1"), network("2001:db8:1:2:3::"));
        assert_ne!(network("2001:db8:1:2::1"), network("2001:db8:1:3::1"));
        assert_eq!(network("::ffff:10.0.0.1"), ClientNetwork::V4([10, 0, 0, 1]));
    }
}
