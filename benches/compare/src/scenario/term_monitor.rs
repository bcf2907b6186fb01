//! Polls all members for the current leader, to count every term that had one, however short.
//!
//! A server may read its term and its leader separately, so a status can combine a new term with the leader of the old
//! one. Therefore a term counts only when a member reports the same pair twice in a row.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_load::grpc::{Caller, Endpoint, Rpc};
use quorate_types::proto::etcdserverpb::{StatusRequest, StatusResponse};
use tokio::task::JoinSet;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Polls each member in a task of its own. The tasks end when this is dropped.
pub struct TermMonitor {
    seen: Arc<Mutex<SeenTerms>>,
    _pollers: JoinSet<()>,
}

#[derive(Default)]
struct SeenTerms {
    /// Terms that had a leader. A term has at most one.
    led: BTreeSet<u64>,
    highest: u64,
}

impl TermMonitor {
    pub fn watch(endpoints: Vec<Endpoint>) -> Self {
        let seen = Arc::new(Mutex::new(SeenTerms::default()));
        let mut pollers = JoinSet::new();
        for endpoint in endpoints {
            let seen = Arc::clone(&seen);
            pollers.spawn(async move {
                loop {
                    // An error means that the member is down. Connect again after a pause.
                    let _ = poll(&endpoint, &seen).await;
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            });
        }
        Self {
            seen,
            _pollers: pollers,
        }
    }

    /// The number of terms so far that had a leader.
    pub fn leaders(&self) -> usize {
        lock(&self.seen).led.len()
    }

    /// The highest term so far. It also rises with elections without a winner.
    pub fn highest(&self) -> u64 {
        lock(&self.seen).highest
    }
}

/// Polls a member until its connection fails.
async fn poll(endpoint: &Endpoint, seen: &Mutex<SeenTerms>) -> anyhow::Result<()> {
    let mut caller = Caller::connect(endpoint).await?;
    let mut last = None;
    loop {
        let request = StatusRequest::default();
        let call = caller.unary::<StatusResponse>(Rpc::Status, &request);
        let status = tokio::time::timeout(STATUS_TIMEOUT, call).await??;
        let now = (status.raft_term, status.leader);
        lock(seen).record(now, last.replace(now));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl SeenTerms {
    /// Processes two consecutive reports of one member, each with its term and leader (0: none).
    fn record(&mut self, now: (u64, u64), before: Option<(u64, u64)>) {
        let (term, leader) = now;
        self.highest = self.highest.max(term);
        if leader != 0 && before == Some(now) {
            self.led.insert(term);
        }
    }
}

fn lock(seen: &Mutex<SeenTerms>) -> MutexGuard<'_, SeenTerms> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_term_counts_once_a_member_reports_its_leader_twice() {
        let mut seen = SeenTerms::default();
        let mut before = None;
        for now in [(2, 7), (2, 7), (2, 7), (3, 7), (3, 0), (3, 0), (4, 7), (4, 7)] {
            seen.record(now, before.replace(now));
        }
        assert_eq!(Vec::from_iter(seen.led), [2, 4]);
        assert_eq!(seen.highest, 4);
    }
}
