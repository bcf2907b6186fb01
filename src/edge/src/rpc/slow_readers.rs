//! Limits how slowly a client may read a response that is produced while it is read. Such a response keeps its revision
//! readable, so compaction waits for it. A client that takes one piece every few minutes must not delay compaction for
//! days. The member can also revoke the response, if it needs the space sooner.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_types::{Code, Status};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Limits;

/// The [`Limits`] that apply to one response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PaceLimits {
    pub stall: Duration,
    pub bytes_per_sec_min: u64,
}

impl PaceLimits {
    pub(crate) fn of(limits: &Limits) -> Self {
        Self {
            stall: limits.stall_deadline,
            bytes_per_sec_min: limits.body_bytes_per_sec_min.max(1),
        }
    }
}

/// Lets the member end a response whose space it needs.
#[derive(Clone)]
pub struct Revocation {
    pub token: CancellationToken,
    /// The call has changed nothing, so the client may repeat it.
    pub is_read: bool,
    /// Counts the steps that have begun, so that the member can tell a stalled response from a long one.
    pub steps: Arc<AtomicU64>,
}

impl Revocation {
    /// Runs one step of sending, unless the response is revoked meanwhile.
    pub async fn step<T>(&self, step: impl Future<Output = T>) -> Result<T, Status> {
        self.steps.fetch_add(1, Ordering::Relaxed);
        let stepped = self.token.run_until_cancelled(step).await;
        stepped.ok_or_else(|| revoked(self.is_read))
    }
}

fn revoked(is_read: bool) -> Status {
    let why = "the member has ended this slow response, because it needs the space that the response holds";
    if is_read {
        Status::new(Code::Unavailable, format!("{why}; try again"))
    } else {
        Status::new(Code::Internal, format!("the request was executed, but {why}"))
    }
}

/// Measures how fast one response is read.
pub struct Pace {
    limits: PaceLimits,
    started: Instant,
    sent: u64,
    revoked: Option<Revocation>,
}

impl Pace {
    pub(crate) fn new(limits: PaceLimits) -> Self {
        Self {
            limits,
            started: Instant::now(),
            sent: 0,
            revoked: None,
        }
    }

    /// Lets [`Pace::keep`] fail once the token is cancelled.
    #[must_use]
    pub fn revocable(self, revoked: Option<Revocation>) -> Self {
        Self { revoked, ..self }
    }

    /// Counts bytes that the client has taken.
    pub fn sent(&mut self, bytes: usize) {
        self.sent += bytes as u64;
    }

    /// Notes that the member holds the response up, and not its client. Otherwise it would be revoked as stalled.
    pub fn excuse(&self) {
        if let Some(revoked) = &self.revoked {
            revoked.steps.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The error of a response that gives way to others.
    pub(crate) fn gave_way(&self) -> Status {
        revoked(self.revoked.as_ref().is_some_and(|revocation| revocation.is_read))
    }

    /// Runs one step of sending. Fails if the client takes too long for this step, or is too slow on average.
    pub async fn keep<T>(&self, step: impl Future<Output = T>) -> Result<T, Status> {
        let too_slow = |_| Status::new(Code::DeadlineExceeded, "the response was read too slowly");
        let step = tokio::time::timeout_at(self.until(), step);
        let Some(revoked) = &self.revoked else {
            return step.await.map_err(too_slow);
        };
        revoked.step(step).await?.map_err(too_slow)
    }

    fn until(&self) -> Instant {
        let PaceLimits {
            stall,
            bytes_per_sec_min,
        } = self.limits;
        let earned = Duration::from_secs_f64(self.sent as f64 / bytes_per_sec_min as f64);
        (Instant::now() + stall).min(self.started + stall + earned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_and_all_of_them_have_their_time() {
        let stall = Duration::from_secs(300);
        let mut pace = Pace::new(PaceLimits {
            stall,
            bytes_per_sec_min: 100,
        });
        pace.sent(20_000);
        assert!(pace.until() > pace.started + stall && pace.until() <= Instant::now() + stall);
        // After `stall`, the average speed decides.
        pace.started -= Duration::from_secs(400);
        assert_eq!(pace.until(), pace.started + stall + Duration::from_secs(200));
    }
}
