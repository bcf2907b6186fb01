//! The memory of connections and of their open requests.
//!
//! Charges are estimates, because libraries own the buffers. The share is also generous, because a member may have many
//! clients and few keys. So once a good part of it is in use, the resident memory of the process limits it, too.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_runtime::memory_plan::anonymous_bytes;

use super::Limits;
use super::refusing_budget::{Charge, Meter};

/// How long a measurement of the resident memory is used.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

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

pub(super) struct Overhead {
    meter: Arc<Meter>,
    process_bytes: u64,
    /// The last measurement of the resident memory.
    sample: Mutex<Option<(Instant, u64)>>,
}

impl Overhead {
    pub fn new(limits: &Limits) -> Self {
        Self {
            meter: Meter::new(limits.overhead_bytes),
            process_bytes: limits.process_bytes,
            sample: Mutex::default(),
        }
    }

    pub fn used(&self) -> usize {
        self.meter.used()
    }

    pub fn force(&self, bytes: usize) -> Charge {
        self.meter.force(bytes)
    }

    /// `long_lived` returns the part of the charges that belongs to long-lived requests.
    pub fn try_charge(&self, bytes: usize, priority: Priority, long_lived: impl FnOnce() -> usize) -> Option<Charge> {
        let charge = self.meter.force(bytes);
        let used = self.used();
        let limit = self.meter.limit;
        // Keys or the allocator may fill the process, and watches may fill the share. Neither locks all clients out.
        let is_guaranteed =
            used <= limit / 8 || priority >= Priority::Connection && used.saturating_sub(long_lived()) <= limit / 32;
        let fits = || used <= limit / 100 * priority.ceilings().0 && self.process_has_room(bytes, priority);
        (is_guaranteed || fits()).then_some(charge)
    }

    pub fn process_has_room(&self, bytes: usize, priority: Priority) -> bool {
        let mut sample = self.sample.lock();
        sample.take_if(|(at, _)| at.elapsed() > SAMPLE_INTERVAL);
        let (_, resident) = sample.get_or_insert_with(|| (Instant::now(), anonymous_bytes().unwrap_or(0)));
        *resident + bytes as u64 <= self.process_bytes / 100 * priority.ceilings().1
    }
}
