//! Estimates the memory that a command needs, so that a member can refuse it before it is proposed.

use quorate_types::KeyRange;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use quorate_types::proto::quorate::replicate::Step;

use super::Store;
use crate::command::Command;
use crate::mvcc::SLICE_KEYS;
use crate::mvcc::index::Resume;
use crate::state::footprint::Footprint;
use crate::tables::leases::LEASE_BYTES;
use crate::tables::leases::attachments::{attachment_bytes, reserved_bytes};
use crate::tables::v2;

/// The memory that a version or a tombstone adds to the index at most, on average.
const VERSION_BYTES: usize = 80;

/// The tombstone, the row and the event of a deleted key, without the key itself.
const DELETION_BYTES: usize = 352;

/// A key takes at least this much in the index, beside its own bytes.
const RECORD_BYTES: usize = 45;

/// In bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryDemand {
    /// The memory that new keys, revisions, leases, users and roles add to the state.
    pub growth: usize,
    /// The memory that the deletion of v3 keys needs until it is committed.
    pub deletion: usize,
    /// The stored values that apply loads, to keep them with `ignore_value`.
    pub kept: usize,
}

/// How an estimate learns what a command finds in the store.
#[derive(Clone, Copy)]
enum Lookup {
    /// It assumes the worst.
    None,
    /// It visits the keys of each deletion until they need more than this.
    UpTo(usize),
}

impl Store {
    /// Takes no lock.
    pub fn footprint(&self) -> Footprint {
        self.root.current.load().footprint.get()
    }

    /// Memory that the state and the running deletions may take together.
    pub fn deletion_ceiling(&self) -> usize {
        self.root.options.load().deletion_ceiling()
    }

    /// Roughly what a compaction would free of deleted keys.
    pub fn tombstone_bytes(&self) -> usize {
        let shared = self.shared();
        let index = &shared.mvcc.read().index;
        (index.keys() - index.live_keys()) * VERSION_BYTES
    }

    /// An upper bound of [`Store::demand`] that looks at no key.
    pub fn demand_max(&self, command: &Command) -> MemoryDemand {
        match command {
            Command::V2Write(write) => growth(v2::footprint::growth_max(write)),
            _ => self.demand_with(command, Lookup::None),
        }
    }

    /// The demand in the current state. Visits the keys that the command deletes, until they need more than `enough`.
    pub fn demand(&self, command: &Command, enough: usize) -> MemoryDemand {
        self.demand_with(command, Lookup::UpTo(enough))
    }

    fn demand_with(&self, command: &Command, lookup: Lookup) -> MemoryDemand {
        match command {
            Command::Put(put) => self.demand_of_put(put, lookup),
            Command::DeleteRange(delete) => self.demand_of_delete(delete, lookup),
            Command::Txn(txn) => self.demand_of_txn(txn, lookup),
            Command::LeaseGrant(_) => growth(LEASE_BYTES),
            Command::V2Write(write) => growth(self.v2(|tree| tree.growth(write))),
            Command::AuthWrite(write) => {
                growth(self.auth(|auth| write.change.as_ref().map_or(0, |change| auth.growth(change))))
            }
            Command::Replicate(replicate) => match &replicate.step {
                Some(Step::Part(part)) => growth(part.growth_bytes.min(u32::MAX.into()) as usize),
                _ => MemoryDemand::default(),
            },
            Command::Compact(_)
            | Command::LeaseRevoke(_)
            | Command::LeaseCheckpoint(_)
            | Command::MemberAdd(_)
            | Command::MemberRemove(_)
            | Command::MemberUpdate(_)
            | Command::MemberPromote(_)
            | Command::MemberPublish(_)
            | Command::ClusterInit(_)
            | Command::AlarmSet(_)
            | Command::Downgrade(_)
            | Command::SetLimits(_)
            | Command::LevelRaise(_) => MemoryDemand::default(),
        }
    }

    fn demand_of_put(&self, put: &PutRequest, lookup: Lookup) -> MemoryDemand {
        let kept = match lookup {
            _ if !put.ignore_value => 0,
            Lookup::None => usize::MAX,
            Lookup::UpTo(_) => self.newest(&put.key).map_or(0, |old| old.value_len as usize),
        };
        let attachment = if put.lease == 0 { 0 } else { attachment_bytes(&put.key) };
        MemoryDemand {
            // A long key is also the bound of its leaf.
            growth: VERSION_BYTES + 2 * put.key.len() + attachment,
            deletion: 0,
            kept,
        }
    }

    fn demand_of_delete(&self, delete: &DeleteRangeRequest, lookup: Lookup) -> MemoryDemand {
        if let Lookup::UpTo(enough) = lookup {
            return self.visit_deleted_keys(delete, enough);
        }
        let deletion = if delete.range_end.is_empty() {
            DELETION_BYTES + delete.key.len()
        } else {
            self.footprint().index * DELETION_BYTES.div_ceil(RECORD_BYTES)
        };
        MemoryDemand {
            growth: 0,
            deletion,
            kept: 0,
        }
    }

    fn visit_deleted_keys(&self, delete: &DeleteRangeRequest, enough: usize) -> MemoryDemand {
        let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
        let shared = self.shared();
        let mut demand = MemoryDemand::default();
        let mut attached = 0;
        let mut next = Some(Resume::Start);
        while let Some(from) = next.filter(|_| demand.deletion <= enough) {
            let mvcc = shared.mvcc.read();
            next = mvcc.index.scan(&range, &from, i64::MAX, SLICE_KEYS, |key, version| {
                demand.deletion += DELETION_BYTES + key.len();
                // A key with a lease has paid for most of its deletion.
                if version.lease != 0 {
                    demand.deletion -= reserved_bytes(key, attached);
                    attached += 1;
                }
                true
            });
        }
        demand
    }

    fn demand_of_txn(&self, txn: &TxnRequest, lookup: Lookup) -> MemoryDemand {
        let success = self.demand_of_branch(&txn.success, lookup);
        let failure = self.demand_of_branch(&txn.failure, lookup);
        success.combine(failure, usize::max)
    }

    fn demand_of_branch(&self, ops: &[RequestOp], lookup: Lookup) -> MemoryDemand {
        let of_op = |op: &RequestOp| match &op.request {
            Some(Request::RequestPut(put)) => self.demand_of_put(put, lookup),
            Some(Request::RequestDeleteRange(delete)) => self.demand_of_delete(delete, lookup),
            Some(Request::RequestTxn(nested)) => self.demand_of_txn(nested, lookup),
            Some(Request::RequestRange(_)) | None => MemoryDemand::default(),
        };
        let add = |sum: MemoryDemand, demand| sum.combine(demand, usize::saturating_add);
        ops.iter().map(of_op).fold(MemoryDemand::default(), add)
    }
}

impl MemoryDemand {
    fn combine(self, other: Self, both: impl Fn(usize, usize) -> usize) -> Self {
        Self {
            growth: both(self.growth, other.growth),
            deletion: both(self.deletion, other.deletion),
            kept: both(self.kept, other.kept),
        }
    }
}

fn growth(growth: usize) -> MemoryDemand {
    MemoryDemand {
        growth,
        ..MemoryDemand::default()
    }
}
