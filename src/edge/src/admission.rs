//! The one path by which connections and requests of every protocol get memory.
//!
//! ```text
//! accept ─► Connection ─► Ticket ─► authenticate ─► Upload ──────────────► check the size ─► handler
//!           evicted when  one per   from headers    bounded, with a        of the decoded
//!           it is idle    request   and certificate deadline; reserves     message
//!           and memory                              for what has arrived
//!           is short
//! ```
//!
//! A handler gets its request only as a message or a [`RequestBody`](crate::http::RequestBody) that has taken this
//! path. A caller is anonymous until the entry point has authenticated it.
//!
//! * `connection`, `ticket`, `upload`, `decoded_size` — the steps above;
//! * `overhead` — the memory of connections and open requests; `queue` — the order of those that wait;
//! * `refusal` — the causes, and their texts.
//!
//! Invariants: a request waits for memory at most once, and the requests that it waits for never wait for memory. A
//! client that stalls loses its memory when other requests wait for it. Long-lived requests leave room for short ones.

mod connection;
mod decoded_size;
mod overhead;
mod queue;
mod refusal;
#[cfg(test)]
mod tests;
mod ticket;
mod upload;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub use quorate_room::Charge;
use quorate_room::{Account, Ceiling};
use quorate_runtime::memory_plan::{Limit, Plan, Source};
use quorate_runtime::refusals::Refusals;
use tokio::time::Instant;

pub use self::connection::{Connection, ResponseMemory};
pub use self::refusal::{Cause, Refusal};
pub use self::ticket::Ticket;
pub use self::upload::Received;
pub(crate) use self::upload::{Upload, WAITING_MAX};

use self::connection::Registry;
use self::overhead::Overhead;
use self::queue::Queue;

/// Longest body or message of an anonymous caller. Logins and entries of the discovery service are much shorter.
pub const ANONYMOUS_BYTES_MAX: usize = 64 << 10;

/// Anonymous callers get one in this many bytes of each budget.
const ANONYMOUS_PART: usize = 8;

#[derive(Clone, Debug)]
pub struct Limits {
    /// The memory limit of the process.
    pub process_bytes: u64,
    /// Memory for connections and their open requests.
    pub overhead_bytes: usize,
    /// Memory for request bodies.
    pub body_bytes: usize,
    /// Memory for the lines of the gateway's streams. The pieces of long responses always get as much.
    pub response_bytes: usize,
    /// Most elements in the repeated fields of one message, such as the operations of a transaction at all levels.
    pub elements_max: usize,
    /// Longest time from the start of a body, or of a message in a stream, to its end.
    pub body_deadline: Duration,
    /// Where the listeners record what they refuse.
    pub refusals: Arc<Refusals>,
}

impl Limits {
    pub fn of(plan: &Plan) -> Self {
        Self {
            process_bytes: plan.limit.bytes,
            overhead_bytes: plan.connection_bytes(),
            body_bytes: plan.requests,
            response_bytes: plan.responses / 2,
            elements_max: plan.responses / decoded_size::ELEMENT_BYTES,
            body_deadline: Duration::from_secs(60),
            refusals: Arc::default(),
        }
    }

    /// The number of idle connections that fill their memory.
    pub fn connections_max(&self) -> usize {
        self.overhead_bytes / connection::CONNECTION_BYTES
    }
}

impl Default for Limits {
    /// The limits of a large machine.
    fn default() -> Self {
        Self::of(&Plan::new(Limit {
            bytes: 64 << 30,
            source: Source::Unknown,
        }))
    }
}

/// The budgets that all listeners share.
pub struct Admission {
    elements_max: Ceiling,
    body_deadline: Duration,
    refusal_log: Arc<Refusals>,
    started: Instant,
    overhead: Overhead,
    connections: Registry,
    /// New connections wait for a slot, at least until this time.
    crowded_until_millis: AtomicU64,
    authenticated: Budgets,
    anonymous: Budgets,
    responses: Queue,
    /// The pieces of long responses of gRPC and the gateway, until their clients have read them.
    pieces: Account,
    /// Those of them that are still being produced. It has no limit.
    future_pieces: Account,
    /// Those that wait for memory. It has no limit.
    waiting_pieces: Account,
    refusals: [AtomicU64; Cause::ALL.len()],
}

