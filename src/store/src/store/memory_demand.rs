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
}

impl Store {
    /// Takes no lock.
    pub fn footprint(&self) -> Footprint {
        self.root.current.load().footprint.get()
    }

    /// Memory that the state and the running deletions may take together.
    pub fn deletion_ceiling(&self) -> usize {
        self.root.options.deletion_ceiling()
    }

    /// Roughly what a compaction would free of deleted keys.
    pub fn tombstone_bytes(&self) -> usize {
        let shared = self.shared();
        let index = &shared.mvcc.read().index;
        (index.keys() - index.live_keys()) * VERSION_BYTES
    }

    /// An upper bound of [`Store::demand`] that looks at no key.
    pub fn demand_max(&self, command: &Command) -> MemoryDemand {
        let all_keys = || self.footprint().index * DELETION_BYTES.div_ceil(RECORD_BYTES);
        match command {
            Command::V2Write(write) => growth(v2::footprint::growth_max(write)),
            _ => self.demand_with(command, &|delete| {
                if delete.range_end.is_empty() {
                    DELETION_BYTES + delete.key.len()
                } else {
                    all_keys()
                }
            }),
        }
    }

    /// The demand in the current state. Visits the keys that the command deletes, until they need more than `enough`.
    pub fn demand(&self, command: &Command, enough: usize) -> MemoryDemand {
        self.demand_with(command, &|delete| self.deletion(delete, enough))
    }

    fn demand_with(&self, command: &Command, deletion: Deletion<'_>) -> MemoryDemand {
        match command {
            Command::Put(put) => of_put(put),
            Command::DeleteRange(delete) => MemoryDemand {
                growth: 0,
                deletion: deletion(delete),
            },
            Command::Txn(txn) => of_txn(txn, deletion),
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

    fn deletion(&self, delete: &DeleteRangeRequest, enough: usize) -> usize {
        let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
        let shared = self.shared();
        let mut bytes = 0;
        let mut attached = 0;
        let mut next = Some(Resume::Start);
        while let Some(from) = next.filter(|_| bytes <= enough) {
            next = shared
                .mvcc
                .read()
                .index
                .scan(&range, &from, i64::MAX, SLICE_KEYS, |key, version| {
                    bytes += DELETION_BYTES + key.len();
                    // A key with a lease has paid for most of its deletion.
                    if version.lease != 0 {
                        bytes -= reserved_bytes(key, attached);
                        attached += 1;
                    }
                    true
                });
        }
        bytes
    }
}

type Deletion<'a> = &'a dyn Fn(&DeleteRangeRequest) -> usize;

fn growth(growth: usize) -> MemoryDemand {
    MemoryDemand { growth, deletion: 0 }
}

fn of_put(put: &PutRequest) -> MemoryDemand {
    let attachment = if put.lease == 0 { 0 } else { attachment_bytes(&put.key) };
    // A long key is also the bound of its leaf.
    growth(VERSION_BYTES + 2 * put.key.len() + attachment)
}

fn of_txn(txn: &TxnRequest, deletion: Deletion<'_>) -> MemoryDemand {
    let success = of_branch(&txn.success, deletion);
    let failure = of_branch(&txn.failure, deletion);
    MemoryDemand {
        growth: success.growth.max(failure.growth),
        deletion: success.deletion.max(failure.deletion),
    }
}

fn of_branch(ops: &[RequestOp], deletion: Deletion<'_>) -> MemoryDemand {
    let mut sum = MemoryDemand::default();
    for request in ops.iter().filter_map(|op| op.request.as_ref()) {
        match request {
            Request::RequestPut(put) => sum.growth += of_put(put).growth,
            Request::RequestDeleteRange(delete) => sum.deletion += deletion(delete),
            Request::RequestTxn(txn) => {
                let nested = of_txn(txn, deletion);
                sum.growth += nested.growth;
                sum.deletion += nested.deletion;
            }
            Request::RequestRange(_) => {}
        }
    }
    sum
}
