//! Transactions run in three steps. First all comparisons, nested ones included, are evaluated against the state before
//! the first operation. Then every operation on the chosen branches is checked. Then they run, and can't be refused any
//! more.

use quorate_types::Error as ApiError;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::response_op::Response;
use quorate_types::proto::etcdserverpb::{self as pb, ResponseHeader, ResponseOp};

use super::APPLY_SLICE_KEYS;
use super::entry::Step;
use super::response_limit::EarlierOps;
use crate::error::Error;
use crate::mvcc::compare::{CompareCheck, VALUES_SLICE};
use crate::mvcc::range_scan::RangeOptions;
use crate::mvcc::tally::Write;
use crate::validate;

/// The chosen branches: one result per transaction, in the order in which the transactions are visited.
type Path = Vec<bool>;

impl Step<'_> {
    pub(super) fn txn(&mut self, request: &pb::TxnRequest) -> Result<pb::TxnResponse, Error> {
        let mut path = Path::new();
        self.plan(request, &mut path)?;
        let mut ahead = EarlierOps::new(self.budget.next());
        self.check(request, &mut path.iter().copied(), &mut ahead)?;
        if self.has_quotas() {
            let mut writes = Vec::new();
            collect_writes(request, &mut path.iter().copied(), &mut writes);
            self.check_quotas(&writes)?;
        }
        self.plan_response(ahead.response_bytes());
        self.operations.end_group();
        self.execute_txn(request, &mut path.iter().copied())
    }

    fn plan(&mut self, request: &pb::TxnRequest, path: &mut Path) -> Result<(), Error> {
        let mut succeeded = true;
        for compare in &request.compare {
            if !self.holds(compare)? {
                succeeded = false;
                break;
            }
        }
        path.push(succeeded);
        for op in branch(request, succeeded) {
            if let Some(Request::RequestTxn(nested)) = &op.request {
                self.plan(nested, path)?;
            }
        }
        Ok(())
    }

    fn holds(&mut self, compare: &pb::Compare) -> Result<bool, Error> {
        self.operations.range();
        let mut comparison = CompareCheck::new(compare);
        // Comparing values reads them while the locks are held, so a slice is smaller then.
        let visits = if comparison.reads_values() {
            VALUES_SLICE
        } else {
            APPLY_SLICE_KEYS
        };
        loop {
            comparison.step(&self.mvcc.index, self.revision, visits);
            if let Some(verdict) = comparison.verdict(|version| self.value(version))? {
                return Ok(verdict);
            }
            self.yield_locks();
        }
    }

    /// Refuses the transaction if any operation can't run. Nothing has been changed yet.
    fn check<'r>(
        &mut self,
        request: &'r pb::TxnRequest,
        path: &mut impl Iterator<Item = bool>,
        ahead: &mut EarlierOps<'r>,
    ) -> Result<(), ApiError> {
        for op in branch(request, next(path)) {
            match &op.request {
                Some(Request::RequestRange(range)) => {
                    RangeOptions::of(range)?;
                    validate::txn_revision(range.revision, self.revision, self.mvcc.compacted)?;
                    self.charge_range(range, ahead)?;
                }
                Some(Request::RequestPut(put)) => {
                    self.check_put(put)?;
                    // An earlier delete in this transaction may remove the value or lease that the put is to keep.
                    let keeps = put.ignore_value || put.ignore_lease;
                    if keeps && ahead.deletes(&put.key) {
                        return Err(ApiError::KeyNotFound);
                    }
                    self.charge_put(put, ahead)?;
                }
                Some(Request::RequestDeleteRange(delete)) => self.charge_delete(delete, ahead)?,
                Some(Request::RequestTxn(nested)) => self.check(nested, path, ahead)?,
                None => return Err(ApiError::KeyNotFound),
            }
        }
        Ok(())
    }

    fn execute_txn(
        &mut self,
        request: &pb::TxnRequest,
        path: &mut impl Iterator<Item = bool>,
    ) -> Result<pb::TxnResponse, Error> {
        let succeeded = next(path);
        let ops = branch(request, succeeded);
        let mut responses = Vec::with_capacity(ops.len());
        for op in ops {
            let response = match &op.request {
                Some(Request::RequestRange(range)) => {
                    let mut response = self.range(range)?;
                    response.header = self.header();
                    Some(Response::ResponseRange(response))
                }
                Some(Request::RequestPut(put)) => {
                    // In a transaction etcd looks the pair up twice: for the check, and for the put.
                    self.count_lookup(put);
                    let mut response = self.put(put)?;
                    response.header = self.header();
                    Some(Response::ResponsePut(response))
                }
                Some(Request::RequestDeleteRange(delete)) => {
                    let mut response = self.delete_range(delete);
                    response.header = self.header();
                    Some(Response::ResponseDeleteRange(response))
                }
                Some(Request::RequestTxn(nested)) => {
                    let mut response = self.execute_txn(nested, path)?;
                    // etcd sends this header too, with all fields zero.
                    response.header = Some(ResponseHeader::default());
                    Some(Response::ResponseTxn(response))
                }
                None => None,
            };
            responses.push(ResponseOp { response });
        }
        Ok(pb::TxnResponse {
            header: None,
            succeeded,
            responses,
        })
    }

    fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            revision: self.revision_so_far(),
            ..Default::default()
        })
    }
}

fn collect_writes<'r>(request: &'r pb::TxnRequest, path: &mut impl Iterator<Item = bool>, writes: &mut Vec<Write<'r>>) {
    for op in branch(request, next(path)) {
        match &op.request {
            Some(Request::RequestPut(put)) => writes.push(Write::Put(put)),
            Some(Request::RequestDeleteRange(delete)) => writes.push(Write::Delete(delete)),
            Some(Request::RequestTxn(nested)) => collect_writes(nested, path, writes),
            Some(Request::RequestRange(_)) | None => {}
        }
    }
}

fn branch(request: &pb::TxnRequest, succeeded: bool) -> &[pb::RequestOp] {
    if succeeded { &request.success } else { &request.failure }
}

/// The next result of the path. There is one for each visited transaction.
fn next(path: &mut impl Iterator<Item = bool>) -> bool {
    let verdict = path.next();
    debug_assert!(verdict.is_some(), "planned, checked and executed alike");
    verdict.unwrap_or_default()
}
