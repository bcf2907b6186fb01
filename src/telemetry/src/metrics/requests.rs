//! Counts and times requests. Each is recorded when it ends, even if its client has disconnected before.

use super::labelled_histogram::Timed;
use crate::latency::slow_log;
use prometheus::{IntCounter, IntGauge};
use quorate_raft::batch::Batch;
use quorate_runtime::metrics::{Registry, buckets};
use quorate_store::command::Op;
use std::time::{Duration, Instant};

/// Kinds of requests that are not replicated. Their indexes follow those of [`Op`].
const RANGE: usize = Op::ALL.len();
const READ_ONLY_TXN: usize = RANGE + 1;

pub struct Requests {
    took: Timed,
    proposals_pending: IntGauge,
    proposals_failed: IntCounter,
    slow: Slow,
}

impl Requests {
    pub fn new(registry: &Registry, slow: Slow) -> prometheus::Result<Self> {
        let took = registry.histogram_vec(
            "etcd_server_request_duration_seconds",
            "Time from a request's checks to its outcome.",
            &["type", "success"],
            &buckets::REQUEST_SECONDS,
        )?;
        Ok(Self {
            took: Timed::new(took, READ_ONLY_TXN + 1),
            proposals_pending: registry.gauge(
                "etcd_server_proposals_pending",
                "Requests that wait for their command to be applied.",
            )?,
            proposals_failed: registry.counter(
                "etcd_server_proposals_failed_total",
                "Requests that ended before their command was applied.",
            )?,
            slow,
        })
    }

    /// Starts to time a Range, including its wait for the read barrier.
    pub fn range(&self) -> Reading<'_> {
        self.reading(RANGE, "Range")
    }

    /// Starts to time a read-only transaction, after its read barrier.
    pub fn read_only_txn(&self) -> Reading<'_> {
        self.reading(READ_ONLY_TXN, "ReadonlyTxn")
    }

    fn reading(&self, kind: usize, name: &'static str) -> Reading<'_> {
        Reading {
            requests: self,
            kind,
            name,
            begun: Instant::now(),
            success: false,
        }
    }

    /// Starts to time a request whose command is replicated.
    pub fn proposal(&self, op: Op) -> Proposal<'_> {
        self.proposals_pending.inc();
        Proposal {
            requests: self,
            op,
            begun: Instant::now(),
            ended: None,
        }
    }
}

pub struct Reading<'r> {
    requests: &'r Requests,
    kind: usize,
    name: &'static str,
    begun: Instant,
    success: bool,
}

impl Reading<'_> {
    pub fn done(mut self, success: bool) {
        self.success = success;
    }
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        let took = self.begun.elapsed();
        self.requests
            .took
            .observe(self.kind, Some(self.name), self.success, took);
        if took > self.requests.slow.expected {
            self.requests.slow.total.inc();
        }
    }
}

/// How a request for a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The command was applied, successfully or not.
    Applied,
    /// The request was refused before its command was proposed.
    Refused,
}

pub struct Proposal<'r> {
    requests: &'r Requests,
    op: Op,
    begun: Instant,
    ended: Option<End>,
}

impl Proposal<'_> {
    pub fn ago(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Records the outcome. A proposal that is dropped without one counts as failed.
    pub fn end(mut self, end: End) {
        self.ended = Some(end);
    }
}

impl Drop for Proposal<'_> {
    fn drop(&mut self) {
        self.requests.proposals_pending.dec();
        if self.ended.is_none() {
            self.requests.proposals_failed.inc();
        }
        // As in etcd, membership changes have no type of their own.
        if let Some(name) = self.op.name() {
            let success = self.ended == Some(End::Applied);
            self.requests
                .took
                .observe(self.op as usize, Some(name), success, self.begun.elapsed());
        }
    }
}

/// Commands and reads that took longer than `--warning-apply-duration`.
#[derive(Clone)]
pub struct Slow {
    expected: Duration,
    total: IntCounter,
}

impl Slow {
    pub fn new(registry: &Registry, expected: Duration) -> prometheus::Result<Self> {
        let total = registry.counter(
            "etcd_server_slow_apply_total",
            "Commands and reads that took longer than --warning-apply-duration.",
        )?;
        Ok(Self { expected, total })
    }

    /// Checks the commands of one entry, which took `took` to apply.
    pub fn applied(&self, commands: usize, took: Duration) {
        if took <= self.expected {
            return;
        }
        // The commands of an entry are not timed one by one. If their average is within the limit, count one of them as
        // slow, because one may have taken most of the time.
        let share = took / u32::try_from(commands).unwrap_or(u32::MAX).max(1);
        let slow = if share > self.expected { commands } else { 1 };
        self.total.inc_by(slow as u64);
    }

    pub fn log_entry(&self, batch: &Batch, took: Duration) {
        if took > self.expected {
            slow_log::slow_entry(batch, took, self.expected);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(registry: &Registry, expected: &[&str]) {
        let page = registry.scrape();
        for line in expected {
            assert!(page.lines().any(|have| have == *line), "{line}\n{page}");
        }
    }

    #[test]
    fn a_client_that_leaves_has_a_failed_request() {
        let registry = Registry::new();
        let slow = Slow::new(&registry, Duration::from_secs(100)).unwrap();
        let requests = Requests::new(&registry, slow).unwrap();
        let left = requests.proposal(Op::Put);
        let applied = requests.proposal(Op::Put);
        let refused = requests.proposal(Op::Membership);
        lines(&registry, &["etcd_server_proposals_pending 3"]);
        drop(left);
        applied.end(End::Applied);
        refused.end(End::Refused);
        drop(requests.range());
        lines(
            &registry,
            &[
                "etcd_server_proposals_pending 0",
                "etcd_server_proposals_failed_total 1",
                r#"etcd_server_request_duration_seconds_count{success="false",type="Put"} 1"#,
                r#"etcd_server_request_duration_seconds_count{success="true",type="Put"} 1"#,
                r#"etcd_server_request_duration_seconds_count{success="false",type="Range"} 1"#,
                "etcd_server_slow_apply_total 0",
            ],
        );
        assert!(!registry.scrape().to_lowercase().contains("unknown"));
    }

    #[test]
    fn slow_reads_and_slow_commands_count_together() {
        let registry = Registry::new();
        let slow = Slow::new(&registry, Duration::ZERO).unwrap();
        let requests = Requests::new(&registry, slow.clone()).unwrap();
        requests.range().done(true);
        requests.read_only_txn().done(true);
        slow.applied(3, Duration::from_millis(3));
        lines(&registry, &["etcd_server_slow_apply_total 5"]);
    }
}
