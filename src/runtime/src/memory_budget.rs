//! A limit on the memory that all users of a budget hold together, however many requests arrive at once and however
//! slowly clients read.

use quorate_types::refusal::Limit;
use quorate_types::{Code, Status};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The unit of a budget that may exceed 4 GiB. The semaphore can't count its bytes, because permits are a `u32`.
const UNIT_BYTES: usize = 1024;

/// How long a request waits for memory before it is refused.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A budget in bytes. Clones share it.
#[derive(Clone, Debug)]
pub struct Budget {
    units: Arc<Semaphore>,
    /// In units.
    total: usize,
    timeout: Duration,
}

/// A reservation; dropping it gives the bytes back.
#[derive(Debug)]
pub struct Reserved {
    _permit: OwnedSemaphorePermit,
}

impl Budget {
    /// Counts in KiB, and rounds reservations up.
    pub fn new(bytes: usize) -> Self {
        Self::with(bytes, RESERVE_TIMEOUT)
    }

    fn with(bytes: usize, timeout: Duration) -> Self {
        let total = (bytes / UNIT_BYTES).clamp(1, u32::MAX as usize);
        Self {
            units: Arc::new(Semaphore::new(total)),
            total,
            timeout,
        }
    }

    /// A request for more than the whole budget takes all of it, so it is granted when no other memory is in use.
    fn permits(&self, bytes: usize) -> u32 {
        bytes.div_ceil(UNIT_BYTES).min(self.total) as u32
    }

    /// Reserves `bytes`, and waits while others hold them. Returns ResourceExhausted at once if `bytes` exceeds the
    /// whole budget, and after `RESERVE_TIMEOUT` if the memory did not become free.
    pub async fn reserve(&self, bytes: usize) -> Result<Reserved, Status> {
        if bytes.div_ceil(UNIT_BYTES) > self.total {
            return Err(self.exhausted(bytes));
        }
        let permit = self.units.clone().acquire_many_owned(self.permits(bytes));
        match tokio::time::timeout(self.timeout, permit).await {
            Ok(Ok(permit)) => Ok(Reserved { _permit: permit }),
            _ => Err(self.exhausted(bytes)),
        }
    }

    /// Reserves `bytes`, waiting without limit. A request larger than the whole budget reserves all of it. `None` never
    /// occurs, because the semaphore is never closed.
    pub async fn take(&self, bytes: usize) -> Option<Reserved> {
        let permit = self.units.clone().acquire_many_owned(self.permits(bytes)).await;
        permit.ok().map(|permit| Reserved { _permit: permit })
    }

    fn exhausted(&self, bytes: usize) -> Status {
        let all = self.total * UNIT_BYTES;
        Status::new(
            Code::ResourceExhausted,
            format!("the response needs {bytes} bytes of memory, all requests share {all}: set a limit in the request"),
        )
        .because_of(Limit::ResponseSize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_given_back_can_be_had_again() {
        let budget = Budget::with(10 << 10, Duration::from_millis(10));
        let first = budget.reserve(8 << 10).await.unwrap();
        assert_eq!(budget.reserve(4 << 10).await.unwrap_err().code, Code::ResourceExhausted);
        drop(first);
        budget.reserve(10 << 10).await.unwrap();
        assert!(budget.reserve(11 << 10).await.is_err(), "more than the whole budget");
    }

    #[tokio::test]
    async fn who_takes_waits_and_is_never_refused() {
        let budget = Budget::with(10 << 10, Duration::ZERO);
        let held = budget.take(9 << 10).await;
        let mut large = std::pin::pin!(budget.take(1 << 20));
        let early = tokio::time::timeout(Duration::from_millis(10), &mut large).await;
        assert!(early.is_err(), "waits for the bytes that are held");
        drop(held);
        assert!(large.await.is_some());
    }
}
