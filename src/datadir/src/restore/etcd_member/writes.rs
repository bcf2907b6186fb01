//! Replays a write to keys or leases on a store.

use anyhow::anyhow;
use quorate_etcdfile::v3::{Header, Write};
use quorate_store::backend::Applied;
use quorate_store::command::{Command, Commands, Principal};
use quorate_store::{Applier, Store};
use quorate_types::proto::etcdserverpb::request_op::Request as Op;
use quorate_types::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use quorate_types::proto::quorate::{LeaseCheckpoint, LeaseGrant, LeaseRemainder, LeaseRevoke};

use super::apply_checks::{ApplyChecks, Verdict};

/// etcd's shortest lease with its default election timeout.
const TTL_SECS_MIN: i64 = 2;

pub enum ReplayError {
    /// The new store has failed.
    Store(quorate_store::Error),
    /// The effect that the entry has in etcd can't be reproduced.
    Unsupported(anyhow::Error),
}

impl From<prost::DecodeError> for ReplayError {
    fn from(error: prost::DecodeError) -> Self {
        Self::Unsupported(error.into())
    }
}

impl ReplayError {
    /// The message for the user. A plain restart is no remedy, because etcd 3.4 records a refused entry as applied only
    /// with the next snapshot or write.
    pub fn at_entry(self, index: u64) -> anyhow::Error {
        match self {
            Self::Store(error) => anyhow::Error::new(error).context(format!("apply log entry {index}")),
            Self::Unsupported(error) => anyhow!(
                "only etcd can replay log entry {index}: {error:#}. Start etcd on this directory with \
                 --snapshot-count=1, stop it with SIGTERM once it serves clients, and import again"
            ),
        }
    }
}

pub struct Writer<'a> {
    pub store: &'a Store,
    pub applier: &'a mut Applier,
    /// The last position of the store.
    pub at: Applied,
}

impl Writer<'_> {
    pub fn apply(&mut self, checks: &ApplyChecks, header: &Header, mut write: Write) -> Result<(), ReplayError> {
        // Up to 3.6, etcd drops a transaction's reads before all checks if no client waits for the response.
        if let Write::Txn(txn) = &mut write
            && checks.minor <= 6
        {
            let is_kept = |op: &RequestOp| !matches!(op.request, Some(Op::RequestRange(_)));
            txn.success.retain(is_kept);
            txn.failure.retain(is_kept);
        }
        let verdict = checks.check(header, &write, self.store);
        if verdict == Verdict::Refused {
            return Ok(());
        }
        let before = self.store.revision();
        let mut commands = Commands::default();
        commands.push(Principal::Member, command(write, self.at.term));
        self.at.index += 1;
        // The store refuses what etcd's store refuses, such as a put with an unknown lease.
        self.applier
            .apply(self.at, commands, &mut Vec::new())
            .map_err(ReplayError::Store)?;
        if verdict != Verdict::Allowed && self.store.revision() != before {
            return Err(ReplayError::Unsupported(anyhow!(
                "some releases of etcd 3.{} execute it, and others refuse it",
                checks.minor
            )));
        }
        Ok(())
    }
}

/// The command with the same effect. It requests no values, because the store limits responses and etcd does not.
fn command(write: Write, term: u64) -> Command {
    match write {
        Write::Put(put) => Command::Put(PutRequest { prev_kv: false, ..put }),
        Write::DeleteRange(delete) => Command::DeleteRange(DeleteRangeRequest {
            prev_kv: false,
            ..delete
        }),
        Write::Txn(mut txn) => {
            omit_values(&mut txn);
            Command::Txn(txn)
        }
        Write::Compaction(compaction) => Command::Compact(compaction),
        Write::LeaseGrant(grant) => Command::LeaseGrant(LeaseGrant {
            id: grant.id,
            ttl_secs: grant.ttl.max(TTL_SECS_MIN),
        }),
        Write::LeaseRevoke(revoke) => Command::LeaseRevoke(LeaseRevoke {
            id: revoke.id,
            expired_in_term: 0,
        }),
        Write::LeaseCheckpoint(request) => {
            let remainders = request.checkpoints.iter().map(|lease| LeaseRemainder {
                id: lease.id,
                remaining_secs: lease.remaining_ttl,
            });
            Command::LeaseCheckpoint(LeaseCheckpoint {
                term,
                remainders: remainders.collect(),
            })
        }
    }
}

fn omit_values(txn: &mut TxnRequest) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            // The read stays, because a compacted revision makes the transaction fail.
            Some(Op::RequestRange(range)) => range.count_only = true,
            Some(Op::RequestPut(put)) => put.prev_kv = false,
            Some(Op::RequestDeleteRange(delete)) => delete.prev_kv = false,
            Some(Op::RequestTxn(nested)) => omit_values(nested),
            None => {}
        }
    }
}
