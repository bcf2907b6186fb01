//! `--user-rate-limits`: refuses the requests of a user beyond a rate. A user may spend a second's worth at once.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_edge::listen::limits::network;
use quorate_types::{Code, Error, Status};

/// The name that stands for all callers without a limit of their own.
const OTHERS: &[u8] = b"*";
const BURST: Duration = Duration::from_secs(1);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

pub struct RateLimits {
    /// The time that one request costs. Zero: no limit.
    costs: HashMap<Vec<u8>, Duration>,
    state: Mutex<State>,
    refusals: AtomicU64,
}

/// The time by which each caller has paid for its requests. Only callers of the last two seconds take memory.
struct State {
    users: HashMap<Vec<u8>, Instant>,
    nameless: HashMap<Option<IpAddr>, Instant>,
    swept: Instant,
}

impl RateLimits {
    /// `limits`: names and their requests per second.
    pub fn new(limits: &[(String, u32)]) -> Self {
        let cost = |(name, rate): &(String, u32)| (name.clone().into(), BURST.checked_div(*rate).unwrap_or_default());
        Self {
            costs: limits.iter().map(cost).collect(),
            state: Mutex::new(State {
                users: HashMap::new(),
                nameless: HashMap::new(),
                swept: Instant::now(),
            }),
            refusals: AtomicU64::new(0),
        }
    }

    /// Callers without a name have a limit for each address.
    pub fn check(&self, user: &[u8], address: Option<SocketAddr>, now: Instant) -> Result<(), Status> {
        if self.costs.is_empty() {
            return Ok(());
        }
        let cost = self.costs.get(user).or_else(|| self.costs.get(OTHERS));
        let Some(cost) = cost.filter(|cost| !cost.is_zero()) else {
            return Ok(());
        };
        let mut state = self.state.lock();
        if now >= state.swept + SWEEP_INTERVAL {
            state.swept = now;
            state.users.retain(|_, paid| *paid > now);
            state.nameless.retain(|_, paid| *paid > now);
        }
        let paid = match user {
            [] => state.nameless.entry(address.map(|address| network(address.ip()))),
            _ => return self.charge(state.users.entry(user.to_vec()).or_insert(now), *cost, now),
        };
        self.charge(paid.or_insert(now), *cost, now)
    }

    fn charge(&self, paid: &mut Instant, cost: Duration, now: Instant) -> Result<(), Status> {
        let next = now.max(*paid) + cost;
        if next > now + BURST {
            self.refusals.fetch_add(1, Ordering::Relaxed);
            // With this code, etcd's client library recognises the error.
            return Err(Status {
                code: Code::ResourceExhausted,
                ..Error::TooManyRequests.into()
            });
        }
        *paid = next;
        Ok(())
    }

    pub fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_caller_gets_its_rate_and_a_burst() {
        let limits = RateLimits::new(&[("alice".into(), 10), ("root".into(), 0), ("*".into(), 2)]);
        let start = Instant::now();
        let admitted = |user: &str, host: u8, millis: u64| {
            let address = Some(([10, 0, 0, host], 1).into());
            let now = start + Duration::from_millis(millis);
            (0..100)
                .filter(|_| limits.check(user.as_bytes(), address, now).is_ok())
                .count()
        };
        assert_eq!(
            [
                admitted("alice", 1, 0),
                admitted("alice", 2, 0),
                admitted("alice", 1, 500)
            ],
            [10, 0, 5]
        );
        assert_eq!(
            [
                admitted("root", 1, 500),
                admitted("bob", 1, 500),
                admitted("eve", 1, 500)
            ],
            [100, 2, 2]
        );
        assert_eq!(
            [admitted("", 1, 500), admitted("", 1, 500), admitted("", 2, 500)],
            [2, 0, 2]
        );
        assert_eq!(admitted("alice", 1, 60_000), 10);
        assert_eq!(limits.state.lock().users.len(), 1);
    }
}
