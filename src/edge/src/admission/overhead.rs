//! The memory of connections and of their open requests.
//!
//! Charges are estimates, because libraries own the buffers. The share is also generous, because a member may have many
//! clients and few keys. So once a good part of it is in use, the resident memory of the process limits it, too.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_room::{Account, Ceiling, Charge};
use quorate_runtime::memory_plan::anonymous_bytes;

use super::Limits;

/// How long a measurement of the resident memory is used.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);
/// A measurement also expires once callers have asked for this fraction of the memory limit, because a fast CPU fills
/// the rest of a small limit within one interval.
const SAMPLE_BYTES_DIVISOR: u64 = 128;

/// What pieces beyond their share leave of the process. In a small one, a quarter would not hold the other shares.
const SPARE_BYTES_MIN: u64 = 24 << 20;

/// Charges of a lower priority are refused earlier, so that a full member still accepts and serves short requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    LongLived,
    /// Keepalives are long-lived, too, but leases must not expire because there are many watches.
    Keepalive,
    Connection,
    Request,
}

impl Priority {
    /// The limits of the share and of the process, in percent.
    fn ceilings(self) -> (usize, u64) {
        match self {
            Self::LongLived => (94, 75),
            Self::Keepalive => (99, 85),
            Self::Connection => (97, 80),
            Self::Request => (100, 85),
        }
    }
}

/// A measurement of the resident memory.
struct Sample {
    taken: Instant,
    resident_bytes: u64,
    /// What callers have asked for since then. Refused callers count, because a refusal takes memory too.
    requested_bytes: u64,
}

pub(super) struct Overhead {
    account: Account,
    pub process_bytes: Ceiling,
    measure: fn() -> Option<u64>,
    sample: Mutex<Option<Sample>>,
}

impl Overhead {
    pub fn new() -> Self {
        Self {
            account: Account::new(0),
            process_bytes: Ceiling::default(),
            measure: anonymous_bytes,
            sample: Mutex::default(),
        }
    }

    pub fn resize(&self, limits: &Limits) {
        self.account.set_limit(limits.overhead_bytes);
        self.process_bytes
            .set(usize::try_from(limits.process_bytes).unwrap_or(usize::MAX));
    }

    pub fn limit(&self) -> usize {
        self.account.limit()
    }

    pub fn used(&self) -> usize {
        self.account.used()
    }

    pub fn force(&self, bytes: usize) -> Charge {
        self.account.force(bytes)
    }

    /// `long_lived` returns the part of the charges that belongs to long-lived requests.
    pub fn try_charge(&self, bytes: usize, priority: Priority, long_lived: impl FnOnce() -> usize) -> Option<Charge> {
        let charge = self.account.force(bytes);
        let used = self.used();
        let limit = self.limit();
        // Keys or the allocator may fill the process, and watches may fill the share. Neither locks all clients out.
        let is_guaranteed =
            used <= limit / 8 || priority >= Priority::Connection && used.saturating_sub(long_lived()) <= limit / 32;
        let fits = || used <= limit / 100 * priority.ceilings().0 && self.process_has_room(bytes, priority);
        (is_guaranteed || fits()).then_some(charge)
    }

    pub fn process_has_room(&self, bytes: usize, priority: Priority) -> bool {
        self.resident_with(bytes) <= self.process_bytes.get() as u64 / 100 * priority.ceilings().1
    }

    /// Whether the pieces of long responses may take this much more, although their share is used up.
    pub fn has_room_for_pieces(&self, bytes: usize) -> bool {
        let process_bytes = self.process_bytes.get() as u64;
        self.resident_with(bytes) <= process_bytes.saturating_sub(SPARE_BYTES_MIN.max(process_bytes / 4))
    }

    fn resident_with(&self, bytes: usize) -> u64 {
        let bytes = bytes as u64;
        let requested_max = self.process_bytes.get() as u64 / SAMPLE_BYTES_DIVISOR;
        let mut sample = self.sample.lock();
        sample.take_if(|old| old.taken.elapsed() > SAMPLE_INTERVAL || old.requested_bytes + bytes > requested_max);
        let sample = sample.get_or_insert_with(|| Sample {
            taken: Instant::now(),
            resident_bytes: (self.measure)().unwrap_or(0),
            requested_bytes: 0,
        });
        sample.requested_bytes += bytes;
        sample.resident_bytes + bytes
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const MIB: u64 = 1 << 20;

    thread_local! {
        /// Stands for the memory of the process, which the other tests would disturb.
        static RESIDENT_BYTES: Cell<u64> = const { Cell::new(0) };
    }

    #[test]
    fn requests_that_arrive_within_one_interval_stop_at_the_ceiling() {
        const REQUEST_BYTES: usize = 16 << 10;
        let overhead = Overhead {
            account: Account::new(usize::MAX),
            process_bytes: Ceiling::new(64 << 20),
            measure: || Some(RESIDENT_BYTES.get()),
            sample: Mutex::default(),
        };
        RESIDENT_BYTES.set(50 * MIB);
        while overhead.process_has_room(REQUEST_BYTES, Priority::Request) {
            RESIDENT_BYTES.set(RESIDENT_BYTES.get() + REQUEST_BYTES as u64);
        }
        // The ceiling is 85 % of the limit.
        assert_eq!(RESIDENT_BYTES.get() / MIB, 54);
    }
}