/// The budgets of one class of callers.
struct Budgets {
    /// The part of the overhead that belongs to long-lived requests and their connections.
    long_lived: Account,
    /// Bodies, as their bytes arrive.
    arrived: Account,
    /// Bodies for which `arrived` had no room, with their whole length.
    queue: Queue,
}

impl Budgets {
    fn new() -> Self {
        Self {
            long_lived: Account::new(0),
            arrived: Account::new(0),
            queue: Queue::new(),
        }
    }

    fn resize(&self, limits: &Limits, part: usize) {
        self.long_lived.set_limit(limits.overhead_bytes / part);
        self.arrived.set_limit(limits.body_bytes / part / 2);
        self.queue.account.set_limit(limits.body_bytes / part / 2);
    }

    fn body_bytes(&self) -> usize {
        self.arrived.used() + self.queue.account.used()
    }
}

impl Admission {
    pub fn new(limits: Limits) -> Arc<Self> {
        let admission = Self {
            elements_max: Ceiling::default(),
            body_deadline: limits.body_deadline,
            refusal_log: limits.refusals.clone(),
            started: Instant::now(),
            overhead: Overhead::new(),
            connections: Registry::default(),
            crowded_until_millis: AtomicU64::new(0),
            authenticated: Budgets::new(),
            anonymous: Budgets::new(),
            responses: Queue::new(),
            pieces: Account::new(0),
            future_pieces: Account::new(usize::MAX),
            waiting_pieces: Account::new(usize::MAX),
            refusals: Default::default(),
        };
        admission.resize(&limits);
        Arc::new(admission)
    }

    /// Takes the sizes from `limits`. Clients keep what they hold, until they end or are evicted.
    pub fn resize(&self, limits: &Limits) {
        self.elements_max.set(limits.elements_max);
        self.overhead.resize(limits);
        self.authenticated.resize(limits, 1);
        self.anonymous.resize(limits, ANONYMOUS_PART);
        self.responses.account.set_limit(limits.response_bytes);
        self.pieces.set_limit(limits.response_bytes);
    }

    /// How often a request was refused, or a connection evicted, for this cause.
    pub fn refusals(&self, cause: Cause) -> u64 {
        self.refusals[cause as usize].load(Ordering::Relaxed)
    }

    /// The reserved bytes, by the name of their budget.
    pub fn reserved_bytes(&self) -> [(&'static str, usize); 3] {
        [
            ("connections", self.overhead.used()),
            ("bodies", self.authenticated.body_bytes() + self.anonymous.body_bytes()),
            ("responses", self.responses.account.used() + self.pieces.used()),
        ]
    }

    /// Records that a new connection waits for a slot, and that the caller reports again within `interval`.
    pub(crate) fn record_crowd(&self, interval: Duration) {
        let until = self.now_millis() + 2 * interval.as_millis() as u64;
        self.crowded_until_millis.store(until, Ordering::Relaxed);
    }

    fn now_millis(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn try_charge(&self, bytes: usize, priority: overhead::Priority) -> Option<Charge> {
        self.overhead.try_charge(bytes, priority, || self.long_lived_bytes())
    }

    fn long_lived_bytes(&self) -> usize {
        self.authenticated.long_lived.used() + self.anonymous.long_lived.used()
    }

    /// Whether idle connections and short requests hold so much memory that it is worth waiting for.
    fn has_short_lived_memory(&self) -> bool {
        self.overhead.used().saturating_sub(self.long_lived_bytes()) > self.overhead.limit() / 8
    }

    fn refuse(&self, cause: Cause) -> Refusal {
        self.refusals[cause as usize].fetch_add(1, Ordering::Relaxed);
        let refusals = &self.refusal_log;
        refusals.record(quorate_types::refusal::Limit::Overload, cause.label(), cause.text());
        Refusal::Overload(cause)
    }
}

/// Returns true to one caller in each interval.
fn is_due(next_millis: &AtomicU64, now_millis: u64, interval_millis: u64) -> bool {
    let advance = |next| (now_millis >= next).then_some(now_millis + interval_millis);
    next_millis
        .try_update(Ordering::Relaxed, Ordering::Relaxed, advance)
        .is_ok()
}
