//! `--prefix-quotas`: refuses a write before it is proposed if the live keys and values below a prefix would exceed their
//! quota.
//!
//! Apply can't refuse it, because members may have different flags. So writes that are pending at other members can
//! exceed a quota. No alarm is raised, and writes that do not grow the prefix always pass.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quorate_runtime::metrics::{Kind, Page};
use quorate_store::Store;
use quorate_store::command::Command;
use quorate_types::proto::etcdserverpb::{self as pb, request_op::Request};
use quorate_types::proto::inspectpb::PrefixQuota;
use tracing::warn;

pub struct PrefixQuotas {
    quotas: Vec<Quota>,
    refusals: AtomicU64,
}

struct Quota {
    prefix: Bytes,
    bytes_max: u64,
    /// The growth of the writes that are admitted and not applied yet.
    pending: AtomicU64,
}

/// The growth of one write below one prefix. It must be held until the write is applied.
pub struct Pending<'a>(&'a Quota, u64);

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.pending.fetch_sub(self.1, Ordering::AcqRel);
    }
}

impl PrefixQuotas {
    pub fn new(quotas: &[(String, u64)]) -> Self {
        let quota = |(prefix, bytes_max): &(String, u64)| Quota {
            prefix: prefix.clone().into(),
            bytes_max: *bytes_max,
            pending: AtomicU64::new(0),
        };
        Self {
            quotas: quotas.iter().map(quota).collect(),
            refusals: AtomicU64::new(0),
        }
    }

    /// The error is the prefix that is full.
    pub fn reserve(&self, store: &Store, command: &Command) -> Result<Vec<Pending<'_>>, &Bytes> {
        let mut reserved = Vec::new();
        for quota in &self.quotas {
            let growth = match command {
                Command::Put(put) => put_growth(store, &quota.prefix, put),
                Command::Txn(txn) => txn_growth(store, &quota.prefix, txn),
                _ => 0,
            };
            if growth > 0 {
                // In this order, a write that is applied meanwhile may count twice, but is never missed.
                let pending = quota.pending.fetch_add(growth, Ordering::AcqRel) + growth;
                reserved.push(Pending(quota, growth));
                if store.prefix_bytes(&quota.prefix) + pending > quota.bytes_max {
                    return Err(&quota.prefix);
                }
            }
        }
        Ok(reserved)
    }

    pub fn count_refusal(&self, prefix: &[u8]) {
        // Ever more rarely, because a client may retry in a loop.
        let refusals = self.refusals.fetch_add(1, Ordering::Relaxed) + 1;
        if refusals.is_power_of_two() {
            warn!(prefix = %String::from_utf8_lossy(prefix), refusals, "refused a write because of --prefix-quotas");
        }
    }

    pub fn report(&self, store: &Store) -> Vec<PrefixQuota> {
        let report = |quota: &Quota| PrefixQuota {
            prefix: quota.prefix.clone(),
            bytes: store.prefix_bytes(&quota.prefix),
            quota_bytes: quota.bytes_max,
        };
        self.quotas.iter().map(report).collect()
    }

    pub fn write_metrics(&self, page: &mut Page) {
        page.single(
            "quorate_prefix_quota_refusals_total",
            "Writes that were refused because of --prefix-quotas.",
            Kind::Counter,
            self.refusals.load(Ordering::Relaxed) as f64,
        );
    }
}

fn put_growth(store: &Store, prefix: &[u8], put: &pb::PutRequest) -> u64 {
    if !put.key.starts_with(prefix) {
        return 0;
    }
    let before = store.newest(&put.key).map_or(0, |old| old.pair_bytes(put.key.len()));
    ((put.key.len() + put.value.len()) as u64).saturating_sub(before)
}

/// That of the branch that grows more. Deletions make no room for the same transaction.
fn txn_growth(store: &Store, prefix: &[u8], txn: &pb::TxnRequest) -> u64 {
    let of_op = |op: &pb::RequestOp| match &op.request {
        Some(Request::RequestPut(put)) => put_growth(store, prefix, put),
        Some(Request::RequestTxn(nested)) => txn_growth(store, prefix, nested),
        _ => 0,
    };
    let of_branch = |ops: &[pb::RequestOp]| ops.iter().map(of_op).sum::<u64>();
    of_branch(&txn.success).max(of_branch(&txn.failure))
}
