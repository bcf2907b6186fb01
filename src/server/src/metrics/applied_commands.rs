//! Counts commands when they are applied, on every member. So the counts include operations inside transactions,
//! expired leases, and entries that are applied again after a restart.

use super::labelled_histogram::Timed;
use super::requests::Slow;
use super::v2_keys::KeyCounts;
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter};
use quorate_raft::Observer;
use quorate_runtime::metrics::{Registry, buckets};
use quorate_types::Error;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::proto::etcdserverpb::response_op::Response;

use quorate_store::command::{Op, Outcome, Reply};
use std::sync::Arc;
use std::time::Duration;

pub struct Applied {
    took: Timed,
    slow: Slow,
    keys: Arc<KeyCounts>,
    ranges: IntCounter,
    txns: IntCounter,
    leases_granted: IntCounter,
    leases_revoked: IntCounter,
    leases_expired: IntCounter,
    /// The requested times to live, in seconds.
    lease_ttl: Histogram,
}

impl Applied {
    /// `ranges` and `txns` are shared with the request handlers, which count reads: those are not replicated.
    pub fn new(
        registry: &Registry,
        slow: Slow,
        keys: Arc<KeyCounts>,
        ranges: IntCounter,
        txns: IntCounter,
    ) -> prometheus::Result<Self> {
        let counter = |name, help| registry.counter(name, help);
        // `version` is always "v3", so it is a constant label.
        let took = HistogramVec::new(
            HistogramOpts::new(
                "etcd_server_apply_duration_seconds",
                "Time that applying one command took, as its share of its entry.",
            )
            .const_label("version", "v3")
            .buckets(buckets::APPLY_SECONDS.to_vec()),
            &["op", "success"],
        )?;
        let took = registry.register(took)?;
        Ok(Self {
            took: Timed::new(took, Op::ALL.len()),
            slow,
            keys,
            ranges,
            txns,
            leases_granted: counter("etcd_debugging_lease_granted_total", "Leases granted.")?,
            leases_revoked: counter("etcd_debugging_lease_revoked_total", "Leases that ended.")?,
            leases_expired: counter(
                "etcd_debugging_server_lease_expired_total",
                "Leases that ended by the leader's clock.",
            )?,
            lease_ttl: registry.histogram(
                "etcd_debugging_lease_ttl_total",
                "Times to live of granted leases, in seconds.",
                &buckets::TTL,
            )?,
        })
    }

    fn count(&self, op: Op, reply: &Reply) {
        match reply {
            Reply::Txn(response) => {
                let ops = Ops::of(response);
                self.ranges.inc_by(ops.ranges);
                if ops.all > 1 {
                    self.txns.inc();
                }
            }
            Reply::LeaseGrant { ttl_secs, .. } => {
                self.leases_granted.inc();
                self.lease_ttl.observe(*ttl_secs as f64);
            }
            Reply::LeaseRevoke => {
                self.leases_revoked.inc();
                if op == Op::LeaseExpire {
                    self.leases_expired.inc();
                }
            }
            Reply::V2(kind, result) => self.keys.written(*kind, result.is_ok()),
            _ => {}
        }
    }
}

/// Operations that a transaction executed, including those of nested transactions.
#[derive(Default)]
struct Ops {
    all: u64,
    ranges: u64,
}

impl Ops {
    fn of(response: &pb::TxnResponse) -> Self {
        let mut ops = Self::default();
        let mut left = vec![response];
        while let Some(txn) = left.pop() {
            for response in txn.responses.iter().filter_map(|op| op.response.as_ref()) {
                match response {
                    Response::ResponseTxn(inner) => left.push(inner),
                    Response::ResponseRange(_) => {
                        ops.all += 1;
                        ops.ranges += 1;
                    }
                    Response::ResponsePut(_) | Response::ResponseDeleteRange(_) => ops.all += 1,
                }
            }
        }
        ops
    }
}

impl Observer for Applied {
    fn applied(&self, ops: &[Op], outcomes: &[Outcome], took: Duration) {
        let share = took / u32::try_from(ops.len()).unwrap_or(u32::MAX).max(1);
        for (op, outcome) in ops.iter().zip(outcomes) {
            // As in etcd, a read at a compacted revision counts as successful.
            let success = matches!(outcome.result, Ok(_) | Err(Error::Compacted));
            if let Some(name) = op.name() {
                self.took.observe(*op as usize, Some(name), success, share);
            }
            if let Ok(reply) = &outcome.result {
                self.count(*op, reply);
            }
        }
        self.slow.applied(ops.len(), took);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_types::Revision;

    fn txn(responses: Vec<Response>) -> pb::TxnResponse {
        let op = |response| pb::ResponseOp {
            response: Some(response),
        };
        pb::TxnResponse {
            responses: responses.into_iter().map(op).collect(),
            ..Default::default()
        }
    }

    fn outcome(reply: Reply) -> Outcome {
        Outcome {
            revision: Revision(1),
            result: Ok(reply),
        }
    }

    #[test]
    fn operations_inside_transactions_are_counted() {
        let registry = Registry::new();
        let counter = |name| registry.counter(name, name).unwrap();
        let ranges = counter("ranges");
        let txns = counter("txns");
        let slow = Slow::new(&registry, Duration::from_millis(100)).unwrap();
        let applied = Applied::new(&registry, slow, Arc::default(), ranges.clone(), txns.clone()).unwrap();
        let range = || Response::ResponseRange(Default::default());
        let put = || Response::ResponsePut(Default::default());
        let nested = txn(vec![Response::ResponseTxn(txn(vec![range(), put()]))]);
        let single = txn(vec![put()]);
        let outcomes = [outcome(Reply::Txn(nested)), outcome(Reply::Txn(single))];
        applied.applied(&[Op::Txn; 2], &outcomes, Duration::from_millis(1));
        assert_eq!((ranges.get(), txns.get()), (1, 1));
        let page = registry.scrape();
        let line = r#"etcd_server_apply_duration_seconds_count{op="Txn",success="true",version="v3"} 2"#;
        assert!(page.lines().any(|have| have == line), "{page}");
        assert!(page.contains("etcd_server_slow_apply_total 0"));

        applied.applied(
            &[Op::LeaseExpire],
            &[outcome(Reply::LeaseRevoke)],
            Duration::from_secs(1),
        );
        let page = registry.scrape();
        for line in [
            "etcd_server_slow_apply_total 1",
            "etcd_debugging_lease_revoked_total 1",
            "etcd_debugging_server_lease_expired_total 1",
        ] {
            assert!(page.lines().any(|have| have == line), "{line}");
        }
    }
}
