//! Reads the limits and what counts against them, and predicts the effect of a command that is not proposed yet.

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::Error as ApiError;
use quorate_types::proto::etcdserverpb::{Compare, TxnRequest, request_op::Request};

use super::Store;
use crate::command::Command;
use crate::error::Error;
use crate::mvcc::SLICE_KEYS;
use crate::mvcc::compare::CompareCheck;
use crate::mvcc::tally::{Delta, Tally, Tombstones, Write};
use crate::state::footprint::Footprint;
use crate::tables::limits::{InForce, Limits};

/// What the whole store takes, and will take.
pub struct Occupancy {
    pub footprint: Footprint,
    /// See [`Store::quota_used_bytes`].
    pub quota_used_bytes: u64,
    pub uncommitted_bytes: u64,
    /// For all live keys that have a quota.
    pub tombstones: Tombstones,
}

impl Store {
    /// Takes no lock.
    pub fn occupancy(&self) -> Occupancy {
        let shared = self.root.current.load();
        Occupancy {
            footprint: shared.footprint.get(),
            quota_used_bytes: self.quota_used_bytes(),
            uncommitted_bytes: shared.backend.queued_bytes(),
            tombstones: shared.footprint.tombstones(),
        }
    }

    pub fn limits(&self) -> Limits {
        self.shared().tables.read().limits.clone()
    }

    /// Takes no lock. Each change of the limits gives a new allocation.
    pub fn limits_in_force(&self) -> arc_swap::Guard<Arc<InForce>> {
        self.root.current.load().limits.load()
    }

    /// Whether [`Store::tally`] may still count versions that are compacted.
    pub fn is_compacting(&self) -> bool {
        !self.shared().compaction.has_finished(self.compacted())
    }

    pub fn leases_of(&self, user: &[u8]) -> u64 {
        self.shared().tables.read().leases.count_of(user)
    }

    /// What the keys of both APIs take below a prefix. The first call for a prefix counts them while writes wait. From
    /// then on each write updates the count, so call it only for prefixes with a quota.
    pub fn tally(&self, prefix: &[u8]) -> Tally {
        let shared = self.shared();
        let v3 = shared.mvcc.read().index.tally(prefix);
        let mut tally = v3.unwrap_or_else(|| shared.mvcc.write().index.track(prefix));
        let v2 = shared.v2.read().tally(prefix);
        tally += v2.unwrap_or_else(|| shared.v2.write().track(prefix));
        tally.history_bytes += shared.v2.read().history().large_event_bytes(prefix);
        tally
    }

    /// What a command would change below a prefix if it were applied now. `None`: it would take long to find out.
    pub fn predict(&self, prefix: &Bytes, command: &Command) -> Option<Delta> {
        let mut writes = Vec::new();
        match command {
            Command::Put(put) => writes.push(Write::Put(put)),
            Command::Txn(txn) => self.predict_branch(txn, &mut writes)?,
            Command::V2Write(write) => return Some(self.v2(|tree| tree.delta(prefix, write))),
            _ => return None,
        }
        Some(self.shared().mvcc.read().index.delta(prefix, &writes))
    }

    fn predict_branch<'a>(&self, txn: &'a TxnRequest, writes: &mut Vec<Write<'a>>) -> Option<()> {
        let mut succeeds = true;
        for compare in &txn.compare {
            succeeds = succeeds && self.predict_comparison(compare)?;
        }
        for op in if succeeds { &txn.success } else { &txn.failure } {
            match op.request.as_ref()? {
                Request::RequestPut(put) => writes.push(Write::Put(put)),
                Request::RequestDeleteRange(delete) => writes.push(Write::Delete(delete)),
                Request::RequestTxn(nested) => self.predict_branch(nested, writes)?,
                Request::RequestRange(_) => {}
            }
        }
        Some(())
    }

    /// `None` if that needs a range or a read of the file.
    fn predict_comparison(&self, compare: &Compare) -> Option<bool> {
        if !compare.range_end.is_empty() {
            return None;
        }
        let shared = self.shared();
        let mut check = CompareCheck::new(compare);
        check.step(&shared.mvcc.read().index, shared.revision(), SLICE_KEYS);
        let uncached = || Error::from(ApiError::ResponseUnreadable);
        let verdict = check.verdict(|version| shared.value_in_memory(version.row()).ok_or_else(uncached));
        verdict.ok().flatten()
    }
}
