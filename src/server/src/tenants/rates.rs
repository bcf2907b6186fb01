//! What each caller has spent of its rate. It may spend a second's worth at once. A request that counts as many is
//! admitted like any other, and the following ones pay for it. Otherwise it could never pass a low rate.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use foldhash::HashMap;
use parking_lot::Mutex;
use quorate_types::{Code, Error, Status};

use super::{Identity, Tenant};

/// Each request does this arithmetic, which costs several times as much with `Instant` and `Duration`.
type Nanos = u64;

const SECOND: Nanos = 1_000_000_000;
const BURST: Nanos = SECOND;
/// No request locks its caller out for longer.
const DEBT_MAX: Nanos = 10 * SECOND;
/// It is below the shortest timeout of etcd's clients, which is one second.
const DELAY_MAX: Nanos = SECOND / 4;
const SWEEP_INTERVAL: Nanos = SECOND;

pub struct Rates {
    /// The origin of all times in `state`.
    started: Instant,
    state: Mutex<State>,
    /// Where each caller's requests wait in [`Rates::wait`].
    queues: Mutex<HashMap<Identity, Weak<Queue>>>,
    refusals: AtomicU64,
}

type Queue = tokio::sync::Mutex<()>;

#[derive(Default)]
struct State {
    /// The time by which each caller has paid for its requests. Only recent callers take memory.
    paid: HashMap<Identity, Nanos>,
    swept: Nanos,
}

impl Rates {
    pub fn new() -> Self {
        Self {
            started: Instant::now(),
            state: Mutex::default(),
            queues: Mutex::default(),
            refusals: AtomicU64::new(0),
        }
    }

    /// Charges the requests if the caller can afford one.
    pub fn admit(&self, tenant: &Tenant, requests: u32, now: Instant) -> bool {
        let admitted = self.update(tenant, now, |debt, cost| {
            let is_admitted = *debt + cost <= BURST;
            if is_admitted {
                *debt += cost * u64::from(requests);
            }
            is_admitted
        });
        admitted.unwrap_or(true)
    }

    pub fn charge(&self, tenant: &Tenant, requests: u32, now: Instant) {
        self.update(tenant, now, |debt, cost| *debt += cost * u64::from(requests));
    }

    /// How long a request waits that is above the rate and must not be refused.
    pub fn delay(&self, tenant: &Tenant, now: Instant) -> Duration {
        let delay = self.update(tenant, now, |debt, cost| {
            let delay = (*debt + cost).saturating_sub(BURST).min(DELAY_MAX);
            *debt = (*debt).max(BURST + delay);
            delay
        });
        Duration::from_nanos(delay.unwrap_or_default())
    }

    /// Waits until the caller can afford a request, and charges it. Its requests wait one at a time, so no number of them
    /// exceeds the rate. One that is abandoned costs nothing.
    pub async fn wait(&self, tenant: &Tenant) {
        let queue = self.queue(&tenant.identity);
        let _turn = queue.lock().await;
        let delay = self.update(tenant, Instant::now(), |debt, cost| {
            (*debt + cost).saturating_sub(BURST)
        });
        // A sleep takes a millisecond at least, which would lower a high rate.
        if let Some(delay @ 1..) = delay {
            tokio::time::sleep(Duration::from_nanos(delay)).await;
        }
        self.charge(tenant, 1, Instant::now());
    }

    fn queue(&self, identity: &Identity) -> Arc<Queue> {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(identity).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::new(Queue::new(()));
        queues.insert(identity.clone(), Arc::downgrade(&queue));
        queue
    }

    /// Passes the caller's debt and the cost of one request. `None`: it has no rate limit.
    fn update<T>(&self, tenant: &Tenant, now: Instant, change: impl FnOnce(&mut Nanos, Nanos) -> T) -> Option<T> {
        let cost = SECOND.checked_div(tenant.limits.requests_per_second)?;
        let now = now.saturating_duration_since(self.started).as_nanos() as Nanos;
        let mut state = self.state.lock();
        if now >= state.swept + SWEEP_INTERVAL {
            state.swept = now;
            state.paid.retain(|_, paid| *paid > now);
        }
        let paid = match state.paid.get_mut(&tenant.identity) {
            Some(paid) => paid,
            None => state.paid.entry(tenant.identity.clone()).or_insert(now),
        };
        let mut debt = paid.saturating_sub(now);
        let result = change(&mut debt, cost);
        *paid = now + debt.min(DEBT_MAX);
        Some(result)
    }

    pub fn refuse(&self) -> Status {
        self.refusals.fetch_add(1, Ordering::Relaxed);
        // With this code, etcd's client library recognises the error.
        Status {
            code: Code::ResourceExhausted,
            ..Error::TooManyRequests.into()
        }
    }

    pub fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use quorate_store::tables::limits::UserLimits;

    use super::*;

    #[test]
    fn each_caller_gets_its_rate_and_pays_for_wide_requests() {
        let rates = Rates::new();
        let start = Instant::now();
        let admitted = |user: &'static str, requests_per_second, requests, millis| {
            let tenant = Tenant {
                identity: Identity::User(user.into()),
                limits: UserLimits {
                    requests_per_second,
                    ..UserLimits::default()
                },
            };
            let now = start + Duration::from_millis(millis);
            (0..100).filter(|_| rates.admit(&tenant, requests, now)).count()
        };
        assert_eq!([0, 0, 500].map(|millis| admitted("alice", 10, 1, millis)), [10, 0, 5]);
        assert_eq!(admitted("root", 0, 1, 500), 100);
        assert_eq!(
            [1000, 3000, 3100].map(|millis| admitted("bob", 10, 30, millis)),
            [1, 0, 1]
        );
        assert_eq!(admitted("alice", 10, 1, 60_000), 10);
        assert_eq!(rates.state.lock().paid.len(), 1);
    }
}
