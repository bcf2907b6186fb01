//! Checks of a request before it is proposed, as pure functions of the request. They give the client its error early.
//! Apply neither fails nor panics if a check was skipped.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::{Error, KeyRange, RangeEnd};

use crate::mvcc::range_scan::RangeOptions;

pub fn range(request: &pb::RangeRequest) -> Result<(), Error> {
    non_empty(&request.key)?;
    RangeOptions::of(request).map(drop)
}

/// True if the request filters pairs by their revisions.
pub fn is_filtered(request: &pb::RangeRequest) -> bool {
    RangeOptions::is_filtered(request)
}

pub fn put(request: &pb::PutRequest) -> Result<(), Error> {
    non_empty(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(Error::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Error::LeaseProvided);
    }
    Ok(())
}

pub fn delete_range(request: &pb::DeleteRangeRequest) -> Result<(), Error> {
    non_empty(&request.key)
}

/// Checks keys, options, the number of operations and duplicate keys, at every depth.
pub fn txn(request: &pb::TxnRequest, ops_max: usize) -> Result<(), Error> {
    txn_ops(request, ops_max)?;
    Touched::of(&request.success)?;
    Touched::of(&request.failure)?;
    Ok(())
}

fn non_empty(key: &[u8]) -> Result<(), Error> {
    if key.is_empty() { Err(Error::EmptyKey) } else { Ok(()) }
}

/// Checks everything but duplicate keys. A nested transaction may have as many operations as the levels above it leave
/// of `ops_max`.
fn txn_ops(request: &pb::TxnRequest, ops_max: usize) -> Result<(), Error> {
    let pb::TxnRequest {
        compare,
        success,
        failure,
    } = request;
    let ops = compare.len().max(success.len()).max(failure.len());
    let left = ops_max.checked_sub(ops).ok_or(Error::TooManyOps)?;
    compare.iter().try_for_each(|compare| non_empty(&compare.key))?;
    success.iter().chain(failure).try_for_each(|op| match &op.request {
        Some(Request::RequestRange(op)) => range(op),
        Some(Request::RequestPut(op)) => put(op),
        Some(Request::RequestDeleteRange(op)) => delete_range(op),
        Some(Request::RequestTxn(op)) => txn_ops(op, left),
        None => Err(Error::KeyNotFound),
    })
}

/// Keys that the operations of one branch put, and ranges that they delete.
#[derive(Default)]
struct Touched<'r> {
    puts: HashSet<&'r [u8]>,
    deletes: Ranges,
}

impl<'r> Touched<'r> {
    /// Refuses exactly the duplicates that etcd refuses. Deletes of one level conflict with all puts of that level and
    /// below. Deletes of a nested transaction conflict with puts of the levels above, and of later transactions beside
    /// it.
    fn of(ops: &'r [pb::RequestOp]) -> Result<Self, Error> {
        let mut all = Touched::default();
        for op in ops {
            if let Some(Request::RequestDeleteRange(delete)) = &op.request {
                all.deletes.add(&delete.key, &delete.range_end);
            }
        }
        for op in ops {
            let Some(Request::RequestTxn(nested)) = &op.request else {
                continue;
            };
            let then = Touched::of(&nested.success)?;
            let other = Touched::of(&nested.failure)?;
            for key in &then.puts {
                all.put(key)?;
            }
            // Only one of the two branches runs, so a key in both of them is not a duplicate.
            for key in other.puts.iter().filter(|key| !then.puts.contains(*key)) {
                all.put(key)?;
            }
            all.deletes.extend(then.deletes);
            all.deletes.extend(other.deletes);
        }
        for op in ops {
            if let Some(Request::RequestPut(put)) = &op.request {
                all.put(&put.key)?;
            }
        }
        Ok(all)
    }

    fn put(&mut self, key: &'r [u8]) -> Result<(), Error> {
        if self.deletes.contain(key) || !self.puts.insert(key) {
            return Err(Error::DuplicateKey);
        }
        Ok(())
    }
}

