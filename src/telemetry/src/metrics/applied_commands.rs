//! Counts commands when they are applied, on every member. So the counts include entries that are applied again after a
//! restart. As in etcd, only the leader counts the renewals and the expiries of leases.

use super::labelled_histogram::Timed;
use super::requests::Slow;
use super::v2_keys::KeyCounts;
use crate::latency::conditions::Conditions;
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter};
use quorate_raft::Observer;
use quorate_runtime::metrics::{Registry, buckets};
use quorate_store::command::{Op, Outcome, Reply};
use quorate_types::Error;
use std::sync::Arc;
use std::time::Duration;

pub struct Applied {
    took: Timed,
    slow: Slow,
    conditions: Arc<Conditions>,
    keys: Arc<KeyCounts>,
    hash_kv_took: Histogram,
    leases_renewed: IntCounter,
    leases_granted: IntCounter,
    leases_revoked: IntCounter,
    leases_expired: IntCounter,
    /// The granted times to live, in seconds.
    lease_ttl: Histogram,
}

impl Applied {
    /// `hash_kv_took` is shared with the request handlers.
    pub fn new(
        registry: &Registry,
        slow: Slow,
        conditions: Arc<Conditions>,
        keys: Arc<KeyCounts>,
        hash_kv_took: Histogram,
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
            conditions,
            keys,
            hash_kv_took,
            leases_renewed: counter("etcd_debugging_lease_renewed_total", "Renewals, handled as leader.")?,
            leases_granted: counter("etcd_debugging_lease_granted_total", "Leases granted.")?,
            leases_revoked: counter("etcd_debugging_lease_revoked_total", "Leases that ended.")?,
            leases_expired: counter(
                "etcd_debugging_server_lease_expired_total",
                "Expired leases that this member revoked as leader.",
            )?,
            lease_ttl: registry.histogram(
                "etcd_debugging_lease_ttl_total",
                "Times to live of granted leases, in seconds.",
                &buckets::TTL,
            )?,
        })
    }

    fn count(&self, reply: &Reply) {
        match reply {
            Reply::LeaseGrant { ttl_secs, .. } => {
                self.leases_granted.inc();
                self.lease_ttl.observe(*ttl_secs as f64);
            }
            Reply::LeaseRevoke => self.leases_revoked.inc(),
            Reply::V2(kind, result) => self.keys.written(*kind, result.is_ok()),
            _ => {}
        }
    }
}

impl Observer for Applied {
    fn applied_batch(&self, batch: &quorate_raft::batch::Batch, took: Duration) {
        self.conditions.applied(took);
        self.slow.log_entry(batch, took);
    }

    fn applied(&self, ops: &[Op], outcomes: &[Outcome], took: Duration) {
        let share = took / u32::try_from(ops.len()).unwrap_or(u32::MAX).max(1);
        for (op, outcome) in ops.iter().zip(outcomes) {
            // As in etcd, a read at a compacted revision counts as successful.
            let success = matches!(outcome.result, Ok(_) | Err(Error::Compacted));
            if let Some(name) = op.name() {
                self.took.observe(*op as usize, Some(name), success, share);
            }
            if let Ok(reply) = &outcome.result {
                self.count(reply);
            }
        }
        self.slow.applied(ops.len(), took);
    }

    fn lease_renewed(&self) {
        self.leases_renewed.inc();
    }

    fn leases_expired(&self, leases: usize) {
        self.leases_expired.inc_by(leases as u64);
    }

    fn hashed(&self, took: Duration) {
        self.hash_kv_took.observe(took.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_types::Revision;

    fn outcome(reply: Reply) -> Outcome {
        Outcome {
            revision: Revision(1),
            result: Ok(reply),
        }
    }

    #[test]
    fn commands_are_counted_by_kind_and_expiries_only_by_the_leader() {
        let registry = Registry::new();
        let slow = Slow::new(&registry, Duration::from_millis(100)).unwrap();
        let keys = Arc::new(KeyCounts::new(&registry).unwrap());
        let hashes = registry.histogram("hashes", "Hashes.", &buckets::HASH_SECONDS).unwrap();
        let applied = Applied::new(&registry, slow, Arc::default(), keys, hashes).unwrap();
        let outcomes = [(); 2].map(|()| outcome(Reply::Txn(Default::default())));
        applied.applied(&[Op::Txn; 2], &outcomes, Duration::from_millis(1));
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
            "etcd_debugging_server_lease_expired_total 0",
        ] {
            assert!(page.lines().any(|have| have == line), "{line}");
        }
    }
}
