//! Reads the pairs of a [`LargeReply`], and predicts the memory of its sorts.

use quorate_types::proto::etcdserverpb::range_request::SortTarget;
use quorate_types::proto::etcdserverpb::response_op::Response;
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::{Error as ApiError, KeyRange};
use std::sync::Arc;

use super::Store;
use super::range_result::RangeResult;
use crate::command::{DeferredRead, LargeReply, Reply};
use crate::error::Error;
use crate::mvcc::SLICE_KEYS;
use crate::mvcc::index::Resume;
use crate::mvcc::range_scan::{Item, RangeOptions};
use crate::state::Shared;

impl Store {
    /// The pairs of each put, delete and range of the reply's outline, in their order. `None`: it shows none. Visits all
    /// their keys, but reads values only for a sort.
    pub fn read_pairs(&self, reply: &LargeReply) -> Result<Vec<Option<RangeResult>>, Error> {
        let shared = self.shared();
        if !Arc::ptr_eq(&shared.reads, &reply.open_reads) {
            // A snapshot has replaced the store, and may lack the pairs. This is also the error of a write that it skips.
            return Err(ApiError::Timeout.into());
        }
        let read = |read: &Option<DeferredRead>| read.as_ref().map(|read| shared.read_deferred(read)).transpose();
        reply.reads.iter().map(read).collect()
    }

    /// The memory that sorting these ranges would take, by the lengths in the index. Returns [`Error::Memory`] if a read
    /// of them would. Visits all their keys.
    pub fn sort_bytes(&self, ranges: &[pb::RangeRequest]) -> Result<usize, Error> {
        let shared = self.shared();
        let budget = shared.range_bytes_max.get();
        let (mut kept, mut candidates) = (0usize, 0usize);
        for request in ranges {
            let (total, largest) = shared.item_bytes(request);
            let at_most = |items: usize| total.min(largest.saturating_mul(items));
            let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
            let limit = limit.unwrap_or(usize::MAX);
            kept += at_most(limit);
            // A sort gathers more than its limit, before it drops the surplus.
            candidates += at_most(limit.saturating_add(SLICE_KEYS).saturating_mul(2));
        }
        if kept > budget {
            return Err(Error::Memory { budget });
        }
        // Their list doubles as it grows.
        Ok(budget.min(2 * candidates))
    }

    /// The reply with all its pairs in memory. Reads the file.
    pub fn whole_reply(&self, reply: &LargeReply) -> Result<Reply, Error> {
        let mut pairs = self.read_pairs(reply)?.into_iter();
        let mut next = || {
            let Some(result) = pairs.next().flatten() else {
                return Ok(pb::RangeResponse::default());
            };
            Ok(pb::RangeResponse {
                header: None,
                more: result.more,
                count: result.count,
                kvs: result.into_kvs()?,
            })
        };
        let mut whole = reply.outline.clone();
        match &mut whole {
            Reply::Put(put) => put.prev_kv = next()?.kvs.pop(),
            Reply::DeleteRange(delete) => delete.prev_kvs = next()?.kvs,
            Reply::Txn(txn) => fill(txn, &mut next)?,
            _ => {}
        }
        Ok(whole)
    }
}

impl Shared {
    /// The memory of all items that a sort of this range would see, and of the largest.
    fn item_bytes(&self, request: &pb::RangeRequest) -> (usize, usize) {
        // Apply refuses invalid options, and only in the branch that runs.
        let Ok(shape) = RangeOptions::of(request) else {
            return (0, 0);
        };
        let by_value = request.sort_target == SortTarget::Value as i32;
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        let at = if request.revision > 0 {
            request.revision
        } else {
            i64::MAX
        };
        let (mut total, mut largest) = (0, 0);
        let mut next = (!request.count_only).then_some(Resume::Start);
        while let Some(from) = next {
            let index = &self.mvcc.read().index;
            next = index.scan(&range, &from, at, SLICE_KEYS, |key, version| {
                if shape.admits(&version) {
                    let bytes = size_of::<Item>() + key.len() + if by_value { version.value_len as usize } else { 0 };
                    total += bytes;
                    largest = bytes.max(largest);
                }
                true
            });
        }
        (total, largest)
    }
}

fn fill(txn: &mut pb::TxnResponse, next: &mut impl FnMut() -> Result<pb::RangeResponse, Error>) -> Result<(), Error> {
    for op in txn.responses.iter_mut().filter_map(|op| op.response.as_mut()) {
        match op {
            Response::ResponsePut(put) => put.prev_kv = next()?.kvs.pop(),
            Response::ResponseDeleteRange(delete) => delete.prev_kvs = next()?.kvs,
            Response::ResponseRange(range) => {
                let header = range.header.take();
                *range = pb::RangeResponse { header, ..next()? };
            }
            Response::ResponseTxn(nested) => fill(nested, next)?,
        }
    }
    Ok(())
}