/// A union of key ranges, stored as disjoint ranges in order. A request of a megabyte may contain a hundred thousand
/// ranges, so a search must not visit all of them.
#[derive(Default)]
struct Ranges {
    /// Start to exclusive end.
    apart: BTreeMap<Bytes, Bytes>,
}

impl Ranges {
    fn add(&mut self, key: &Bytes, range_end: &Bytes) {
        let range = KeyRange::new(key.clone(), range_end.clone());
        let end = match range.end {
            RangeEnd::Single => [key, &b"\0"[..]].concat().into(),
            RangeEnd::Before(end) => end,
            // etcd ignores these ranges in its check.
            RangeEnd::Infinity => return,
        };
        if *key < end {
            self.join(key.clone(), end);
        }
    }

    fn join(&mut self, mut start: Bytes, mut end: Bytes) {
        while let Some((other, until)) = self.apart.range(..=end.clone()).next_back() {
            if *until < start {
                break;
            }
            start = start.min(other.clone());
            end = end.max(until.clone());
            let other = other.clone();
            self.apart.remove(&other);
        }
        self.apart.insert(start, end);
    }

    fn extend(&mut self, other: Ranges) {
        for (start, end) in other.apart {
            self.join(start, end);
        }
    }

    fn contain(&self, key: &[u8]) -> bool {
        let upto = (std::ops::Bound::Unbounded, std::ops::Bound::Included(key));
        let before = self.apart.range::<[u8], _>(upto).next_back();
        before.is_some_and(|(_, end)| key < end.as_ref())
    }
}

/// True if both branches have only range operations. Such a transaction changes nothing and is not replicated.
pub fn is_read_only(request: &pb::TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure);
    ops.all(|op| matches!(op.request, Some(Request::RequestRange(_))))
}

/// True for a read-only transaction whose ranges are all serializable. Unlike in etcd, one that only compares is not,
/// because its caller has not asked for a stale result.
pub fn is_serializable(request: &pb::TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure).peekable();
    let only_compares = ops.peek().is_none() && !request.compare.is_empty();
    !only_compares && ops.all(|op| matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable))
}

/// Bytes that a lease grant counts toward the quota.
pub const LEASE_COST: u64 = 64;
const PUT_COST: u64 = 256;

/// Bytes that a put counts toward the quota.
pub fn put_cost(request: &pb::PutRequest) -> u64 {
    PUT_COST + request.key.len() as u64 + request.value.len() as u64
}

/// Bytes that a transaction counts toward the quota: those of its more expensive branch, nested transactions included.
pub fn txn_cost(request: &pb::TxnRequest) -> u64 {
    let branch = |ops: &[pb::RequestOp]| -> u64 {
        let cost = |op: &pb::RequestOp| match &op.request {
            Some(Request::RequestPut(op)) => put_cost(op),
            Some(Request::RequestTxn(op)) => txn_cost(op),
            Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => 0,
        };
        ops.iter().map(cost).sum()
    };
    branch(&request.success).max(branch(&request.failure))
}

/// Checks a revision that a client names outside of a transaction.
pub(crate) fn readable(requested: i64, revision: i64, compacted: i64) -> Result<i64, Error> {
    if requested > revision {
        Err(Error::FutureRevision)
    } else if requested < compacted {
        Err(Error::Compacted)
    } else {
        Ok(requested)
    }
}

/// Checks a revision that a client names inside a transaction: 0 means the newest (`None`), less is always compacted.
pub(crate) fn txn_revision(requested: i64, revision: i64, compacted: i64) -> Result<Option<i64>, Error> {
    match requested {
        0 => Ok(None),
        ..0 => Err(Error::Compacted),
        requested => readable(requested, revision, compacted).map(Some),
    }
}

#[cfg(test)]
mod tests;
